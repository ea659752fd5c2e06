//! Tests of the quotas of namespaces.

mod rules;
mod tables;

use serde_json::json;

use super::fixture::{
    assert_rejected, bundle_id, deleting_inbox, deploying, desiring, limit, putting_inbox, putting_state,
    updating,
};
use crate::{
    command::{AgentEdit, CheckpointCommand, HubCommand, HubOp},
    model::{
        Desired, NamespaceUsage,
        hub::{Commit, Fetch, HubErrorKind},
    },
    tests::{
        hub::fixture::post,
        migration_fixture::{changing, stored, writer},
        *,
    },
};

fn usage(bench: &StateFixture) -> NamespaceUsage {
    bench.state.namespace_usage("shop")
}

#[test]
fn an_exceeded_quota_names_its_limit_and_changes_nothing() {
    let resources = json!({"cpu_millis": 100, "memory_bytes": 1_000});
    for (field, most, shown) in [
        ("agents", 1, "1"),
        ("replicas", 2, "2"),
        ("cpu_millis", 250, "250"),
        ("memory_bytes", 2_500, "2.4 KiB"),
    ] {
        let mut bench = StateFixture::with_teams();
        limit(&mut bench, json!({field: most}));
        let first = deploying(1, "shop-web", json!({"replicas": 2, "resources": resources}));
        bench.apply_each([first, deploying(2, "bank-web", json!({"replicas": 9}))]);
        let (before, words) = (usage(&bench), format!("quota `{field}`, which is {shown}"));
        let second = deploying(3, "shop-db", json!({"resources": resources}));
        assert_rejected(bench.apply(second.clone()), &words);
        assert_rejected(bench.apply_in("shop", second.clone()), &words);
        assert_eq!(
            bench.apply(changing(1, AgentEdit::Scale(3))).is_ok(),
            field == "agents"
        );
        assert!(field == "agents" || usage(&bench) == before);
        bench.apply_each([desiring(1, Desired::Removed), second]);
    }
}

#[test]
fn a_namespace_over_its_quota_can_shrink_and_must_state_what_is_limited() {
    let mut bench = StateFixture::with_teams();
    let cpu = |command: &str| json!({"command": command, "replicas": 3, "resources": {"cpu_millis": 100}});
    bench.apply_each([
        deploying(1, "shop-web", cpu("x")),
        deploying(2, "shop-old", json!({})),
    ]);
    limit(&mut bench, json!({"cpu_millis": 100}));
    let must = "must set `resources.cpu_millis`";
    assert_rejected(bench.apply(deploying(3, "shop-new", json!({}))), must);
    assert_rejected(bench.apply(updating(1, "shop-web", json!({}))), must);
    assert_rejected(bench.apply(changing(2, AgentEdit::Scale(2))), must);
    bench.apply_each([
        updating(1, "shop-web", cpu("y")),
        updating(2, "shop-old", json!({"command": "y"})),
        changing(1, AgentEdit::Scale(2)),
    ]);
    assert_eq!(usage(&bench).cpu_millis, 200);
}

#[test]
fn a_new_namespace_counts_the_objects_that_it_captures() {
    let mut bench = StateFixture::with_teams();
    bench.append_in("", 1, 1, 0).unwrap();
    let fields = json!({"replicas": 2, "resources": {"cpu_millis": 5}, "bundles": {"code": bundle_id(1)}});
    let save = CheckpointCommand::Put {
        replica: replica(1),
        writer: None,
        stored: stored(2),
        condition: Precondition::Any,
    };
    bench.apply_each([
        deploying(1, "blog-web", fields),
        Command::Checkpoint(save),
        putting_state("blog-web", "123"),
    ]);
    bench.send_with(1, "blog-web").unwrap();
    bench.put_namespace("blog", json!({})).unwrap();
    let mailbox_bytes = post("m", "blog-web").weight();
    let expected = NamespaceUsage {
        agents: 1,
        replicas: 2,
        cpu_millis: 10,
        memory_bytes: 0,
        blob_bytes: 1 + 4_096 + 3,
        mailbox_bytes,
        ..NamespaceUsage::default()
    };
    assert_eq!(bench.state.namespace_usage("blog"), expected);
    // Only the dead letter is left.
    bench.apply(desiring(1, Desired::Removed)).unwrap();
    let left = NamespaceUsage {
        mailbox_bytes,
        ..NamespaceUsage::default()
    };
    assert_eq!(bench.state.namespace_usage("blog"), left);
}

