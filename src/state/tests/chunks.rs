//! The chunks of state directories: sharing, accounting and access.

use serde_json::json;

use super::{
    migration_fixture::{changing, stored, writer},
    *,
};
use crate::{
    command::{AgentEdit, CheckpointCommand, Stored, Writer},
    model::{Blob, BlobId, Desired, DirectoryStatus, DrainState, EventType, OnDeadline},
};

fn running() -> StateFixture {
    let mut bench = StateFixture::with_room(1);
    for agent in [1, 2] {
        bench.running_in(
            &[1],
            agent,
            0,
            json!({"checkpoint": {"directory": true, "keep": 2}}),
        );
    }
    bench
}

fn process(bench: &StateFixture, agent: u64) -> Writer {
    writer(&bench.state, bench.state.active(replica(agent)).unwrap())
}

fn staging(agent: u64, writer: Writer, chunks: Vec<Stored>) -> Command {
    let replica = replica(agent);
    Command::Checkpoint(CheckpointCommand::StageChunks {
        replica,
        writer,
        chunks,
    })
}

fn saving(agent: u64, writer: Writer, chunks: &[u8]) -> Command {
    Command::Checkpoint(CheckpointCommand::PutDirectory {
        replica: replica(agent),
        writer,
        blob: Blob {
            id: BlobId([99; 32]),
            bytes: chunks.len() as u64,
        },
        chunks: chunks.iter().map(|n| stored(*n).blob).collect(),
        condition: Precondition::Any,
    })
}

fn save(bench: &mut StateFixture, agent: u64, new: &[u8], chunks: &[u8]) -> Result {
    let writer = process(bench, agent);
    bench.apply(staging(agent, writer, new.iter().copied().map(stored).collect()))?;
    bench.apply(saving(agent, writer, chunks))
}

fn named(bench: &StateFixture) -> Vec<u8> {
    let blobs = Vec::from_iter(bench.state.blobs().map(|blob| blob.id.0[0]));
    assert_eq!(bench.state.blob_bytes(), blobs.len() as u64 * 4096);
    blobs
}

#[test]
fn checkpoints_share_chunks_until_the_last_one_that_needs_them_goes() {
    let mut bench = running();
    save(&mut bench, 1, &[1, 2, 9], &[1, 2, 1]).unwrap();
    assert_eq!(named(&bench), [1, 2], "an unused staged chunk is dropped");
    save(&mut bench, 1, &[3], &[1, 3]).unwrap();
    assert_eq!(named(&bench), [1, 2, 3]);
    save(&mut bench, 1, &[4], &[4, 1]).unwrap();
    assert_eq!(named(&bench), [1, 3, 4]);
    let latest = bench.state.checkpoint(replica(1)).unwrap();
    assert_eq!(
        bench.state.parts_of(replica(1), &latest),
        [4, 1].map(|n| stored(n).blob)
    );
    assert_eq!(bench.state.blob_owners(&|id| id == stored(1).blob.id).len(), 2);

    bench
        .apply(staging(2, process(&bench, 2), vec![stored(5)]))
        .unwrap();
    for agent in [1, 2] {
        bench.desire(agent, Desired::Removed).unwrap();
    }
    bench.runners_report();
    assert!(named(&bench).is_empty());
}

#[test]
fn a_save_cannot_use_foreign_chunks_a_stale_epoch_or_more_than_the_quota() {
    let mut bench = running();
    save(&mut bench, 1, &[1], &[1]).unwrap();
    assert!(matches!(save(&mut bench, 2, &[], &[1]), Err(Rejection::Busy(_))));
    let stale = Writer {
        epoch: 1,
        ..process(&bench, 1)
    };
    for command in [staging(1, stale, vec![stored(2)]), saving(1, stale, &[1])] {
        assert!(matches!(bench.apply(command), Err(Rejection::Refused(_))));
    }
    let over = staging(
        1,
        process(&bench, 1),
        vec![Stored {
            quota: 5000,
            ..stored(2)
        }],
    );
    assert!(matches!(bench.apply(over), Err(Rejection::Quota(_))));
    assert_eq!(named(&bench), [1]);
}

