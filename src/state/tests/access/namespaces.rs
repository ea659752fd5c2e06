//! Tests of namespaces: their records, the authorization of scoped tokens, uploads and scoped reads.

use std::sync::Arc;

use serde_json::json;

use super::fixture::{
    assert_rejected, bundle_id, creating_token, deleting_inbox, deploying, desiring, name, putting_config,
    putting_inbox, putting_secret, putting_state, scope, updating,
};
use crate::{
    command::{
        AgentEdit, BundleCommand, CheckpointCommand, ClusterCommand, ConfigCommand, EmergencyCommand,
        HubCommand, MigrationCommand, NamespaceCommand, SecretCommand, SsoCommand,
    },
    model::{
        Desired, EmergencyStopId, EventId, MAX_NAMESPACES, MigrationId, Role, Scope, SsoRuleSpec, TokenId,
        hub::{HubErrorKind, MailboxId},
    },
    tests::{
        migration_fixture::{changing, stored},
        *,
    },
};

#[test]
fn a_namespace_needs_version_3_a_free_name_and_bounded_lists() {
    let mut early = StateFixture::default().at_version(2);
    assert_rejected(early.put_namespace("shop", json!({})), "finalize");
    let token = creating_token(2, Role::Viewer, "shop");
    assert_rejected(early.apply(token), "no namespace `shop`");

    let mut bench = StateFixture::new();
    for reserved in ["cluster", "a", "quorate"] {
        assert_rejected(bench.put_namespace(reserved, json!({})), "choose another name");
    }
    assert_rejected(bench.put_namespace("shop", json!({"reach": ["a"]})), "agent ids");
    let users = vec!["app"; 65];
    assert_rejected(
        bench.put_namespace("shop", json!({"users": users})),
        "`users` is too large",
    );
    for created in [true, false] {
        assert_eq!(
            bench.put_namespace("shop", json!({})),
            Ok(Outcome::Put { created })
        );
    }
    let stale = NamespaceCommand::Delete {
        name: "shop".parse().unwrap(),
        condition: Precondition::Version(vec![1]),
    };
    assert_rejected(bench.apply(Command::Namespace(stale)), "precondition failed");
    bench.unchecked = true;
    for n in 1..MAX_NAMESPACES {
        bench.put_namespace(&format!("n{n}"), json!({})).unwrap();
    }
    assert_rejected(bench.put_namespace("more", json!({})), "limit of 1000 namespaces");
    bench.put_namespace("shop", json!({"max_priority": 1})).unwrap();
}

#[test]
fn a_namespace_outlives_its_tokens_and_rules_and_its_objects_outlive_it() {
    let mut bench = StateFixture::with_teams();
    for role in [Role::Admin, Role::Agent, Role::Caller] {
        assert_rejected(
            bench.apply(creating_token(3, role, "shop")),
            "`operator` or `viewer`",
        );
    }
    bench.run_named(1, "shop-web");
    assert_rejected(bench.delete_namespace("shop"), "token `t2`");
    // Token 4 has expired.
    let revoke = Command::Cluster(ClusterCommand::RevokeToken(TokenId(2)));
    bench.apply_each([revoke, creating_token(4, Role::Viewer, "shop")]);
    bench.delete_namespace("shop").unwrap();
    assert_eq!(bench.agent(1).state, AgentState::Running);
    assert_rejected(bench.delete_namespace("shop"), "no namespace `shop`");
    assert_rejected(
        bench.apply_in("shop", desiring(1, Desired::Stopped)),
        "no namespace `shop`",
    );

    let mut spec = SsoRuleSpec::new("https://sso.example", "quorate", Role::Viewer);
    spec.namespaces = scope("bank").namespaces().to_vec();
    let (name, spec, condition) = (name("staff"), Arc::new(spec), Precondition::Any);
    bench.apply_each([Command::Sso(SsoCommand::PutRule {
        name,
        spec,
        condition,
    })]);
    assert_rejected(bench.delete_namespace("bank"), "rule `staff`");
}

