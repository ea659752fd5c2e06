//! Checkpoints: who may write one, and which are kept.

mod history;
mod inline;
mod saves;

use serde_json::{Value, json};

use super::{
    migration_fixture::{saving, stored, writer},
    migrations::{at, migration},
    *,
};
use crate::{
    command::{CheckpointCommand, Preemption, Stored, Writer},
    model::{BlobOwner, Checkpoint, Desired, EventType, MAX_BLOB_BYTES, MigrationStep},
};

/// An agent that runs, and its process.
fn running(fields: Value) -> (StateFixture, Option<Writer>) {
    let mut bench = StateFixture::with_room(1);
    bench.running_in(&[1], 1, 800, fields);
    let process = process(&bench);
    (bench, process)
}

fn process(bench: &StateFixture) -> Option<Writer> {
    Some(writer(&bench.state, bench.state.active(replica(1)).unwrap()))
}

fn put_if(
    bench: &mut StateFixture,
    by: Option<Writer>,
    what: Stored,
    condition: Precondition,
) -> Result<Checkpoint> {
    match bench.apply(saving(replica(1), by, what, condition))? {
        Outcome::CheckpointSaved(saved) => Ok(saved),
        other => panic!("{other:?}"),
    }
}

fn put(bench: &mut StateFixture, by: Option<Writer>, what: Stored) -> Result<Checkpoint> {
    put_if(bench, by, what, Precondition::Any)
}

/// The numbers of the blobs that are kept, oldest first.
fn kept(bench: &StateFixture) -> Vec<u8> {
    bench
        .state
        .checkpoints(replica(1))
        .iter()
        .map(|one| one.blob.id.0[0])
        .collect()
}

#[test]
fn a_put_follows_the_version_it_names_and_counts_once() {
    let (mut bench, by) = running(json!({}));
    let missing = put_if(&mut bench, by, stored(1), Precondition::Exists);
    assert_eq!(missing, Err(Rejection::Condition { current: None }));
    let first = put_if(&mut bench, by, stored(1), Precondition::Absent).unwrap();
    assert_eq!(put_if(&mut bench, by, stored(1), Precondition::Absent), Ok(first));
    let after_first = || Precondition::Version(vec![first.version]);
    let current = Some(put_if(&mut bench, by, stored(2), after_first()).unwrap().version);
    for outdated in [after_first(), Precondition::Absent] {
        assert_eq!(
            put_if(&mut bench, by, stored(1), outdated),
            Err(Rejection::Condition { current })
        );
    }
    assert_eq!(kept(&bench), [1, 2]);
}

#[test]
fn only_the_process_of_this_epoch_and_start_writes() {
    let (mut bench, by) = running(json!({}));
    let mut strangers = [by.unwrap(); 3];
    strangers[0].epoch -= 1;
    strangers[1].boot += 1;
    strangers[2].placement.0 += 1;
    for stranger in strangers {
        assert!(matches!(
            put(&mut bench, Some(stranger), stored(1)),
            Err(Rejection::Refused(_))
        ));
    }
    put(&mut bench, by, stored(2)).unwrap();
    bench.judge(1, ContainerState::Lost, true).unwrap();
    assert!(matches!(
        put(&mut bench, by, stored(3)),
        Err(Rejection::Refused(_))
    ));
    assert_eq!(kept(&bench), [2]);
}

#[test]
fn a_checkpoint_is_neither_empty_nor_over_the_bound() {
    let (mut bench, by) = running(json!({}));
    for (bytes, taken) in [
        (0, false),
        (MAX_BLOB_BYTES + 1, false),
        (u64::MAX, false),
        (MAX_BLOB_BYTES, true),
    ] {
        let mut what = stored(1);
        what.blob.bytes = bytes;
        assert_eq!(put(&mut bench, by, what).is_ok(), taken, "{bytes}");
    }
}

#[test]
fn a_source_writes_until_the_cutover_and_the_target_from_then_on() {
    for (step, overlaps) in [(MigrationStep::Freeze, false), (MigrationStep::Prepare, true)] {
        let (mut bench, _) = at(step, overlaps).unwrap();
        let target = bench.state.placement(migration(&bench).target).unwrap();
        let (source, early) = (process(&bench), Some(writer(&bench.state, target)));
        put(&mut bench, source, stored(1)).unwrap();
        assert!(matches!(
            put(&mut bench, early, stored(2)),
            Err(Rejection::Refused(_))
        ));
        bench.runners_report();
        assert_eq!(migration(&bench).step, MigrationStep::Verify);
        assert!(matches!(
            put(&mut bench, source, stored(3)),
            Err(Rejection::Refused(_))
        ));
        let target = process(&bench);
        put(&mut bench, target, stored(4)).unwrap();
        assert_eq!(kept(&bench), [1, 4]);
    }
}

#[test]
fn so_many_are_kept_and_for_so_long_but_the_latest_for_ever() {
    let (mut bench, by) = running(json!({"checkpoint": {"keep": 3, "keep_seconds": 60}}));
    for n in 1..=4 {
        put(&mut bench, by, stored(n)).unwrap();
        bench.pass(35);
    }
    assert_eq!(kept(&bench), [3, 4]);
    bench.pass(600);
    assert_eq!(kept(&bench), [3, 4]);
    for n in 5..=8 {
        put(&mut bench, by, stored(n)).unwrap();
    }
    assert_eq!(kept(&bench), [6, 7, 8]);
    assert!(bench.state.blobs().eq([6, 7, 8].map(|n| stored(n).blob)));
}