#[test]
fn uploads_bundles_and_states_count_against_the_blob_quota() {
    let mut bench = StateFixture::with_teams();
    limit(&mut bench, json!({"blob_bytes": 3}));
    assert_rejected(bench.append_in("shop", 1, 4, 0), "`blob_bytes`");
    assert!(bench.state.bundle(bundle_id(1)).is_none());
    bench.append_in("shop", 1, 2, 0).unwrap();
    bench.append_in("shop", 1, 2, 1).unwrap();
    bench
        .apply(deploying(
            1,
            "shop-web",
            json!({"bundles": {"code": bundle_id(1)}}),
        ))
        .unwrap();
    assert_eq!(usage(&bench).blob_bytes, 2);
    assert_rejected(bench.apply(putting_state("shop-web", "12")), "`blob_bytes`");
    bench.apply_each([putting_state("shop-web", "1"), putting_state("shop-web", "2")]);
    // An admin's upload counts when it is deployed.
    bench.append_in("", 2, 1, 0).unwrap();
    let update = updating(1, "shop-web", json!({"bundles": {"code": bundle_id(2)}}));
    assert_rejected(bench.apply(update), "`blob_bytes`");
    bench.apply(desiring(1, Desired::Removed)).unwrap();
    assert_eq!(usage(&bench).blob_bytes, 0);
}

#[test]
fn the_blob_quota_rejects_no_last_checkpoint_and_before_version_4_no_state_directory() {
    let mut bench = StateFixture::with_teams();
    bench.run_named(1, "shop-web");
    limit(&mut bench, json!({"blob_bytes": 0}));
    let writer = writer(&bench.state, bench.state.active(replica(1)).unwrap());
    let save = Command::Checkpoint(CheckpointCommand::Put {
        replica: replica(1),
        writer: Some(writer),
        stored: stored(1),
        condition: Precondition::Any,
    });
    assert_rejected(bench.apply(save.clone()), "`blob_bytes`");
    let chunks = Command::Checkpoint(CheckpointCommand::StageChunks {
        replica: replica(1),
        writer,
        chunks: vec![stored(2)],
    });
    bench.apply_each([chunks, desiring(1, Desired::Stopped), save]);
    assert_eq!(usage(&bench).blob_bytes, 4_096);
}

#[test]
fn the_mailbox_quota_counts_dead_letters_and_spares_other_subscribers() {
    let mut bench = StateFixture::with_teams();
    let weight = post("m", "shop").weight();
    limit(&mut bench, json!({"mailbox_bytes": weight}));
    bench.apply_each([
        putting_inbox("shop-ops", &["news"]),
        putting_inbox("bank-ops", &["news"]),
    ]);
    assert_eq!(bench.send_with(1, "topic:news"), Ok(2));
    assert_eq!(bench.send_with(1, "topic:news"), Ok(1));
    bench.apply_each([deleting_inbox("shop-ops"), putting_inbox("shop-ops", &[])]);
    let full = bench.send_with(2, "inbox:shop-ops").unwrap_err();
    assert_eq!(full.kind, HubErrorKind::MailboxFull);
    assert!(full.detail.contains("quota `mailbox_bytes`"), "{full:?}");
    limit(&mut bench, json!({"mailbox_bytes": 0}));
    let dead = bench.state.dead_letters(None).map(|dead| dead.number).collect();
    assert_eq!(
        bench.apply(Command::Hub(HubCommand::Resend(dead))),
        Ok(Outcome::DeadLetters(1))
    );
    assert_eq!(usage(&bench).mailbox_bytes, weight);
}

#[test]
fn a_commit_may_send_as_much_as_it_acknowledges_even_over_the_quota() {
    let mut bench = StateFixture::with_teams();
    bench.run_named(1, "shop-web");
    bench.send_with(2, "shop-web").unwrap();
    limit(&mut bench, json!({"mailbox_bytes": 0}));
    let process = bench.process(1, 1);
    let fetch = Fetch {
        ack: Vec::new(),
        max: 1,
        after: None,
    };
    assert_eq!(bench.fetched(&process, HubOp::Fetch(fetch)).deliveries.len(), 1);
    let (_, mailbox) = bench.state.mailboxes_of(AgentId(1)).next().unwrap();
    let number = mailbox.messages().next().unwrap().number;
    let committing = |ids: &[&str]| HubOp::Commit {
        commit: Box::new(Commit {
            id: "c".into(),
            ack: vec![number],
            send: ids.iter().map(|id| post(id, "shop-web")).collect(),
            ..Commit::default()
        }),
        stored: Vec::new(),
    };
    let more = bench.op(&process, committing(&["a", "b"]));
    assert_eq!(more.unwrap_err().kind, HubErrorKind::MailboxFull);
    bench.op(&process, committing(&["a"])).unwrap();
}
