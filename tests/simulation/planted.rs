//! Planted bugs are caught: what this simulation is worth.

use crate::{
    child::{run, run_with},
    plan::{Plan, has_agents, has_bank, has_messages},
    plant::Plant,
};

/// Seeds that are tried for each bug.
const TRIES: u64 = 40;

/// Runs seeds until one of them sees the bug, and says what it saw.
fn caught(plant: Plant) -> String {
    for seed in 1..=TRIES {
        if let Err(why) = run(seed, 10_000, plant).verdict {
            println!("{plant:?} was caught by seed {seed}: {why}");
            return why;
        }
    }
    panic!("{plant:?} was not caught by {TRIES} seeds");
}

/// The same for a bug of the product, and seeds with agents.
fn caught_by_agents(bug: &str) -> String {
    caught_where(bug, |_| true)
}

/// The same where only some plans can show it.
fn caught_where(bug: &str, fits: impl Fn(&Plan) -> bool) -> String {
    caught_by_seeds(bug, |seed| has_agents(seed) && fits(&Plan::of(seed)))
}

fn caught_by_seeds(bug: &str, fits: impl Fn(u64) -> bool) -> String {
    for seed in (1..).filter(|seed| fits(*seed)).take(TRIES as usize) {
        if let Err(why) = run_with(seed, 10_000, Plant::None, bug).verdict {
            println!("{bug} was caught by seed {seed}: {why}");
            return why;
        }
    }
    panic!("{bug} was not caught by {TRIES} seeds");
}

#[test]
fn a_disk_that_ignores_syncs_is_caught() {
    let why = caught(Plant::SyncIgnored);
    assert!(why.contains("refused"), "{why}");
}

#[test]
fn a_disk_that_lies_even_to_the_log_is_caught() {
    caught(Plant::SyncLies);
}

#[test]
fn a_forgotten_vote_is_caught() {
    let why = caught(Plant::VoteForgotten);
    assert!(why.contains("vote"), "{why}");
}

#[test]
fn a_stale_read_is_caught() {
    let why = caught(Plant::StaleRead);
    assert!(why.contains("a read showed revision"), "{why}");
}

#[test]
fn a_retry_under_another_key_is_caught() {
    caught(Plant::KeyChanged);
}

#[test]
fn an_unknown_outcome_called_a_failure_is_caught() {
    let why = caught(Plant::UnknownCalledFailed);
    assert!(why.contains("said to have failed"), "{why}");
}

#[test]
fn a_manager_left_alone_is_caught() {
    let why = caught(Plant::NeverHealed);
    assert!(why.contains("not recovered"), "{why}");
}

#[test]
fn a_replica_that_is_replaced_before_it_has_stopped_is_caught() {
    let why = caught_by_agents("replaced-before-stopped");
    assert!(why.contains("two copies"), "{why}");
}

#[test]
fn a_fence_that_is_not_awaited_is_caught() {
    let why = caught_by_agents("fence-not-awaited");
    assert!(why.contains("two copies"), "{why}");
}

#[test]
fn a_rollout_that_ignores_health_is_caught() {
    let why = caught_by_agents("rollout-ignores-health");
    assert!(why.contains("in service"), "{why}");
}

#[test]
fn a_rollout_that_waits_for_the_wall_clock_is_caught() {
    let why = caught_where("steps-wait-for-wall-clock", |plan| plan.skew > 60_000);
    assert!(why.contains("not at rest"), "{why}");
}

/// The product's own `commit-split` is in the `hub` service, which the simulation does not run.
#[test]
fn a_commit_that_is_split_in_two_is_caught() {
    let seed = (1..).find(|seed| has_bank(*seed)).unwrap();
    let why = run(seed, 10_000, Plant::CommitSplit).verdict.unwrap_err();
    assert!(why.contains("the total is"), "{why}");
}

#[test]
fn bugs_of_mailboxes_are_caught() {
    for (bug, words) in [
        ("duplicate-not-marked", "is marked as delivery 1"),
        ("redelivered-out-of-order", "overtakes"),
    ] {
        let why = caught_by_seeds(bug, has_messages);
        assert!(why.contains(words), "{bug}: {why}");
    }
    // It shows as a loss, or in the entry of the loss as a letter that is passed over.
    caught_by_seeds("dead-letter-lost", has_messages);
}