/// Agent 1 in container 1 of two, after a restart in which its last save failed.
fn unsaved(runner: &str) -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(3);
    bench.running_in(&[1], 1, 0, json!({"checkpoint": {"directory": true}}));
    let known = bench.state.container(ContainerId(1)).unwrap().clone();
    let mut container = (*known).clone();
    container.capabilities.runner = runner.into();
    bench.state.replace_container(&known, container);
    bench.apply(changing(1, AgentEdit::Restart)).unwrap();
    stop_unsaved(&mut bench);
    bench
}

fn stop_unsaved(bench: &mut StateFixture) {
    let mut report = bench.seen(1, AgentState::Stopped);
    report.details.last_save_failure = Some("disk full".into());
    let report = report.into_sentences();
    bench.say(1, 1, report).unwrap();
}

fn loss(bench: &StateFixture) -> Option<String> {
    let events = bench.state.events(None).unwrap();
    events
        .iter()
        .find(|event| event.what == EventType::DataLost)
        .map(|event| event.reason.clone())
}

#[test]
fn a_replica_that_leaves_an_old_runner_without_saving_causes_an_event() {
    assert!(
        loss(&unsaved("0.2.0"))
            .unwrap()
            .ends_with("was not saved: disk full")
    );
}

#[test]
fn an_unsaved_directory_ties_its_replica_to_the_container_until_a_save() {
    let mut bench = unsaved("0.3.0");
    assert!(!bench.state.is_idle(ContainerId(1)));
    assert!(!bench.place(1, 2) && bench.place(1, 1));
    bench.report(1, 1, AgentState::Running).unwrap();
    assert!(bench.apply(bench.moving(replica(1), 2)).is_err());
    assert_eq!((bench.state.unsaved_replicas().len(), loss(&bench)), (1, None));

    let writer = process(&bench, 1);
    bench.apply(staging(1, writer, vec![stored(1)])).unwrap();
    bench.apply(saving(1, writer, &[1])).unwrap();
    assert!(bench.state.unsaved_replicas().is_empty());
    bench.apply(bench.moving(replica(1), 2)).unwrap();
}

#[test]
fn a_drain_waits_for_an_unsaved_directory_until_it_is_forced() {
    let mut bench = unsaved("0.3.0");
    let drain = |within, on_deadline| {
        Command::Migration(crate::command::MigrationCommand::Drain {
            containers: crate::command::Selection::One(ContainerId(1), Precondition::Any),
            within,
            on_deadline,
        })
    };
    let progress = |bench: &StateFixture| bench.container(1).drain.as_ref().unwrap().state;
    bench.apply(drain(None, OnDeadline::Pause)).unwrap();
    assert_eq!(progress(&bench), DrainState::Draining);
    assert!(!bench.place(1, 2));
    bench
        .apply(drain(Some(std::time::Duration::ZERO), OnDeadline::Force))
        .unwrap();
    assert_eq!(progress(&bench), DrainState::Drained);
    assert!(bench.place(1, 2) && loss(&bench).is_some());
}

#[test]
fn a_container_with_a_directory_set_aside_is_not_idle() {
    let mut bench = StateFixture::with_room(1).at_version(3);
    assert!(bench.state.is_idle(ContainerId(1)));
    let host = HostInfo {
        number: 9,
        set_aside: Some("/data".into()),
        ..HostInfo::default()
    };
    bench.assess(1, bench.container(1).boot, host).unwrap();
    assert!(!bench.state.is_idle(ContainerId(1)));
}

#[test]
fn only_an_operators_forced_drain_discards_a_directory_in_a_pool() {
    let mut bench = unsaved("0.3.0");
    let (known, within) = (
        bench.state.container(ContainerId(1)).unwrap().clone(),
        Some(std::time::Duration::ZERO),
    );
    let mut container = (*known).clone();
    container.labels.engine = serde_json::from_value(json!({crate::model::POOL_LABEL: "p"})).unwrap();
    container.drain = Some(bench.state.new_drain(within, OnDeadline::Force).into());
    bench.state.replace_container(&known, container);
    assert!(!bench.place(1, 2));
    let containers = crate::command::Selection::One(ContainerId(1), Precondition::Any);
    let drain = crate::command::MigrationCommand::Drain {
        containers,
        within,
        on_deadline: OnDeadline::Force,
    };
    bench.apply(Command::Migration(drain)).unwrap();
    assert!(bench.place(1, 2));
}

