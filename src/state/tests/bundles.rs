//! Bundles: uploads, retention, and the prefetch before a rollout.

use std::sync::Arc;

use serde_json::json;

use super::{
    migration_fixture::{changing, stored},
    *,
};
use crate::{
    command::{AgentEdit, BundleCommand, CheckpointCommand, Stored},
    model::{BlobId, BundleId, Desired, RolloutState, UNUSED_BUNDLE_RETENTION},
};

fn id(n: u8) -> BundleId {
    BundleId(BlobId([n; 32]))
}

/// Appends the one-byte part `part` to bundle `n`.
fn append(bench: &mut StateFixture, n: u8, bytes: u64, offset: u64, part: u8) -> Result {
    bench.apply(Command::Bundle(BundleCommand::Append {
        id: id(n),
        bytes,
        offset,
        seen: bench.state.bundle(id(n)).map(|bundle| bundle.version),
        stored: stored(part),
    }))
}

/// Agent 1 runs bundle 1 in container 1. Bundle 2 is uploaded.
fn running() -> StateFixture {
    let mut bench = StateFixture::with_room(2);
    for n in [1, 2] {
        append(&mut bench, n, 1, 0, n).unwrap();
    }
    bench.running_in(&[1], 1, 0, json!({"bundles": {"code": id(1)}}));
    bench
}

fn update(bench: &mut StateFixture, bundles: serde_json::Value) -> Result {
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.bundles = serde_json::from_value(bundles).unwrap();
    bench.apply(changing(1, AgentEdit::Update(Arc::new(spec))))
}

fn prefetched(bench: &mut StateFixture, container: u64, result: std::result::Result<(), String>) {
    let placement = bench.state.active(replica(1)).unwrap();
    let report = BundleCommand::Prefetched {
        container: ContainerId(container),
        placement: placement.id,
        rollout: placement.prefetch.as_ref().unwrap().rollout,
        result,
    };
    bench.apply(Command::Bundle(report)).unwrap();
}

fn is_stopping(bench: &StateFixture) -> bool {
    bench.state.active(replica(1)).unwrap().leaving
}

#[test]
fn a_repeated_part_counts_once_and_an_incomplete_bundle_cannot_be_deployed() {
    let mut bench = running();
    append(&mut bench, 3, 2, 0, 30).unwrap();
    append(&mut bench, 3, 2, 0, 30).unwrap_err();
    let refused = update(&mut bench, json!({"code": id(3)})).unwrap_err();
    assert!(refused.to_string().contains("does not have bundle"), "{refused}");
    append(&mut bench, 3, 2, 1, 31).unwrap();
    append(&mut bench, 3, 5, 0, 32).unwrap_err();
    assert_eq!(
        bench.state.bundle(id(3)).unwrap().parts,
        [30, 31].map(|n| stored(n).blob)
    );
    update(&mut bench, json!({"code": id(3)})).unwrap();
}

#[test]
fn only_bundles_that_no_generation_uses_are_collected() {
    let mut bench = running();
    append(&mut bench, 3, 1, 0, 3).unwrap();
    update(&mut bench, json!({"code": id(2)})).unwrap();
    let collect = |bench: &mut StateFixture, seconds: u64| {
        bench.revision += seconds * 1_000;
        bench.apply(Command::Bundle(BundleCommand::Collect)).unwrap();
        Vec::from_iter(bench.state.blobs().map(|blob| blob.id.0[0]))
    };
    let almost = UNUSED_BUNDLE_RETENTION.as_secs() - 60;
    assert_eq!(collect(&mut bench, almost), [1, 2, 3]);
    bench.apply(Command::Bundle(BundleCommand::Touch(id(3)))).unwrap();
    assert_eq!(collect(&mut bench, almost), [1, 2, 3]);
    assert_eq!(collect(&mut bench, almost), [1, 2]);

    let mut snapshot = Vec::new();
    bench.state.write_to(&mut snapshot).unwrap();
    bench.state = State::read_from(&*snapshot).unwrap();
    assert_eq!(collect(&mut bench, almost), [1, 2]);
    bench.desire(1, Desired::Removed).unwrap();
    bench.runners_report();
    assert!(collect(&mut bench, 0).is_empty());
    assert_eq!(bench.state.blob_bytes(), 0);
}

#[test]
fn unused_bundles_give_way_at_the_quota_unless_a_deploy_may_be_waiting() {
    let upload = |bench: &mut StateFixture, n| {
        let stored = Stored {
            quota: 2 * 4096,
            ..stored(n)
        };
        let append = BundleCommand::Append {
            id: id(n),
            bytes: 1,
            offset: 0,
            seen: None,
            stored,
        };
        bench.apply(Command::Bundle(append)).is_ok()
    };
    for (version, evicts) in [(2, false), (3, true)] {
        let mut bench = StateFixture::with_room(1).at_version(version);
        assert!(upload(&mut bench, 1) && upload(&mut bench, 2));
        bench.deploy_with(1, 0, json!({"bundles": {"code": id(1)}}));
        assert!(!upload(&mut bench, 3));
        bench.desire(1, Desired::Removed).unwrap();
        assert_eq!(upload(&mut bench, 3), evicts);
        assert!(bench.state.blob_bytes() == 2 * 4096 && bench.state.bundle(id(2)).is_some());

        bench.deploy_with(2, 0, json!({"bundles": {"code": id(2)}}));
        bench.pass(601);
        bench.apply(Command::Bundle(BundleCommand::Evict)).unwrap();
        assert_eq!(bench.state.blob_bytes() == 4096, evicts);
        assert!(bench.state.bundle(id(2)).is_some());
    }
}

