//! The history of saves, and restores from it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    command::{AgentEdit, CheckpointCommand, NewSave, SaveCommand, Stored},
    model::{
        Blob, BlobId, Checkpoint, Desired,
        save::{SaveChoice, SaveLink, Segment},
    },
    tests::{
        migration_fixture::{changing, writer},
        *,
    },
};

const WEIGHT: u64 = 4096;

fn running(checkpoint: Value) -> StateFixture {
    let mut bench = StateFixture::with_room(1).at_version(4);
    bench.running_in(&[1], 1, 0, json!({"checkpoint": checkpoint}));
    bench
}

/// A blob that no earlier entry has named.
fn fresh(bench: &StateFixture, part: u16, quota: u64) -> Stored {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&bench.state.revision().to_be_bytes());
    id[8..10].copy_from_slice(&part.to_be_bytes());
    Stored {
        blob: Blob {
            id: BlobId(id),
            bytes: WEIGHT,
        },
        as_of: 0,
        quota,
    }
}

/// Sends a save that shares nothing with the earlier ones. Returns it if it was accepted.
fn try_save(bench: &mut StateFixture, quota: u64) -> Option<Checkpoint> {
    let batch = fresh(bench, 0, quota);
    let save = NewSave {
        replica: replica(1),
        writer: writer(&bench.state, bench.state.active(replica(1)).unwrap()),
        link: SaveLink {
            save: batch.blob,
            after: bench.state.checkpoint(replica(1)).map(|one| one.version),
            is_full: true,
            is_last: false,
            is_blank: false,
        },
        at: bench.state.now(),
        segments: vec![Segment::whole(batch.blob)],
        lag_millis: 7,
    };
    let (batch, saves) = (Some(batch), vec![save]);
    bench.apply(SaveCommand::Put { batch, saves }.into()).unwrap();
    let latest = bench.state.checkpoint(replica(1));
    latest.filter(|one| one.version == bench.state.revision())
}

fn save_after(bench: &mut StateFixture, seconds: u64) -> Checkpoint {
    bench.pass(seconds);
    try_save(bench, u64::MAX).unwrap()
}

/// Folds the latest save into this many segments.
fn fold(bench: &mut StateFixture, segments: u16, quota: u64) {
    let stored = Vec::from_iter((0..segments).map(|part| fresh(bench, part, quota)));
    let fold = SaveCommand::Fold {
        replica: replica(1),
        through: bench.state.checkpoint(replica(1)).unwrap().version,
        segments: stored.iter().map(|one| one.blob).collect(),
        stored,
    };
    bench.apply(fold.into()).unwrap();
}

fn kept(bench: &StateFixture) -> &[Checkpoint] {
    bench.state.checkpoints(replica(1))
}

fn restoring(to: SaveChoice) -> Command {
    Command::Checkpoint(CheckpointCommand::Restore {
        replica: replica(1),
        to,
    })
}

fn start_again(bench: &mut StateFixture) {
    bench.runners_report();
    assert!(bench.place(1, 1));
    bench.runners_report();
}

#[test]
fn the_history_has_each_recent_minute_hour_and_day() {
    let (mut bench, mut all) = (running(json!({"directory": true})), Vec::new());
    // Nine days, of which the last two hours have several saves a minute.
    for (count, seconds) in [(9 * 24 * 2, 1790), (2 * 60 * 3, 19)] {
        for _ in 0..count {
            all.push(save_after(&mut bench, seconds));
            assert!(kept(&bench).len() <= 94 + 3);
        }
    }
    let now = bench.state.now();
    for (step, count) in [(60_000, 60), (3_600_000, 24), (86_400_000, 7)] {
        for back in 0..=count {
            let boundary = Timestamp((now.0 / step - back) * step);
            let found = bench.state.find_save(replica(1), SaveChoice::At(boundary), now);
            let expected = all.iter().rfind(|one| one.at <= boundary).unwrap();
            assert_eq!(found.as_ref(), Ok(expected), "{back} times {step} ms");
        }
    }
    assert_eq!(bench.state.blob_bytes(), kept(&bench).len() as u64 * WEIGHT);
}

#[test]
fn the_last_save_before_a_long_idle_time_stays() {
    let mut bench = running(json!({"directory": true}));
    let idle = save_after(&mut bench, 1);
    save_after(&mut bench, 30 * 86_400);
    (0..10).for_each(|_| _ = save_after(&mut bench, 60));
    assert_eq!(kept(&bench)[0], idle);
}

