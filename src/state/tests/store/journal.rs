//! The journal names every placement that has changed, or gives no answer.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::json;

use crate::{
    model::Desired,
    tests::{
        property::{
            commands::proposal,
            fitting::fit,
            invariants::{bytes, unkeyed, world},
            migrations::{KINDS, command},
        },
        *,
    },
};

/// Compares the journal of the last state with a full scan of each earlier state.
fn assert_complete(states: &[State]) {
    let (newer, earlier) = states.split_last().unwrap();
    let listed = |state: &State, id| {
        let one = state.placement(id)?;
        Some((one.clone(), state.shall_run(one), state.checkpoint(one.replica)))
    };
    for older in earlier {
        let all = older.placements.values().chain(newer.placements.values());
        for one in all.filter(|one| listed(older, one.id) != listed(newer, one.id)) {
            let named = newer.placements_changed_after(one.container, older.revision());
            assert!(named.is_none_or(|named| named.contains(&one.id)), "{one:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_command_is_missing_from_the_journal(proposals in prop::collection::vec(proposal(), 1..60)) {
        let (mut state, mut states) = (State::default(), Vec::new());
        let first = world().into_iter().map(|command| (false, TERM, unkeyed(&command)));
        for (revision, (fitted, term, mut proposal)) in (1..).zip(first.chain(proposals)) {
            if fitted {
                fit(&state, &mut proposal.command);
            }
            let _ = state.apply(revision, term, &proposal);
            states.push(state.clone());
            assert_complete(&states);
        }
    }

    #[test]
    fn no_step_of_a_migration_is_missing_from_the_journal(
        entries in prop::collection::vec((0..KINDS, 0..60_000u64), 1..60),
    ) {
        let (mut bench, mut log) = (StateFixture::with_room(3), Vec::new());
        let update = json!({"max_parallel": 2, "min_healthy": 1, "deadline_seconds": 30});
        bench.running_in(&[1, 2], 1, 300, json!({"update": update, "handover": "standby"}));
        bench.running_in(&[2, 3], 2, 300, json!({"update": update, "on_disconnect": "at_least_once"}));
        let mut states = vec![bench.state.clone()];
        for (kind, pick) in entries {
            if let Some(next) = command(&bench, &log, kind, pick) {
                let _ = bench.apply(next.clone());
                log.push(next);
                states.push(bench.state.clone());
                assert_complete(&states);
            }
        }
    }
}

#[test]
fn the_journal_is_bounded_and_is_not_in_snapshots() {
    let mut bench = StateFixture::with_containers(1);
    let changed = |state: &State, revision| {
        let ids = state.placements_changed_after(ContainerId(1), revision)?;
        Some(ids.iter().map(|id| id.0).collect::<BTreeSet<u64>>())
    };
    for n in 1..=20 {
        bench.waiting(n, "", 0);
        assert!(bench.place(n, 1));
    }
    let placed = bench.revision;
    assert_eq!(changed(&bench.state, placed), Some(BTreeSet::new()));
    bench.desire(3, Desired::Stopped).unwrap();
    assert_eq!(changed(&bench.state, placed), Some(BTreeSet::from([3])));
    assert_eq!(changed(&bench.state, bench.revision + 1), None);

    let restored = State::read_from(&*bytes(&bench.state)).unwrap();
    assert_eq!(changed(&restored, placed), None);

    for n in 1..=20 {
        bench.report(1, n, AgentState::Running).unwrap();
    }
    assert_eq!(changed(&bench.state, placed), None);
}
