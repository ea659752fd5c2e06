//! Incremental saves: fencing, history, folds, accounting, and going back.

use std::time::Duration;

use serde_json::json;

use crate::{
    command::{AgentEdit, CheckpointCommand, NewSave, SaveCommand, SaveOutcome, Stored, Writer},
    model::{
        Blob, EventType, WentBack,
        golden::golden,
        save::{SaveLink, Segment},
    },
    tests::{
        migration_fixture::{changing, stored, writer},
        *,
    },
};

pub(super) fn running() -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(4);
    for agent in [1, 2] {
        bench.running_in(
            &[1],
            agent,
            0,
            json!({"checkpoint": {"directory": true, "keep": 3}}),
        );
    }
    bench
}

fn process(bench: &StateFixture, agent: u64) -> Writer {
    writer(&bench.state, bench.state.active(replica(agent)).unwrap())
}

fn batch(n: u8) -> Stored {
    Stored {
        blob: Blob {
            bytes: 1000,
            ..stored(n).blob
        },
        ..stored(n)
    }
}

/// The next save of an agent, with 100 bytes of batch `n`.
pub(super) fn next(bench: &StateFixture, agent: u64, n: u8) -> NewSave {
    let after = bench.state.checkpoint(replica(agent)).map(|one| one.version);
    NewSave {
        replica: replica(agent),
        writer: process(bench, agent),
        link: SaveLink {
            save: batch(n).blob,
            after,
            is_full: after.is_none(),
            is_last: false,
            is_blank: false,
        },
        at: bench.state.now(),
        segments: vec![Segment {
            blob: batch(n).blob,
            offset: 100 * agent as u32,
            bytes: 100,
        }],
        lag_millis: 0,
    }
}

/// Returns whether agent 1 has a new checkpoint.
fn put(bench: &mut StateFixture, batch: Stored, saves: &[NewSave]) -> bool {
    let _ = bench.apply(
        SaveCommand::Put {
            batch: Some(batch),
            saves: saves.into(),
        }
        .into(),
    );
    bench
        .state
        .checkpoint(replica(1))
        .is_some_and(|one| one.version == bench.state.revision())
}

pub(super) fn save(bench: &mut StateFixture, n: u8) -> Revision {
    let saves = [next(bench, 1, n)];
    assert!(put(bench, batch(n), &saves));
    bench.state.revision()
}

pub(super) fn folding(agent: u64, through: Revision, into: u8) -> Command {
    SaveCommand::Fold {
        replica: replica(agent),
        through,
        segments: vec![stored(into).blob],
        stored: vec![stored(into)],
    }
    .into()
}

pub(super) fn named(bench: &StateFixture) -> Vec<u8> {
    bench.state.blobs().map(|blob| blob.id.0[0]).collect()
}

pub(super) fn restart(bench: &mut StateFixture) {
    bench.apply(changing(1, AgentEdit::Restart)).unwrap();
    bench.runners_report();
}

#[test]
fn a_delta_needs_the_current_epoch_its_predecessor_its_own_data_and_room() {
    let mut bench = running();
    save(&mut bench, 1);
    let late = next(&bench, 1, 2);
    restart(&mut bench);
    assert!(bench.place(1, 2));
    let good = next(&bench, 1, 2);
    let unchained = NewSave {
        link: SaveLink {
            after: Some(1),
            ..good.link
        },
        ..good.clone()
    };
    let foreign = NewSave {
        segments: vec![Segment::whole(batch(1).blob)],
        ..good.clone()
    };
    for bad in [late, unchained, foreign] {
        assert!(!put(&mut bench, batch(2), &[bad]));
    }
    let (full, mut shrinking) = (
        Stored {
            quota: 150,
            ..batch(2)
        },
        [good],
    );
    assert!(!put(&mut bench, full, &shrinking));
    shrinking[0].link.save.bytes -= 512;
    assert!(put(&mut bench, full, &shrinking));

    bench
        .apply(Command::Checkpoint(CheckpointCommand::Collect { before: 5 }))
        .unwrap();
    let saves = [next(&bench, 1, 3)];
    assert!(!put(&mut bench, Stored { as_of: 4, ..batch(3) }, &saves));
}