#[test]
fn a_directory_is_near_its_limit_from_80_percent() {
    let mut bench = running();
    for (mebibytes, expected) in [(819_u64, 0), (820, 1)] {
        let (writer, mut chunk) = (process(&bench, 1), stored(1));
        chunk.blob.bytes = 1 << 20;
        bench.apply(staging(1, writer, vec![chunk])).unwrap();
        let put = CheckpointCommand::PutDirectory {
            replica: replica(1),
            writer,
            blob: Blob {
                bytes: mebibytes << 20,
                ..chunk.blob
            },
            chunks: vec![chunk.blob; mebibytes as usize],
            condition: Precondition::Any,
        };
        bench.apply(Command::Checkpoint(put)).unwrap();
        let near = bench.state.limit_usage(u64::MAX).filter(|usage| usage.is_near());
        assert_eq!(
            Vec::from_iter(near.map(|usage| usage.limit.label())),
            vec!["state_directory"; expected]
        );
    }
}

#[test]
fn a_tied_replica_leaves_a_lost_container_and_the_loss_is_reported() {
    let mut bench = unsaved("0.3.0");
    bench.judge(1, ContainerState::Lost, true).unwrap();
    assert!(bench.place(1, 2));
    assert!(loss(&bench).unwrap().contains("left in container `c1`"));
}

#[test]
fn a_directory_is_superseded_only_by_another_writer_or_a_restore() {
    use DirectoryStatus::{Current, Deleted, Superseded};
    let mut bench = running().at_version(3);
    let writer = process(&bench, 1);
    let status =
        |bench: &StateFixture, agent, epoch| bench.state.directory_status(replica(agent), epoch, None);
    assert_eq!(status(&bench, 1, writer.epoch - 1), Current);
    bench.apply(staging(1, writer, vec![stored(1)])).unwrap();
    bench.apply(saving(1, writer, &[1])).unwrap();
    assert_eq!(status(&bench, 1, writer.epoch - 1), Superseded);
    assert_eq!(
        status(&bench, 1, writer.epoch),
        Current,
        "its own save, whose response was lost"
    );
    assert_eq!(status(&bench, 9, writer.epoch), Deleted);
    bench.state.recover("new".into(), 1, [1].into());
    assert_eq!(
        [1, 9].map(|agent| status(&bench, agent, writer.epoch)),
        [Superseded; 2]
    );
}

#[test]
fn a_source_with_a_state_directory_stops_before_the_cutover() {
    let mut bench = StateFixture::with_room(2);
    bench.running_in(
        &[1],
        1,
        0,
        json!({"checkpoint": {"directory": true}, "on_disconnect": "at_least_once"}),
    );
    bench.apply(bench.moving(replica(1), 2)).unwrap();
    assert!(!bench.state.last_migration(replica(1)).unwrap().overlaps);
}

#[test]
fn a_checkpoint_of_the_local_api_cannot_become_a_state_directory() {
    let mut bench = StateFixture::with_room(1);
    bench.running_in(&[1], 1, 0, json!({}));
    let put =
        super::migration_fixture::saving(replica(1), Some(process(&bench, 1)), stored(1), Precondition::Any);
    bench.apply(put).unwrap();
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.checkpoint = serde_json::from_value(json!({"directory": true})).unwrap();
    let refused = bench
        .apply(changing(1, AgentEdit::Update(spec.into())))
        .unwrap_err();
    assert!(
        refused.to_string().contains("is not a state directory"),
        "{refused}"
    );
}

#[test]
fn the_commands_keep_their_encoding() {
    let writer = Writer {
        placement: PlacementId(3),
        epoch: 300,
        boot: 1,
    };
    let commands = [
        ("stage", staging(1, writer, vec![stored(1)])),
        ("put", saving(1, writer, &[1])),
    ];
    crate::model::golden::stays("tests/golden/chunks.txt", commands);
}