#[test]
fn a_replica_runs_until_its_container_has_the_new_bundle() {
    let mut bench = running();
    assert!(!bench.state.may_fetch_bundle(ContainerId(1), id(2)));
    update(&mut bench, json!({"code": id(2)})).unwrap();
    bench.pass(30);
    assert!(bench.state.may_fetch_bundle(ContainerId(1), id(2)));
    assert!(!bench.state.may_fetch_bundle(ContainerId(2), id(2)));
    prefetched(&mut bench, 2, Ok(()));
    assert!(
        !is_stopping(&bench),
        "another container's report counts for nothing"
    );
    prefetched(&mut bench, 1, Ok(()));
    assert!(is_stopping(&bench));
}

#[test]
fn released_code_is_not_reverted_during_its_probation() {
    for released in [false, true] {
        let mut bench = running().at_version(3);
        update(&mut bench, json!({"code": id(2), "released": released})).unwrap();
        prefetched(&mut bench, 1, Ok(()));
        bench.runners_report();
        bench.apply(bench.placing()).unwrap();
        bench.runners_report();
        bench.pass(10);
        let rollout = |bench: &StateFixture| bench.state.agent(AgentId(1)).unwrap().rollout.clone().unwrap();
        assert!(rollout(&bench).probation_until.is_some());
        let container = bench.state.active(replica(1)).unwrap().container.0;
        let report = PlacementReport {
            restarts: 2,
            ..bench.seen(1, AgentState::Starting)
        };
        bench
            .say(container, bench.container(container).boot, report)
            .unwrap();
        assert!(rollout(&bench).reason.contains("during probation"));
        assert_eq!(
            bench.state.agent(AgentId(1)).unwrap().spec.is_released(),
            released
        );
        assert_eq!(rollout(&bench).state == RolloutState::Paused, released);
    }
}

#[test]
fn a_failed_or_missing_prefetch_reverts_without_a_restart() {
    let mut bench = running();
    let epoch = bench.state.active(replica(1)).unwrap().epoch;
    let reverted_for = |bench: &mut StateFixture, words: &str| {
        bench.pass(1);
        let rollout = bench.state.agent(AgentId(1)).unwrap().rollout.clone().unwrap();
        assert!(
            rollout.state == RolloutState::Reverted && rollout.reason.contains(words),
            "{rollout:?}"
        );
        assert!(!is_stopping(bench) && bench.state.active(replica(1)).unwrap().epoch == epoch);
    };
    update(&mut bench, json!({"code": id(2)})).unwrap();
    prefetched(&mut bench, 1, Err("disk full".into()));
    reverted_for(&mut bench, "disk full");
    // The earlier failure does not count against the next attempt.
    update(&mut bench, json!({"code": id(2)})).unwrap();
    bench.pass(700);
    reverted_for(&mut bench, "has not fetched the new bundles");
}

#[test]
fn a_new_commit_of_the_same_code_restarts_nothing() {
    let mut bench = running();
    update(&mut bench, json!({"code": id(1), "git_commit": "abcdef0"})).unwrap();
    assert!(bench.state.agent(AgentId(1)).unwrap().rollout.is_none());
    assert_eq!(bench.state.active(replica(1)).unwrap().generation, 2);
}

#[test]
fn a_bundle_with_a_lost_part_is_uploaded_again() {
    let mut bench = running();
    let lost = bench.state.blob_owners(&|blob| blob == stored(1).blob.id);
    assert_eq!(lost[0].1.to_string(), "bundle 010101010101 of a1");
    let cleared = Vec::new();
    bench
        .apply(Command::Checkpoint(CheckpointCommand::RecordLosses {
            lost,
            cleared,
        }))
        .unwrap();
    assert!(bench.state.usable_bundle(id(1)).is_none());
    append(&mut bench, 1, 1, 0, 1).unwrap();
    assert!(bench.state.usable_bundle(id(1)).is_some());
}

#[test]
fn bundles_need_a_current_runner() {
    let bench = running();
    let mut container = (**bench.state.container(ContainerId(2)).unwrap()).clone();
    container.capabilities.runner = "0.1.0".into();
    let agent = bench.state.agent(AgentId(1)).unwrap().clone();
    let verdict = crate::fit::FeasibilityChecker::of(&bench.state, &agent).check(&container);
    assert_eq!(verdict, Err(crate::fit::FilterFailure::OldRunner));

    let commands = [
        (
            "append",
            BundleCommand::Append {
                id: id(1),
                bytes: 300,
                offset: 2,
                seen: Some(7),
                stored: stored(2),
            },
        ),
        ("discard", BundleCommand::Discard { id: id(1), seen: 7 }),
        ("touch", BundleCommand::Touch(id(1))),
        ("collect", BundleCommand::Collect),
        (
            "prefetched",
            BundleCommand::Prefetched {
                container: ContainerId(1),
                placement: PlacementId(2),
                rollout: 7,
                result: Err("why".into()),
            },
        ),
    ];
    let commands = commands.map(|(name, command)| (name, Command::Bundle(command)));
    crate::model::golden::stays("tests/golden/bundles.txt", commands);
}