#[test]
fn a_blob_is_released_only_when_every_save_in_it_is_folded() {
    let mut bench = running();
    let both = [1, 2].map(|agent| next(&bench, agent, 1));
    assert!(put(&mut bench, batch(1), &both));
    let (first, second, _) = (bench.state.revision(), save(&mut bench, 2), save(&mut bench, 3));
    assert_eq!(bench.state.blob_bytes(), 400);
    assert_eq!(bench.state.save_segments(replica(1), second).unwrap().len(), 2);
    let due = |bench: &StateFixture, seconds| {
        let due = bench
            .state
            .due_folds(bench.state.now().after(Duration::from_secs(seconds)), u64::MAX);
        Vec::from_iter(due.iter().map(|one| (one.replica.agent.0, one.through)))
    };
    assert_eq!(
        [0, 40, 200].map(|seconds| due(&bench, seconds)),
        [vec![], vec![(1, first)], vec![(1, first), (2, first)]]
    );

    bench.apply(folding(1, first, 7)).unwrap();
    assert_eq!(named(&bench), [1, 2, 3, 7]);
    assert!(bench.apply(folding(1, first, 9)).is_err());
    bench.apply(folding(2, first, 8)).unwrap();
    bench.apply(folding(1, second, 9)).unwrap();
    assert_eq!(named(&bench), [3, 7, 8, 9]);
    bench.desire(1, crate::model::Desired::Removed).unwrap();
    bench.runners_report();
    assert_eq!((named(&bench), bench.state.blob_bytes()), (vec![8], 4096));
}

#[test]
fn the_history_has_one_save_a_minute() {
    let mut bench = running();
    for n in 1..=8 {
        bench.pass(22);
        save(&mut bench, n);
    }
    assert_eq!(
        Vec::from_iter(
            bench
                .state
                .checkpoints(replica(1))
                .iter()
                .map(|one| one.blob.id.0[0])
        ),
        [4, 7, 8]
    );
}

#[test]
fn only_a_start_that_may_lack_writes_is_reported() {
    let mut bench = running();
    let open = |bench: &mut StateFixture, restore| {
        let writer = process(bench, 1);
        bench
            .apply(
                SaveCommand::Open {
                    replica: replica(1),
                    writer,
                    restore,
                }
                .into(),
            )
            .unwrap();
        bench
            .state
            .events(None)
            .unwrap()
            .iter()
            .filter(|event| event.what == EventType::DataLost)
            .count()
    };
    // The first start, a repeat of its call, and a restart in the same directory.
    assert_eq!(
        [Some(1), Some(1), None].map(|restore| open(&mut bench, restore)),
        [0; 3]
    );
    let mut last = [next(&bench, 1, 1)];
    last[0].link.is_last = true;
    assert!(put(&mut bench, batch(1), &last));
    assert_eq!(open(&mut bench, Some(2)), 0);
    // The container has lost the directory.
    assert_eq!(open(&mut bench, Some(3)), 1);
    restart(&mut bench);
    assert!(bench.place(1, 2));
    assert_eq!(open(&mut bench, None), 2);
    assert_eq!(
        bench.state.went_back(replica(1)),
        Some(WentBack {
            at: bench.state.now(),
            saved_at: Some(last[0].at),
            sync: false,
        })
    );
}

#[test]
fn a_replica_is_not_placed_on_a_runner_that_cannot_read_its_save() {
    let mut bench = running();
    let known = bench.state.container(ContainerId(2)).unwrap().clone();
    let mut old = (*known).clone();
    old.capabilities.runner = "0.3.0".into();
    bench.state.replace_container(&known, old);
    save(&mut bench, 1);
    assert!(bench.apply(bench.moving(replica(1), 2)).is_err());
    assert!(bench.apply(bench.moving(replica(2), 2)).is_ok());
    restart(&mut bench);
    assert_eq!([2, 1].map(|container| bench.place(1, container)), [false, true]);
}

#[test]
fn the_commands_and_tables_of_saves_keep_their_encoding() {
    let mut bench = running();
    let (through, replica, writer) = (save(&mut bench, 1), replica(1), process(&bench, 1));
    let (blob, condition) = (stored(4).blob, Precondition::Any);
    let commands = [
        (
            "open",
            SaveCommand::Open {
                replica,
                writer,
                restore: Some(1),
            }
            .into(),
        ),
        (
            "put",
            SaveCommand::Put {
                batch: Some(batch(2)),
                saves: vec![next(&bench, 1, 2)],
            }
            .into(),
        ),
        ("unstage", SaveCommand::Unstage { replica, writer }.into()),
        ("fold", folding(1, through, 3)),
        (
            "stage-fold",
            SaveCommand::StageFold {
                replica,
                segments: vec![stored(4)],
                is_first: true,
            }
            .into(),
        ),
        (
            "stage-archive",
            Command::Checkpoint(CheckpointCommand::StageArchive {
                replica,
                chunk: stored(4),
                is_first: true,
            }),
        ),
        (
            "put-archive",
            Command::Checkpoint(CheckpointCommand::PutArchive {
                replica,
                blob,
                chunks: vec![blob],
                condition,
            }),
        ),
    ];
    let mut encoded = std::collections::BTreeMap::new();
    for (name, command) in commands {
        encoded.insert(name.to_owned(), postcard::to_vec(&command).unwrap());
        // An operator cannot write while the replica is placed.
        assert_eq!(bench.apply(command).is_err(), name.ends_with("archive"), "{name}");
    }
    encoded.insert("snapshot".into(), property::invariants::bytes(&bench.state));
    for (name, bytes) in golden("tests/golden/saves.txt", encoded) {
        let again = match name.as_str() {
            "snapshot" => property::invariants::bytes(&State::read_from(&*bytes).unwrap()),
            _ => postcard::to_vec(&postcard::from_bytes::<Command>(&bytes).unwrap()).unwrap(),
        };
        assert!(again == bytes, "{name}");
    }
}