#[test]
fn a_foreign_object_is_rejected_exactly_as_one_that_does_not_exist() {
    let (mut empty, mut full) = (StateFixture::with_teams(), StateFixture::with_teams());
    full.run_named(2, "bank-web");
    full.apply_each([
        putting_secret("bank-key"),
        putting_config("bank-conf"),
        putting_inbox("bank-ops", &[]),
    ]);
    let (dead, by_id) = (full.dead_letter_for("bank-old"), AgentId(2).to_string());
    let begin = full.moving(replica(2), 2);
    let Ok(Outcome::MigrationBegun(migration)) = full.apply(begin.clone()) else {
        panic!("no migration began")
    };
    let purge = |address: &str| Command::Hub(HubCommand::PurgeMailbox(address.parse().unwrap()));
    let mut commands = vec![
        deploying(3, "bank-web", json!({})),
        updating(2, "bank-web", json!({})),
        changing(2, AgentEdit::Scale(2)),
        changing(2, AgentEdit::Rollback(None)),
        changing(2, AgentEdit::RollbackWithData(None)),
        changing(2, AgentEdit::Restart),
        changing(2, AgentEdit::Resume),
        desiring(2, Desired::Removed),
        putting_secret("bank-key"),
        putting_config("bank-conf"),
        putting_inbox("bank-ops", &[]),
        deleting_inbox("bank-ops"),
        putting_state("bank-web", "1"),
        putting_state(&by_id, "1"),
        purge("bank-web"),
        purge(&by_id),
        purge("inbox:bank-ops"),
        begin,
        Command::Migration(MigrationCommand::Cancel(migration)),
        Command::Checkpoint(CheckpointCommand::Remove {
            replica: replica(2),
            version: 1,
        }),
        Command::Checkpoint(CheckpointCommand::Put {
            replica: replica(2),
            writer: None,
            stored: stored(1),
            condition: Precondition::Any,
        }),
    ];
    for condition in [Precondition::Any, Precondition::Exists, Precondition::Absent] {
        let (config, secret) = (name("bank-conf"), name("bank-key"));
        commands.push(Command::Config(ConfigCommand::Delete {
            name: config,
            condition: condition.clone(),
        }));
        commands.push(Command::Secret(SecretCommand::Delete {
            name: secret,
            condition,
        }));
    }
    for command in commands {
        let result = full.apply_in("shop", command.clone());
        assert!(result.is_err(), "{command:?}");
        assert_eq!(result, empty.apply_in("shop", command.clone()), "{command:?}");
        assert_eq!(result, full.state.clone().simulate_in(&scope("shop"), &command));
        if !matches!(result, Err(Rejection::Forbidden(_))) {
            assert_eq!(result, empty.apply(command));
        }
    }
    for command in [HubCommand::Resend(vec![dead]), HubCommand::Purge(vec![dead])] {
        assert_eq!(
            full.apply_in("shop", Command::Hub(command)),
            Ok(Outcome::DeadLetters(0))
        );
    }
    let purged = full.apply_in("bank", Command::Hub(HubCommand::Purge(vec![dead])));
    assert_eq!(purged, Ok(Outcome::DeadLetters(1)));
    for to in ["bank-web", "bank-web/1", "inbox:bank-ops"] {
        assert_eq!(full.send_with(2, to), empty.send_with(1, to));
        assert_eq!(full.send_with(1, to), Ok(1));
    }
}

#[test]
fn a_scoped_token_changes_its_own_objects_and_nothing_cluster_wide() {
    let mut bench = StateFixture::with_teams();
    bench.run_named(1, "shop-web");
    let own = [
        bench.moving(replica(1), 2),
        putting_secret("shop.key"),
        putting_config("shop"),
        putting_inbox("shop-ops", &["shop.>"]),
        putting_state("shop-web", "1"),
        deploying(2, "shop-job", json!({"secrets": [{"name": "shop.key"}]})),
        updating(2, "shop-job", json!({"command": "y"})),
        changing(2, AgentEdit::Rollback(Some(1))),
        changing(2, AgentEdit::Scale(2)),
        desiring(2, Desired::Removed),
    ];
    for command in own {
        assert_eq!(bench.apply_in("shop", command.clone()).err(), None, "{command:?}");
    }
    for to in ["shop-web", "inbox:shop-ops", "topic:shop.sold"] {
        assert_eq!(bench.send_with(2, to), Ok(1));
    }
    for to in ["topic:bank.sold", "container:c1", "all"] {
        assert_eq!(bench.send_with(2, to).unwrap_err().kind, HubErrorKind::Forbidden);
    }
    assert_rejected(
        bench.apply_in("shop", putting_secret("shopper")),
        "outside the token's namespaces",
    );
    assert_rejected(
        bench.apply_in("shop", putting_inbox("shop-ops", &[">"])),
        "outside namespace `shop`",
    );
    let (name, condition) = ("shop".parse().unwrap(), Precondition::Any);
    for command in [
        creating_token(3, Role::Operator, "shop"),
        Command::Namespace(NamespaceCommand::Delete { name, condition }),
        Command::Migration(MigrationCommand::Rebalance { max_moves: 1 }),
        Command::Agent(AgentCommand::Advance(Vec::new())),
        Command::Hub(HubCommand::Tick),
        Command::Bundle(BundleCommand::Evict),
    ] {
        assert_rejected(bench.apply_in("shop", command), "the whole cluster");
    }
}