#[test]
fn explicit_retention_keeps_its_meaning() {
    for (checkpoint, count) in [
        (json!({"directory": true}), 10),
        (json!({"directory": true, "keep": 3}), 3),
        (json!({"directory": true, "history": false}), 3),
        (json!({"directory": true, "keep_seconds": 270}), 5),
    ] {
        let mut bench = running(checkpoint.clone());
        (0..10).for_each(|_| _ = save_after(&mut bench, 61));
        assert_eq!(kept(&bench).len(), count, "{checkpoint}");
    }
}

#[test]
fn a_spec_from_before_version_4_is_stored_as_it_was() {
    let mut bench = StateFixture::with_room(1).at_version(3);
    bench.deploy_with(1, 0, json!({"checkpoint": {"directory": true}}));
    let policy = bench.state.agent(AgentId(1)).unwrap().spec.checkpoint.unwrap();
    assert_eq!((policy.keep, policy.history), (3, None));
}

#[test]
fn the_history_is_given_up_before_a_save_is_refused() {
    let mut bench = running(json!({"directory": true}));
    let all = Vec::from_iter((0..20).map(|_| save_after(&mut bench, 61)));
    bench.pass(61);
    try_save(&mut bench, 20 * WEIGHT).unwrap();
    assert!((4..=15).contains(&kept(&bench).len()));
    assert!(all.ends_with(kept(&bench).split_last().unwrap().1));

    // A fold makes room before any write needs it, but never with the saves of `keep`.
    fold(&mut bench, 1, 4 * WEIGHT);
    assert_eq!(kept(&bench).len(), 3);
    assert_eq!(try_save(&mut bench, 3 * WEIGHT), None);
}

#[test]
fn a_full_disk_takes_the_oldest_history() {
    let mut bench = running(json!({"directory": true}));
    let all = Vec::from_iter((0..7).map(|_| save_after(&mut bench, 61)));
    for (bytes, left) in [(1, 6), (u64::MAX, 3)] {
        assert!(bench.state.has_spare_history());
        bench
            .apply(
                SaveCommand::TrimHistory {
                    bytes,
                    quota: u64::MAX,
                }
                .into(),
            )
            .unwrap();
        assert_eq!(kept(&bench), &all[7 - left..]);
    }
    assert!(!bench.state.has_spare_history());
}

#[test]
fn an_idle_history_is_given_up_for_other_data_of_its_namespace() {
    let mut bench = running(json!({"directory": true}));
    (0..10).for_each(|_| _ = save_after(&mut bench, 61));
    // The ten saves are below the threshold, and then above it. A trim leaves room for more.
    for (saves, must_trim, left) in [(14, false, 10), (13, true, 8)] {
        bench
            .put_namespace("a1", json!({"quota": {"blob_bytes": saves * WEIGHT}}))
            .unwrap();
        assert_eq!(bench.state.must_trim_history(u64::MAX), must_trim);
        bench
            .apply(
                SaveCommand::TrimHistory {
                    bytes: 0,
                    quota: u64::MAX,
                }
                .into(),
            )
            .unwrap();
        assert_eq!(kept(&bench).len(), left);
    }
    assert!(!bench.state.must_trim_history(u64::MAX));
}

#[test]
fn a_time_among_dropped_saves_does_not_restore_a_much_older_one() {
    for is_idle in [true, false] {
        let mut bench = running(json!({"directory": true, "keep": 2}));
        let old = save_after(&mut bench, 1);
        // The pending restore retains the old save, as a rollback would.
        bench.apply(restoring(SaveChoice::Version(old.version))).unwrap();
        let pauses: &[u64] = if is_idle {
            &[3000, 61]
        } else {
            &[1000, 1000, 1000, 61]
        };
        pauses
            .iter()
            .for_each(|seconds| _ = save_after(&mut bench, *seconds));
        let time = SaveChoice::At(old.at.after(Duration::from_secs(2500)));
        let found = bench.state.find_save(replica(1), time, bench.state.now());
        assert_eq!(kept(&bench)[0], old);
        assert_eq!(found.ok(), is_idle.then_some(old));
    }
}

#[test]
fn a_rollback_keeps_the_history() {
    let mut bench = running(json!({"directory": true, "keep": 3}));
    let mut spec = bench.state.agent(AgentId(1)).unwrap().spec.clone();
    std::sync::Arc::make_mut(&mut spec)
        .checkpoint
        .as_mut()
        .unwrap()
        .history = Some(true);
    for edit in [AgentEdit::Update(spec), AgentEdit::Rollback(Some(1))] {
        bench.apply(changing(1, edit)).unwrap();
    }
    assert!(bench.state.agent(AgentId(1)).unwrap().spec.has_history());
}

