//! Deltas that travel in their log entry.

use super::saves::{folding, named, next, restart, running, save};
use crate::{
    command::{NewSave, SaveCommand, SaveOutcome},
    model::{Desired, golden::golden, save::MAX_INLINE_BYTES},
    tests::{property::invariants::bytes, *},
};

fn putting(save: NewSave, compressed: &[u8], quota: u64) -> Command {
    SaveCommand::PutInline {
        save: save.into(),
        bytes: 100,
        compressed: compressed.to_vec().into(),
        quota,
    }
    .into()
}

fn outcome(bench: &mut StateFixture, command: Command) -> SaveOutcome {
    match bench.apply(command) {
        Ok(Outcome::Saves(mut outcomes)) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// Returns the version of the new save, if it was accepted.
fn put(bench: &mut StateFixture, agent: u64, n: u8, compressed: &[u8]) -> Option<Revision> {
    let command = putting(next(bench, agent, n), compressed, u64::MAX);
    match outcome(bench, command) {
        SaveOutcome::Saved(saved) => Some(saved.version),
        SaveOutcome::Skipped => None,
        other => panic!("{other:?}"),
    }
}

/// The segments of agent 1's latest save. One that is in a blob is empty.
fn segments(state: &State) -> Vec<Vec<u8>> {
    let latest = state.checkpoint(replica(1)).unwrap();
    let all = state.save_segments(replica(1), latest.version).unwrap();
    Vec::from_iter(all.into_iter().map(|one| one.inline.unwrap_or_default().to_vec()))
}

#[test]
fn an_inline_delta_stays_in_the_state_and_its_snapshots_until_it_is_folded() {
    let mut bench = running().at_version(5);
    save(&mut bench, 1);
    let through = put(&mut bench, 1, 2, b"two").unwrap();
    put(&mut bench, 1, 3, b"three").unwrap();
    assert_eq!(named(&bench), [1]);
    bench.state = State::read_from(&*bytes(&bench.state)).unwrap();
    assert_eq!(segments(&bench.state), [&b""[..], b"two", b"three"]);

    bench.apply(folding(1, through, 9)).unwrap();
    assert_eq!(segments(&bench.state), [&b""[..], b"three"]);
    assert_eq!(bench.state.inline_deltas.len(), 1);
    bench.desire(1, Desired::Removed).unwrap();
    bench.runners_report();
    assert_eq!(bench.state.inline_delta_bytes(), 0);
}

#[test]
fn an_inline_delta_counts_once_and_needs_its_epoch_its_predecessor_and_the_quota() {
    let mut bench = running().at_version(5);
    let command = putting(next(&bench, 1, 1), b"one", u64::MAX);
    let rival = putting(next(&bench, 1, 2), b"two", u64::MAX);
    let first = outcome(&mut bench, command.clone());
    assert_eq!(outcome(&mut bench, command), first);
    assert!(matches!(outcome(&mut bench, rival), SaveOutcome::Outdated { .. }));

    let over_quota = putting(next(&bench, 1, 3), b"three", 150);
    let found = outcome(&mut bench, over_quota);
    assert!(matches!(found, SaveOutcome::Rejected(Rejection::Quota(_))));
    let late = putting(next(&bench, 1, 4), b"four", u64::MAX);
    restart(&mut bench);
    let found = outcome(&mut bench, late);
    assert!(matches!(found, SaveOutcome::Rejected(Rejection::Refused(_))));
    assert_eq!(segments(&bench.state), [b"one"]);
}

#[test]
fn one_replica_cannot_take_the_memory_of_the_others_inline_deltas() {
    let mut bench = running().at_version(5);
    let largest = vec![0; MAX_INLINE_BYTES as usize];
    assert_eq!(put(&mut bench, 1, 0, &[&largest[..], b"+"].concat()), None);
    let versions = Vec::from_iter((1..1000).map_while(|n| put(&mut bench, 1, n as u8, &largest)));
    assert!((15 << 20..=16 << 20).contains(&bench.state.inline_delta_bytes()));
    assert!(bench.state.bytes() > 15 << 20);
    put(&mut bench, 2, 1, &largest).unwrap();
    // A blob still has room, and the leader does not wait for the usual time.
    save(&mut bench, 200);
    bench.pass(3);
    let due = bench.state.due_folds(bench.state.now(), u64::MAX);
    assert_eq!(Vec::from_iter(due.iter().map(|one| one.replica)), [replica(1)]);
    bench.apply(folding(1, *versions.last().unwrap(), 201)).unwrap();
    assert!(bench.state.inline_delta_bytes() < 1 << 20);
    put(&mut bench, 1, 202, &largest).unwrap();
}

#[test]
fn inline_deltas_keep_their_encoding_and_wait_for_version_5_and_for_room() {
    let mut bench = running().at_version(5);
    let command = putting(next(&bench, 1, 1), b"one", 1 << 30);
    assert!(command.since() == 5 && command.adds());
    let encoded = postcard::to_vec(&command).unwrap();
    bench.apply(command).unwrap();
    let new = [("put-inline", encoded), ("snapshot", bytes(&bench.state))];
    let stored = golden(
        "tests/golden/inline-saves.txt",
        new.map(|(name, bytes)| (name.to_owned(), bytes)),
    );
    let command: Command = postcard::from_bytes(&stored["put-inline"]).unwrap();
    assert_eq!(postcard::to_vec(&command).unwrap(), stored["put-inline"]);
    assert_eq!(
        segments(&State::read_from(&*stored["snapshot"]).unwrap()),
        [b"one"]
    );
}
