//! The rules of cluster version 4: saves, reserved room, shares, finished jobs and release jobs.

use serde_json::{Value, json};

use super::{limit, usage};
use crate::{
    Limit, MAX_HUB_BYTES,
    cluster::quota::MAX_SECRETS,
    command::{AgentEdit, CheckpointCommand, NewSave, SaveCommand, Stored},
    model::{
        Blob, Desired,
        hub::{HubErrorKind, MailboxId},
        save::{SaveLink, Segment},
    },
    tests::{
        access::fixture::{assert_rejected, deploying, desiring, putting_inbox, putting_secret, updating},
        hub::fixture::post,
        migration_fixture::{changing, stored, writer},
        *,
    },
};

const BLOCK: u64 = 4_096;

/// Agent 1 is `shop-web`, and is running.
pub(super) fn running() -> StateFixture {
    let mut bench = StateFixture::with_teams().at_version(4);
    bench.run_named(1, "shop-web");
    bench
}

/// Blob `n`, of so many blocks, from a manager whose `blobs.quota` is ten blocks.
fn blocks(n: u8, count: u64) -> Stored {
    let (id, bytes) = (stored(n).blob.id, count * BLOCK);
    Stored {
        blob: Blob { id, bytes },
        quota: 10 * BLOCK,
        ..stored(n)
    }
}

/// The next save of agent 1, which adds `batch` and leaves a directory of `size` blocks.
fn next_save(bench: &StateFixture, batch: Stored, size: u64) -> NewSave {
    let after = bench.state.checkpoint(replica(1)).map(|one| one.version);
    NewSave {
        replica: replica(1),
        writer: writer(&bench.state, bench.state.active(replica(1)).unwrap()),
        link: SaveLink {
            save: Blob {
                bytes: size * BLOCK,
                ..batch.blob
            },
            after,
            is_full: after.is_none(),
            is_last: false,
            is_blank: false,
        },
        at: bench.state.now(),
        segments: vec![Segment::whole(batch.blob)],
        lag_millis: 0,
    }
}

/// Proposes a save. An entry skips a save that does not fit, so the reason is the one that the session would send.
pub(super) fn save(bench: &mut StateFixture, n: u8, added: u64, size: u64) -> Result {
    let batch = blocks(n, added);
    let save = next_save(bench, batch, size);
    let verdict = bench.state.check_save(&save, batch.blob.weight(), batch.quota);
    let (batch, saves) = (Some(batch), vec![save]);
    let outcome = bench.apply(SaveCommand::Put { batch, saves }.into())?;
    let latest = bench.state.checkpoint(replica(1));
    assert_eq!(
        latest.is_some_and(|one| one.version == bench.state.revision()),
        verdict.is_ok()
    );
    verdict.map(|()| outcome)
}

pub(super) fn stage(bench: &mut StateFixture, n: u8, count: u64) -> Result {
    bench.apply(Command::Checkpoint(CheckpointCommand::StageChunks {
        replica: replica(1),
        writer: writer(&bench.state, bench.state.active(replica(1)).unwrap()),
        chunks: vec![blocks(n, count)],
    }))
}

pub(super) fn checkpoint(bench: &mut StateFixture, n: u8, count: u64) -> Result {
    bench.apply(Command::Checkpoint(CheckpointCommand::Put {
        replica: replica(1),
        writer: Some(writer(&bench.state, bench.state.active(replica(1)).unwrap())),
        stored: blocks(n, count),
        condition: Precondition::Any,
    }))
}

fn warnings(bench: &StateFixture, of: Limit) -> Vec<String> {
    let near = bench
        .state
        .limit_usage(10 * BLOCK)
        .filter(|one| one.limit == of && one.is_near());
    near.map(|one| one.describe(&bench.state)).collect()
}

#[test]
fn a_save_above_the_quota_is_rejected_unless_it_shrinks_the_directory() {
    let mut bench = running();
    limit(&mut bench, json!({"blob_bytes": 4 * BLOCK}));
    save(&mut bench, 1, 3, 3).unwrap();
    assert!(warnings(&bench, Limit::NamespaceQuota).is_empty());
    assert_rejected(
        save(&mut bench, 2, 2, 5),
        "namespace `shop` would use 20.0 KiB of its quota `blob_bytes`",
    );
    assert_rejected(stage(&mut bench, 2, 4), "`blob_bytes`");
    save(&mut bench, 2, 1, 4).unwrap();
    assert!(bench.state.is_short_of_blobs(replica(1), u64::MAX));
    assert!(
        warnings(&bench, Limit::NamespaceQuota)[0]
            .contains("`shop` uses 16384 of 16384 in its quota `blob_bytes`")
    );
    assert_rejected(save(&mut bench, 3, 1, 4), "`blob_bytes`");
    save(&mut bench, 3, 1, 2).unwrap();
}

#[test]
fn a_team_without_a_quota_leaves_the_room_within_the_quotas_of_others() {
    let writes: [fn(&mut StateFixture, u64) -> Result; 3] = [
        |bench, count| save(bench, 1, count, count),
        |bench, count| stage(bench, 1, count),
        |bench, count| checkpoint(bench, 1, count),
    ];
    for write in writes {
        let mut bench = running();
        let promise = |bench: &mut StateFixture, count: u64| {
            let spec = json!({"quota": {"blob_bytes": count * BLOCK}});
            bench.put_namespace("bank", spec).unwrap();
        };
        promise(&mut bench, 6);
        assert_rejected(write(&mut bench, 5), "not reserved for the quotas of namespaces");
        write(&mut bench, 4).unwrap();
        assert_eq!(warnings(&bench, Limit::UnreservedBlobs).len(), 1);

        let mut overbooked = running();
        promise(&mut overbooked, 11);
        write(&mut overbooked, 5).unwrap();
        assert_eq!(warnings(&overbooked, Limit::PromisedBlobs).len(), 1);
    }
}