#[test]
fn the_quota_refuses_only_what_would_take_more() {
    let (mut bench, by) = running(json!({"checkpoint": {"keep": 2}}));
    let within = |n: u8, blocks: u64| Stored {
        quota: blocks * 4_096,
        ..stored(n)
    };
    put(&mut bench, by, within(1, 1)).unwrap();
    assert!(matches!(
        put(&mut bench, by, within(2, 1)),
        Err(Rejection::Quota(_))
    ));
    put(&mut bench, by, within(3, 2)).unwrap();
    put(&mut bench, by, within(4, 1)).unwrap();
    assert_eq!((kept(&bench), bench.state.blob_bytes()), (vec![3, 4], 8_192));
}

#[test]
fn a_refusal_names_everything_that_counts_towards_the_quota() {
    let (mut bench, by) = running(json!({}));
    let checkpoint = put(
        &mut bench,
        by,
        Stored {
            quota: 0,
            ..stored(1)
        },
    )
    .unwrap_err();
    for refusal in [checkpoint, bench.state.room_for_blobs(1, 0).unwrap_err()] {
        let text = refusal.to_string();
        assert!(
            text.contains("checkpoints, bundles and large states of keys"),
            "{text}"
        );
        assert!(text.contains("delete checkpoints, keys or agents"), "{text}");
    }
}

#[test]
fn a_blob_that_may_have_been_collected_is_never_named() {
    let (mut bench, by) = running(json!({}));
    let collect = |before| Command::Checkpoint(CheckpointCommand::Collect { before });
    for before in [7, 3] {
        bench.apply(collect(before)).unwrap();
    }
    let since = |as_of| Stored { as_of, ..stored(1) };
    assert!(matches!(put(&mut bench, by, since(6)), Err(Rejection::Busy(_))));
    put(&mut bench, by, since(7)).unwrap();
    bench.apply(collect(Revision::MAX)).unwrap();
    assert_eq!(bench.state.collected(), bench.revision);
}

#[test]
fn an_operator_changes_the_latest_only_while_nothing_is_placed_and_all_go_with_the_agent() {
    let (mut bench, by) = running(json!({}));
    let remove = |version| {
        Command::Checkpoint(CheckpointCommand::Remove {
            replica: replica(1),
            version,
        })
    };
    let [old, latest] = [1, 2].map(|n| put(&mut bench, by, stored(n)).unwrap().version);
    bench.apply(remove(old)).unwrap();
    assert!(matches!(
        bench.apply(remove(old)),
        Err(Rejection::NotFound { .. })
    ));
    for desired in [Desired::Running, Desired::Paused] {
        bench.desire(1, desired).unwrap();
        assert!(matches!(
            put(&mut bench, None, stored(3)),
            Err(Rejection::Busy(_))
        ));
        assert!(matches!(bench.apply(remove(latest)), Err(Rejection::Busy(_))));
    }
    bench.runners_report();
    bench.apply(remove(latest)).unwrap();
    assert_eq!(put(&mut bench, None, stored(3)).unwrap().epoch, 0);
    assert_eq!(kept(&bench), [3]);
    bench.desire(1, Desired::Removed).unwrap();
    assert!(kept(&bench).is_empty() && bench.state.blob_bytes() == 0);
    assert!(matches!(
        put(&mut bench, None, stored(4)),
        Err(Rejection::NotFound { .. })
    ));
}

#[test]
fn an_exclusive_replica_is_displaced_only_once_it_has_a_checkpoint() {
    let (mut bench, by) = running(json!({}));
    bench.deploy_with(2, 800, json!({"priority": 5}));
    let (binding, victims) = (bench.binding(2, 1), vec![by.unwrap().placement]);
    let preempt = Command::Agent(AgentCommand::Preempt(Preemption { binding, victims }));
    bench.apply(preempt.clone()).unwrap_err();
    put(&mut bench, by, stored(1)).unwrap();
    bench.apply(preempt).unwrap();
    // It may save once more while it stops.
    assert_eq!(bench.agent(1).state, AgentState::Stopping);
    put(&mut bench, by, stored(2)).unwrap();
}

fn record_losses(lost: &[u8], cleared: &[u8]) -> Command {
    let owner = BlobOwner::Checkpoint {
        agent: replica(1).agent,
        name: "a1".parse().unwrap(),
        replica: 1,
        version: 7,
    };
    Command::Checkpoint(CheckpointCommand::RecordLosses {
        lost: lost.iter().map(|n| (stored(*n).blob.id, owner.clone())).collect(),
        cleared: cleared.iter().map(|n| stored(*n).blob.id).collect(),
    })
}

#[test]
fn the_loss_of_a_needed_blob_is_recorded_once_and_survives_a_snapshot() {
    let (mut bench, by) = running(json!({}));
    put(&mut bench, by, stored(1)).unwrap();
    for _ in 0..2 {
        bench.apply(record_losses(&[1, 2], &[])).unwrap();
        bench.state = State::read_from(&*super::property::invariants::bytes(&bench.state)).unwrap();
    }
    assert_eq!(Vec::from_iter(bench.state.lost_blobs()), [stored(1).blob.id]);
    let events = bench.state.events(None).unwrap();
    assert_eq!(
        events
            .iter()
            .filter(|event| event.what == EventType::DataLost)
            .count(),
        1
    );
    bench.apply(record_losses(&[], &[1])).unwrap();
    assert_eq!(bench.state.lost_blobs().count(), 0);
}

#[test]
fn recording_losses_keeps_its_encoding() {
    let command = record_losses(&[1], &[2]);
    crate::model::golden::stays("tests/golden/losses.txt", [("record-losses", command)]);
}
