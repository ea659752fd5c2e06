//! Bytes that were written once and are read for ever: of each command, and of snapshots with every section. See
//! `model/encoding/golden.rs`.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use proptest::{
    prop_oneof,
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};

use super::codec::{COMMANDS, number};
use crate::{
    command::HubCommand,
    model::golden::golden,
    store::sections::Reader,
    tests::{
        property::{
            commands::{command, proposal_of},
            invariants,
        },
        *,
    },
};

/// Proposals as they come, always the same.
fn proposals() -> Vec<(u64, Proposal)> {
    let mut runner = TestRunner::deterministic();
    // Among all the others, a move would seldom find a replica and two containers that are well.
    let moving = prop_oneof![
        crate::tests::property::agent_commands::agent().prop_map(Command::Agent),
        crate::tests::property::migration_commands::moving()
    ];
    let (most, moving) = (proposal_of(command()).boxed(), proposal_of(moving).boxed());
    let hub = proposal_of(crate::tests::property::hub_commands::hub()).boxed();
    let next = |n| {
        let strategy = match n {
            ..4_000 => &most,
            4_000..5_000 => &moving,
            _ => &hub,
        };
        let (_, term, proposal) = strategy.new_tree(&mut runner).unwrap().current();
        (term, proposal)
    };
    (0..5_200).map(next).collect()
}

#[test]
fn commands_of_before_are_read_as_they_were_written() {
    let mut new = BTreeMap::new();
    for (_, proposal) in proposals() {
        let name = format!("command-{:02}", number(&proposal.command));
        let bytes = postcard::to_vec(&proposal).unwrap();
        new.entry(name).or_insert(bytes);
    }
    assert_eq!(new.len(), COMMANDS);
    for (name, bytes) in golden("tests/golden/commands.txt", new) {
        let read: Proposal = postcard::from_bytes(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        let expected = name.strip_prefix("command-").unwrap().parse::<usize>().unwrap();
        assert_eq!(number(&read.command), expected, "{name}");
        let again = postcard::to_vec(&read).unwrap();
        assert_eq!(HEXLOWER.encode(&again), HEXLOWER.encode(&bytes), "{name}");
    }
}

/// Which sections a snapshot has.
fn sections(snapshot: &[u8]) -> BTreeSet<String> {
    let (mut reader, mut names) = (Reader::new(snapshot), BTreeSet::new());
    while let Some(section) = reader.next().unwrap() {
        names.insert(section.name().to_owned());
    }
    names
}

/// For each section the first snapshot that has it, by the section's name.
fn snapshots() -> BTreeMap<String, Vec<u8>> {
    // The first mailbox of random commands would be an empty one.
    let busy = invariants::bytes(&StateFixture::with_busy_hub().state);
    let of_hub = ["hub", "mailboxes", "dead-letters", "sent", "refusals"];
    let mut found = BTreeMap::from(of_hub.map(|name| (name.to_owned(), busy.clone())));
    found.insert("discarded".to_owned(), during_a_purge());
    // In several short runs: a long one has soon used up the few ids of scans.
    proposals()
        .chunks(200)
        .for_each(|run| note_snapshots(run, &mut found));
    found
}

/// A snapshot with one letter that a purge has left for the next tick.
fn during_a_purge() -> Vec<u8> {
    let mut bench = StateFixture::with_hub(&[2], serde_json::json!({}));
    let posts = (0..1025)
        .map(|n| crate::tests::hub::fixture::post(&n.to_string(), "a2"))
        .collect();
    bench
        .send_all(
            &crate::tests::hub::fixture::operator(None),
            crate::tests::hub::fixture::sending(posts),
        )
        .unwrap();
    let purge = HubCommand::PurgeMailbox("a2".parse().unwrap());
    bench.apply(Command::Hub(purge)).unwrap();
    // Their ids would only make the file large.
    bench.state.sent.clear();
    invariants::bytes(&bench.state)
}

fn note_snapshots(run: &[(u64, Proposal)], found: &mut BTreeMap<String, Vec<u8>>) {
    let mut state = State::default();
    let world = invariants::world().into_iter();
    let world = world.map(|command| (1, invariants::unkeyed(&command)));
    for (revision, (term, mut proposal)) in (1..).zip(world.chain(run.iter().cloned())) {
        crate::tests::property::fitting::fit(&state, &mut proposal.command);
        state.apply(revision, term, &proposal);
        if found.len() < SECTIONS {
            let bytes = invariants::bytes(&state);
            for name in sections(&bytes) {
                found.entry(name).or_insert_with(|| bytes.clone());
            }
        }
    }
}

/// Sections that a snapshot can have.
const SECTIONS: usize = 33;

#[test]
fn snapshots_of_before_are_read_as_they_were_written() {
    let new = snapshots();
    assert_eq!(
        new.len(),
        SECTIONS,
        "only these were ever there: {:?}",
        new.keys()
    );
    for (name, bytes) in golden("tests/golden/snapshots.txt", new) {
        assert!(sections(&bytes).contains(&name), "{name}");
        let state = State::read_from(&*bytes).unwrap_or_else(|error| panic!("{name}: {error:?}"));
        let again = invariants::bytes(&state);
        assert!(again == bytes, "{name} is written in another way");
    }
}