#[test]
fn the_last_checkpoint_of_a_process_may_take_reserved_room() {
    let mut bench = running();
    bench
        .put_namespace("bank", json!({"quota": {"blob_bytes": 10 * BLOCK}}))
        .unwrap();
    assert_rejected(checkpoint(&mut bench, 1, 1), "not reserved");
    bench.apply(desiring(1, Desired::Stopped)).unwrap();
    checkpoint(&mut bench, 1, 1).unwrap();
}

#[test]
fn the_messages_of_a_team_without_a_quota_leave_room_for_the_quotas_of_others() {
    let mut bench = running();
    let spec = json!({"quota": {"mailbox_bytes": MAX_HUB_BYTES / 4 * 3}});
    let mut large = post("m", "inbox:shop-ops");
    large.headers = [("big".into(), "x".repeat(2 << 20))].into();
    bench.apply(putting_inbox("shop-ops", &[])).unwrap();
    let admit = |bench: &StateFixture| {
        let mut recipients = vec![MailboxId::Inbox("shop-ops".parse().unwrap())];
        bench.state.remove_over_quota(&mut recipients, &large, None)
    };
    assert_eq!(admit(&bench), Ok(Vec::new()));
    bench.put_namespace("bank", spec).unwrap();
    let full = admit(&bench).unwrap_err();
    assert_eq!(full.kind, HubErrorKind::MailboxFull);
    assert!(full.detail.contains("its share of the hub"), "{full:?}");
    assert_eq!(bench.send_with(2, "inbox:shop-ops"), Ok(1));
}

#[test]
fn one_team_cannot_use_up_a_limit_of_the_cluster() {
    let mut bench = running();
    // Without the fixture, whose check of all invariants after each command would take long.
    let mut put = |n: usize| bench.state.simulate(&putting_secret(&format!("shop-{n}")));
    for n in 0..MAX_SECRETS / 4 * 3 {
        put(n).unwrap();
    }
    assert_rejected(
        put(MAX_SECRETS),
        "its share of the cluster's limit of 4096 is 3072",
    );
    put(0).unwrap();
    bench.state.simulate(&putting_secret("bank-key")).unwrap();
    bench.state.check().unwrap();
    assert!(warnings(&bench, Limit::NamespaceShare)[0].contains("`shop` uses 3072 of 3072"));
}

fn job(memory: u64) -> Value {
    json!({"kind": "job", "resources": {"memory_bytes": memory}})
}

fn finish(bench: &mut StateFixture, agent: u64) {
    assert!(bench.place(agent, 1));
    bench.report(1, agent, AgentState::Stopped).unwrap();
}

#[test]
fn a_finished_job_holds_no_quota_and_needs_room_to_run_again() {
    let mut bench = StateFixture::with_teams();
    limit(&mut bench, json!({"agents": 1}));
    bench.apply(deploying(1, "shop-one", job(0))).unwrap();
    finish(&mut bench, 1);
    let second = deploying(2, "shop-two", job(0));
    assert_rejected(bench.apply(second.clone()), "which is 1: free some first");

    let mut bench = bench.at_version(4);
    assert_eq!(usage(&bench).agents, 0);
    let relabelled = updating(1, "shop-one", json!({"kind": "job", "labels": {"a": "b"}}));
    bench.apply_each([second, relabelled]);
    for again in [
        desiring(1, Desired::Running),
        changing(1, AgentEdit::Restart),
        changing(1, AgentEdit::Scale(2)),
        updating(1, "shop-one", json!({"kind": "job", "command": "y"})),
        updating(1, "shop-one", json!({})),
    ] {
        assert_rejected(bench.apply(again), "quota `agents`");
    }
    bench.apply_each([desiring(2, Desired::Stopped), desiring(1, Desired::Running)]);
    assert_eq!(usage(&bench).agents, 1);
    for desired in [Desired::Running, Desired::Paused] {
        assert_rejected(bench.apply(desiring(2, desired)), "quota `agents`");
    }
}

#[test]
fn a_release_job_borrows_the_room_of_its_agent() {
    let mut bench = StateFixture::with_teams();
    limit(&mut bench, json!({"agents": 1, "memory_bytes": 500}));
    let web = deploying(1, "shop-web", json!({"resources": {"memory_bytes": 300}}));
    bench.apply(web).unwrap();
    let release = |memory| deploying(2, "shop-web-release", job(memory));
    assert_rejected(bench.apply(release(300)), "quota `agents`");

    let mut bench = bench.at_version(4);
    assert_rejected(bench.apply(release(501)), "quota `memory_bytes`");
    let service = json!({"resources": {"memory_bytes": 300}});
    assert_rejected(
        bench.apply(deploying(2, "shop-web-release", service)),
        "quota `agents`",
    );
    bench.apply(release(500)).unwrap();
    for name in ["shop-other", "shop-db-release", "shop-web-release-release"] {
        assert_rejected(bench.apply(deploying(3, name, job(1))), "quota `agents`");
    }
    // A release that has failed stays for its log, and the next deployment runs it again.
    bench.apply_each([desiring(2, Desired::Stopped), desiring(2, Desired::Running)]);
    let service = json!({"resources": {"memory_bytes": 500}});
    bench.apply(updating(2, "shop-web-release", service)).unwrap();
    let again = deploying(3, "shop-web-release-release", job(1));
    assert_rejected(bench.apply(again), "quota `agents`");
}

#[test]
fn a_token_with_several_namespaces_is_told_to_choose_one() {
    let refused = running().apply_in("bank shop", deploying(2, "web", json!({})));
    assert_rejected(refused, "--namespace");
}