#[test]
fn the_history_of_a_large_directory_is_thinned_and_keeps_its_reach() {
    let mut bench = running(json!({"directory": true}));
    let first = save_after(&mut bench, 1);
    for _ in 0..9 {
        fold(&mut bench, 5000, u64::MAX);
        save_after(&mut bench, 61);
    }
    assert_eq!((kept(&bench).len(), kept(&bench)[0]), (4 + 3, first));
}

#[test]
fn a_restore_follows_the_last_save_and_can_be_undone() {
    let mut bench = running(json!({"directory": true, "keep": 2}));
    let good = save_after(&mut bench, 1);
    save_after(&mut bench, 100);
    let time = good.at.after(Duration::from_secs(50));
    let outcome = bench.apply(restoring(SaveChoice::At(time)));
    assert_eq!(outcome, Ok(Outcome::CheckpointSaved(good)));
    let last = save_after(&mut bench, 100);
    start_again(&mut bench);
    let copy = bench.state.starting_checkpoint(replica(1)).unwrap();
    assert_eq!((copy.blob, copy.restored_from), (good.blob, good.version));

    // The runner overwrites volumes only until a process has started.
    let open = SaveCommand::Open {
        replica: replica(1),
        writer: writer(&bench.state, bench.state.active(replica(1)).unwrap()),
        restore: Some(1),
    };
    bench.apply(open.into()).unwrap();
    assert_eq!(
        bench.state.starting_checkpoint(replica(1)).unwrap().restored_from,
        0
    );
    assert_eq!(bench.state.went_back(replica(1)), None);

    (0..5).for_each(|_| _ = save_after(&mut bench, 86_400));
    bench.apply(restoring(SaveChoice::Version(last.version))).unwrap();
    start_again(&mut bench);
    assert_eq!(kept(&bench).last().unwrap().blob, last.blob);
    (0..9).for_each(|_| _ = save_after(&mut bench, 86_400));
    assert_eq!(kept(&bench).len(), 2);
}

#[test]
fn a_paused_replica_is_restored_at_its_next_start() {
    let mut bench = running(json!({"directory": true}));
    let [good, bad] = [1, 100].map(|seconds| save_after(&mut bench, seconds));
    bench.desire(1, Desired::Paused).unwrap();
    bench.runners_report();
    bench.apply(restoring(SaveChoice::Version(good.version))).unwrap();
    assert_eq!(kept(&bench), [good, bad]);
    bench.desire(1, Desired::Running).unwrap();
    start_again(&mut bench);
    assert_eq!(kept(&bench).last().unwrap().blob, good.blob);
}

#[test]
fn a_save_outside_the_history_names_the_nearest_and_changes_nothing() {
    let mut bench = running(json!({"directory": true}));
    let [first, second] = [10, 100].map(|seconds| save_after(&mut bench, seconds).version);
    for (to, nearest) in [
        (SaveChoice::At(Timestamp(1)), vec![first]),
        (SaveChoice::At(Timestamp(1 << 40)), vec![second]),
        (SaveChoice::Version(first + 1), vec![first, second]),
    ] {
        let why = bench.apply(restoring(to)).unwrap_err().to_string();
        let named = [first, second].into_iter();
        let named = named.filter(|version| why.contains(&format!("version {version} of 1970")));
        assert_eq!(Vec::from_iter(named), nearest, "{why}");
    }
    assert!(bench.state.shall_run(bench.state.active(replica(1)).unwrap()));
    assert_eq!(bench.state.pending_restore(replica(1)), None);
}

#[test]
fn the_commands_keep_their_encoding() {
    let commands = [
        ("restore-version", restoring(SaveChoice::Version(300))),
        ("restore-time", restoring(SaveChoice::At(Timestamp(300)))),
        (
            "trim",
            SaveCommand::TrimHistory {
                bytes: 300,
                quota: 300,
            }
            .into(),
        ),
    ];
    crate::model::golden::stays("tests/golden/history.txt", commands);
}

#[test]
fn earlier_saves_of_the_default_retention_give_way_from_version_5() {
    let default = json!({"directory": true});
    let chosen = json!({"directory": true, "keep": 4, "history": true});
    for (version, checkpoint, left) in [(4, &default, 3), (5, &default, 1), (5, &chosen, 4)] {
        let mut bench = StateFixture::with_room(1).at_version(version);
        bench.running_in(&[1], 1, 0, json!({"checkpoint": checkpoint}));
        (0..6).for_each(|_| _ = save_after(&mut bench, 90));
        let mut trim = |quota| {
            bench
                .apply(SaveCommand::TrimHistory { bytes: 0, quota }.into())
                .unwrap();
            kept(&bench).len()
        };
        // This quota is short, but not exceeded.
        assert!(trim(4 * WEIGHT + 200) >= 3);
        assert_eq!(trim(WEIGHT), left);
    }
}