#[test]
fn a_secret_in_use_does_not_name_its_foreign_reader() {
    let mut bench = StateFixture::with_teams();
    let reader = deploying(1, "bank-web", json!({"secrets": [{"name": "shop-key"}]}));
    bench.apply_each([putting_secret("shop-key"), reader]);
    let (name, condition) = (name("shop-key"), Precondition::Any);
    let result = bench.apply_in("shop", Command::Secret(SecretCommand::Delete { name, condition }));
    let text = result.unwrap_err().to_string();
    assert!(text.contains("uses secret") && !text.contains("bank"), "{text}");
}

#[test]
fn a_scoped_token_cannot_get_around_an_emergency_stop() {
    let mut bench = StateFixture::with_teams();
    let (id, labels) = (EmergencyStopId(1), json!({"labels": {"tier": "web"}}));
    let stop = EmergencyCommand::Stop {
        id,
        selector: "tier=web".parse().unwrap(),
        reason: "why".into(),
        by: name("admin"),
    };
    bench.apply_each([
        deploying(1, "shop-web", labels.clone()),
        Command::Agent(AgentCommand::Emergency(stop)),
    ]);
    for command in [
        changing(1, AgentEdit::Resume),
        changing(1, AgentEdit::Restart),
        desiring(1, Desired::Running),
        desiring(1, Desired::Removed),
        deploying(2, "shop-copy", labels),
    ] {
        assert_rejected(bench.apply_in("shop", command), "cannot override");
    }
    let resume = Command::Agent(AgentCommand::Emergency(EmergencyCommand::Resume {
        id,
        by: name("ci"),
    }));
    assert_rejected(bench.apply_in("shop", resume), "the whole cluster");
    bench
        .apply_in("shop", updating(1, "shop-web", json!({"command": "fixed"})))
        .unwrap();
    assert_eq!(bench.agent(1).desired, Desired::Paused);
}

#[test]
fn a_subscriber_in_a_namespace_gets_only_its_own_events_unless_it_reaches_the_cluster() {
    let mut bench = StateFixture::with_teams();
    let waiting = |bench: &StateFixture| {
        let inbox = bench.state.mailbox(&MailboxId::Inbox(name("shop-ops")));
        inbox.unwrap().usage().messages
    };
    bench.apply_each([
        putting_inbox("shop-ops", &["cluster.>"]),
        deploying(1, "bank-web", json!({})),
    ]);
    assert_eq!(waiting(&bench), 0);
    bench.apply(deploying(2, "shop-web", json!({}))).unwrap();
    assert_eq!(waiting(&bench), 1);
    bench
        .put_namespace("shop", json!({"reach": ["cluster"]}))
        .unwrap();
    bench.apply(deploying(3, "bank-db", json!({}))).unwrap();
    assert_eq!(waiting(&bench), 2);
}

#[test]
fn a_scope_gets_a_bundle_only_by_sending_all_of_its_bytes() {
    let mut bench = StateFixture::with_teams();
    let shows = |bench: &StateFixture, names: &str| bench.state.shows_bundle(&scope(names), bundle_id(1));
    let deploy = || deploying(1, "shop-web", json!({"bundles": {"code": bundle_id(1)}}));
    let unknown = bench.apply_in("shop", deploy());
    bench.append_in("bank", 1, 3, 0).unwrap();
    // It cannot finish another scope's upload, but can follow it.
    assert_rejected(bench.append_in("shop", 1, 3, 1), "precondition");
    bench.claim_in("shop", 1, 0, 1).unwrap();
    bench.append_in("bank", 1, 3, 1).unwrap();
    bench.append_in("bank", 1, 3, 2).unwrap();
    assert_eq!(
        ["shop", "bank", "bank shop", ""].map(|names| shows(&bench, names)),
        [false, true, true, true]
    );
    assert_eq!(bench.state.upload_offset_in(&scope("shop"), bundle_id(1), 3), 1);
    assert!(unknown.is_err() && bench.apply_in("shop", deploy()) == unknown);
    // It cannot skip bytes.
    assert_rejected(bench.claim_in("shop", 1, 2, 1), "precondition");
    bench.claim_in("shop", 1, 1, 2).unwrap();
    bench.apply_in("shop", deploy()).unwrap();

    bench.delete_namespace("bank").unwrap();
    bench.put_namespace("bank", json!({})).unwrap();
    assert!(!shows(&bench, "bank"));
    bench
        .apply(deploying(
            2,
            "bank-web",
            json!({"bundles": {"code": bundle_id(1)}}),
        ))
        .unwrap();
    assert!(shows(&bench, "bank"));
}

