//! Seeds that found something, as tests named after it.

use crate::{child::run, plant::Plant};

fn all_good(seeds: &[u64]) {
    for seed in seeds {
        let report = run(*seed, 10_000, Plant::None);
        assert_eq!(report.verdict, Ok(()), "seed {seed}");
    }
}

/// Its disk died with entries that the others had; it was back before they missed it, led on in its term
/// and put other entries at the same log ids.
#[test]
fn a_leader_that_lost_entries_and_started_again_led_on() {
    all_good(&[28, 39, 57, 63, 86]);
}

/// The same, seen by clients: what had been acknowledged was gone.
#[test]
fn a_leader_that_started_again_showed_less_than_was_acknowledged() {
    all_good(&[16, 25, 34, 40, 45]);
}

/// Its storage had failed, and a proposal with a key was offered again without a pause.
#[test]
fn a_manager_without_a_raft_core_never_came_to_rest() {
    all_good(&[11, 15, 17]);
}

/// Two managers were elected in one term, one after the other.
#[test]
fn a_term_had_two_leaders() {
    all_good(&[31]);
}

/// A leader that was cut off and did not know it yet refused a manager that had just been given its id, and
/// that manager ended.
#[test]
fn a_deposed_leader_sent_a_joiner_away_for_ever() {
    all_good(&[3, 4]);
}

/// A change of the members began while another one had done the first of its two steps.
#[test]
fn a_change_of_members_began_between_the_steps_of_another() {
    all_good(&[509, 749, 1157, 1685]);
}

/// A leader that had removed itself went on to change the membership, which raft's assertions forbid. Another
/// one has to lead its removal.
#[test]
fn a_leader_that_had_left_promoted_a_learner() {
    all_good(&[164, 295, 482, 596, 979, 1024]);
}

/// A voter was removed while another one, dead for a few milliseconds and never to return, counted among the
/// quorum that was left: the change could neither be committed nor taken back.
#[test]
fn a_dead_voter_counted_when_another_was_removed() {
    all_good(&[2371]);
}

/// Chance broke nothing.
#[test]
fn a_run_without_trouble_is_given_some() {
    all_good(&[2302]);
}

/// Two voters that had started again asked the others about each other. Three learners without a log knew nobody, which was
/// taken for proof of a removal: the voters refused each other, and nobody was ever elected.
#[test]
fn learners_that_knew_nothing_yet_kept_the_voters_apart() {
    all_good(&[303]);
}

/// Chance kept the cluster down for nearly all of the first round.
#[test]
fn a_run_with_too_few_answers_is_given_another_round() {
    all_good(&[2768, 2883]);
}

/// Log time had followed most managers' clocks ahead. Then one of them went, most clocks were earlier ones, and log time stood
/// still for minutes, and a roll-out with it.
#[test]
fn log_time_stood_still_after_the_clocks_had_changed_their_minds() {
    all_good(&[2616]);
}

/// A new leader took log time from its state before it had applied the last entries, which were minutes ahead.
#[test]
fn log_time_stood_still_under_a_leader_that_had_not_applied_all() {
    all_good(&[2952]);
}

/// A snapshot was on its way when its receiver was cut off and lost its power. The leader waited a minute for the answer.
#[test]
fn a_snapshot_to_a_manager_that_had_vanished_held_its_entries_up() {
    all_good(&[122]);
}