fn outcome(bench: &mut StateFixture, batch: Stored, saves: &[NewSave]) -> Outcome {
    let put = SaveCommand::Put {
        batch: Some(batch),
        saves: saves.into(),
    };
    bench.apply(put.into()).unwrap()
}

#[test]
fn each_save_of_a_batch_has_its_own_outcome() {
    let mut bench = running().at_version(5);
    let good = next(&bench, 1, 1);
    let other = next(&bench, 2, 1);
    let mut rival = good.clone();
    rival.link.save = batch(2).blob;
    let mut fenced = other.clone();
    fenced.writer.epoch += 1;
    let mut unstored = other.clone();
    unstored.segments = vec![Segment::whole(batch(3).blob)];

    let result = outcome(&mut bench, batch(1), &[fenced, good.clone(), rival, unstored]);
    let saved = bench.state.checkpoint(replica(1)).unwrap();
    let Outcome::Saves(outcomes) = result else {
        panic!("{result:?}");
    };
    assert!(
        matches!(outcomes[0], SaveOutcome::Rejected(Rejection::Refused(_))),
        "{outcomes:?}"
    );
    let outdated = SaveOutcome::Outdated {
        latest: Some(saved),
        takes_delta: true,
    };
    assert_eq!(
        outcomes[1..],
        [SaveOutcome::Saved(saved), outdated, SaveOutcome::Skipped]
    );

    // A repeat succeeds without a second checkpoint, even if the quota is full by now.
    let full = Stored { quota: 1, ..batch(1) };
    let Outcome::Saves(outcomes) = outcome(&mut bench, full, &[good, other]) else {
        panic!("no outcomes");
    };
    assert_eq!(outcomes[0], SaveOutcome::Saved(saved));
    assert!(
        matches!(outcomes[1], SaveOutcome::Rejected(Rejection::Quota(_))),
        "{outcomes:?}"
    );
    assert_eq!(bench.state.checkpoint(replica(2)), None);
}

#[test]
fn before_version_5_the_reply_to_a_batch_is_one_that_older_managers_decode() {
    let mut bench = running();
    let save = next(&bench, 1, 1);
    assert_eq!(bench.state.save_outcome(&save, 100, u64::MAX), None);
    assert_eq!(
        outcome(&mut bench, batch(1), std::slice::from_ref(&save)),
        Outcome::Done
    );
    let saved = bench.state.checkpoint(replica(1)).unwrap();
    assert_eq!(
        bench.state.save_outcome(&save, 100, u64::MAX),
        Some(SaveOutcome::Saved(saved))
    );
}

#[test]
fn a_replica_that_keeps_restarting_is_folded() {
    let mut bench = running();
    for n in 1..30 {
        bench.pass(5);
        let mut last = [next(&bench, 1, n)];
        last[0].link.is_last = true;
        assert!(put(&mut bench, batch(n), &last));
    }
    assert_eq!(bench.state.due_folds(bench.state.now(), u64::MAX).len(), 1);
}

#[test]
fn a_staged_segment_is_used_once_or_released() {
    let mut bench = running();
    let (replica, writer) = (replica(1), process(&bench, 1));
    bench
        .apply(Command::Checkpoint(CheckpointCommand::StageChunks {
            replica,
            writer,
            chunks: vec![stored(5)],
        }))
        .unwrap();
    let twice = NewSave {
        segments: vec![Segment::whole(stored(5).blob); 2],
        ..next(&bench, 1, 1)
    };
    assert!(!put(&mut bench, batch(1), &[twice]));
    assert_eq!(named(&bench), [5]);
    bench
        .apply(SaveCommand::Unstage { replica, writer }.into())
        .unwrap();
    assert_eq!(bench.state.blob_bytes(), 0);
}

#[test]
fn a_clock_that_was_ahead_does_not_hide_how_far_a_replica_went_back() {
    let mut bench = running();
    let at = bench.state.now();
    bench.pass(3600);
    save(&mut bench, 1);
    let saves = [NewSave {
        at,
        ..next(&bench, 1, 2)
    }];
    assert!(put(&mut bench, batch(2), &saves));
    bench
        .apply(
            SaveCommand::Open {
                replica: replica(1),
                writer: saves[0].writer,
                restore: Some(1),
            }
            .into(),
        )
        .unwrap();
    assert_eq!(bench.state.went_back(replica(1)).unwrap().saved_at, Some(at));
}