#[test]
fn scoped_lists_have_exactly_the_namespaces_objects_in_order() {
    let mut bench = StateFixture::with_teams();
    let all = [
        "bank", "sho", "shop", "shop-b", "shop.a", "shop0", "shop_x", "shopper",
    ];
    for (id, one) in (1..).zip(all) {
        bench.apply_each([
            deploying(id, one, json!({})),
            putting_config(one),
            putting_secret(one),
        ]);
        bench.apply(putting_inbox(one, &[one])).unwrap();
    }
    let dead = ["shop-x", "other", "bank-x", "shop-y"].map(|inbox| bench.dead_letter_for(inbox));
    bench.run_named(9, "bank-web");
    let begin = bench.moving(replica(9), 2);
    bench.apply(begin).unwrap();
    let (state, shop, both) = (&bench.state, scope("shop"), scope("bank shop"));

    let agents = |scope: &Scope, after: Option<&str>| -> Vec<String> {
        let found = state.agents_in(scope, after.map(name).as_ref());
        found.map(|agent| agent.spec.name.to_string()).collect()
    };
    assert_eq!(agents(&shop, None), ["shop", "shop-b", "shop.a"]);
    assert_eq!(
        agents(&both, Some("bank")),
        ["bank-web", "shop", "shop-b", "shop.a"]
    );
    assert_eq!(agents(&both, Some("shop-b")), ["shop.a"]);
    assert_eq!(agents(&scope(""), Some("shop0")), ["shop_x", "shopper"]);
    assert_eq!(state.configs_in(&shop, None).count(), 3);
    assert_eq!(state.secrets_in(&shop, Some(&name("shop"))).count(), 2);
    assert_eq!(
        state
            .mailboxes_in(&shop, MailboxId::Inbox(name("shop-b")))
            .count(),
        2
    );
    let topics: Vec<_> = state
        .subscriptions_in(&shop, None)
        .map(|(topic, _)| topic)
        .collect();
    assert_eq!(topics, ["shop", "shop-b", "shop.a"]);
    let letters =
        |after: Option<u64>| Vec::from_iter(state.dead_letters_in(&both, after).map(|one| one.number));
    assert_eq!(letters(None), [dead[0], dead[2], dead[3]]);
    assert_eq!(letters(Some(dead[2])), [dead[3]]);
    let moves = |scope: &Scope, before: Option<MigrationId>| state.migrations_in(scope, before).count();
    let last = state.migrations(None).next().map(|one| one.id);
    assert_eq!(
        [moves(&shop, None), moves(&both, None), moves(&both, last)],
        [0, 1, 0]
    );
    assert_eq!(state.replicas_by_state_in(&shop)[0], (AgentState::Pending, 3));

    let captures = state.captures(&"shop".parse().unwrap(), 2);
    for kind in [
        captures.agents,
        captures.secrets,
        captures.configs,
        captures.inboxes,
        captures.topics,
    ] {
        assert_eq!((kind.count, kind.first.join(" ").as_str()), (3, "shop shop-b"));
    }
    assert_eq!(state.captures(&"shopper".parse().unwrap(), 2).agents.count, 1);
}

#[test]
fn scoped_events_are_the_namespaces_retained_events_in_order() {
    let mut bench = StateFixture::with_teams();
    let names = |bench: &StateFixture, namespaces: &str, after| {
        let events = bench.state.events_in(&scope(namespaces), after)?;
        let names = events.iter().map(|event| event.name.as_ref().unwrap().as_str());
        Ok::<_, EventId>(names.collect::<Vec<_>>().join(" "))
    };
    for (id, agent) in (1..).zip(["shop-a", "bank-a", "late-a", "shop-b"]) {
        bench.apply(deploying(id, agent, json!({}))).unwrap();
    }
    bench.put_namespace("late", json!({})).unwrap();
    let first = Some(bench.state.events_in(&scope("shop"), None).unwrap()[0].id);
    assert_eq!(names(&bench, "shop", None).unwrap(), "shop-a shop-b");
    assert_eq!(names(&bench, "shop late", None).unwrap(), "shop-a late-a shop-b");
    assert_eq!(names(&bench, "shop bank", first).unwrap(), "bank-a shop-b");

    bench.pass(8 * 24 * 3600);
    bench.apply(deploying(5, "shop-c", json!({}))).unwrap();
    assert_eq!(names(&bench, "shop bank", None).unwrap(), "shop-c");
    assert!(names(&bench, "shop", first).is_err());
}
