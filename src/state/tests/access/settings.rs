//! Uses every setting of a namespace, withdraws it, and checks that its effect has ended.
//!
//! A new setting fails `every_setting_has_a_case` until it has an entry in `cases`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use utoipa::PartialSchema;

use super::fixture::{assert_rejected, deploying, putting_inbox, updating};
use crate::{
    command::{AgentEdit, ClusterCommand, HubOp},
    model::{NamespaceQuota, NamespaceSpec, hub::MailboxId},
    tests::{hub::fixture::patterns, migration_fixture::changing, *},
};

/// One use of a setting by `shop`.
struct Case {
    setting: &'static str,
    /// The setting's value while the use is allowed, and afterwards.
    values: [Value; 2],
    /// The fields of agent 1, `shop-web`, which the team deploys.
    fields: Value,
    /// Further steps, which run while the use is allowed.
    prepare: fn(&mut StateFixture),
    has_effect: fn(&mut StateFixture) -> bool,
}

fn run(bench: &mut StateFixture) {
    assert!(bench.place(1, 1));
    bench.runners_report();
}

fn subscribes(bench: &mut StateFixture) -> bool {
    let (add, remove) = (patterns(&["bank.>"]), Vec::new());
    bench
        .op(&bench.process(1, 1), HubOp::Subscribe { add, remove })
        .is_ok()
}

fn gets_messages(bench: &mut StateFixture) -> bool {
    bench.send_with(1, "topic:bank.paid").unwrap() == 1
}

fn may_send(bench: &StateFixture, to: &str) -> bool {
    let caller = bench.state.resolve_caller(&bench.process(1, 1)).unwrap();
    let refusal = caller.may_send(&to.parse().unwrap()).err();
    refusal
        .inspect(|why| assert!(why.to_string().contains("--reach bank"), "{why}"))
        .is_none()
}

fn gets_events(bench: &mut StateFixture) -> bool {
    let accepted = |bench: &StateFixture| {
        let mailbox = bench.state.mailbox(&MailboxId::Agent(AgentId(1)));
        mailbox.map_or(0, |one| one.counts.accepted)
    };
    let before = accepted(bench);
    bench.apply(deploying(2, "bank-web", json!({}))).unwrap();
    assert!(bench.place(2, 2));
    bench.runners_report();
    accepted(bench) > before
}

fn host_owner(bench: &StateFixture) -> Option<u64> {
    bench.state.agent_of_host("www.example").map(|agent| agent.id.0)
}

fn deploys_another(bench: &mut StateFixture) -> bool {
    bench
        .apply_in("shop", deploying(2, "shop-db", reserving()))
        .is_ok()
}

fn reserving() -> Value {
    json!({"resources": {"cpu_millis": 1, "memory_bytes": 1}})
}

fn reach_cases() -> Vec<Case> {
    let case = |fields, prepare, has_effect| Case {
        setting: "reach",
        values: [json!(["bank", "cluster"]), json!([])],
        fields,
        prepare,
        has_effect,
    };
    let (subscriber, reader) = (
        json!({"subscribe": ["bank.>"]}),
        json!({"allow": {"read": ["bank.>"]}}),
    );
    vec![
        case(subscriber.clone(), run, gets_messages),
        case(subscriber, run, |bench| may_send(bench, "topic:bank.paid")),
        case(json!({"subscribe": ["cluster.>"]}), run, gets_events),
        case(json!({"allow": {"send": ["bank-*"]}}), run, |bench| {
            may_send(bench, "bank-web")
        }),
        case(json!({"allow": {"send": ["inbox:bank"]}}), run, |bench| {
            may_send(bench, "inbox:bank")
        }),
        case(json!({"allow": {"call": ["bank-*"]}}), run, |bench| {
            let caller = bench.state.resolve_caller(&bench.process(1, 1)).unwrap();
            caller.spec.unwrap().may_call(&"bank-web".parse().unwrap())
        }),
        case(reader.clone(), run, subscribes),
        case(
            reader,
            |bench| {
                run(bench);
                assert!(subscribes(bench));
            },
            gets_messages,
        ),
        case(
            json!({"depends_on": [{"agent": "bank-web"}]}),
            |_| {},
            |bench| !bench.place(1, 1),
        ),
        case(
            json!({}),
            |bench| {
                drop(
                    bench
                        .apply_in("shop", putting_inbox("shop-in", &["bank.>"]))
                        .unwrap(),
                )
            },
            gets_messages,
        ),
    ]
}

fn quota_cases() -> Vec<Case> {
    let case = |setting, has_effect| Case {
        setting,
        values: [json!(1 << 20), json!(1)],
        fields: reserving(),
        prepare: run,
        has_effect,
    };
    vec![
        case("quota.agents", deploys_another),
        case("quota.replicas", deploys_another),
        case("quota.cpu_millis", deploys_another),
        case("quota.memory_bytes", deploys_another),
        case("quota.blob_bytes", |bench| {
            bench.append_in("shop", 1, 2, 0).is_ok()
        }),
        case("quota.mailbox_bytes", |bench| {
            bench.send_with(2, "shop-web").is_ok()
        }),
    ]
}

fn cases() -> Vec<Case> {
    let of_user = |prepare, has_effect| Case {
        setting: "users",
        values: [json!(["app"]), json!([])],
        fields: json!({"user": "app"}),
        prepare,
        has_effect,
    };
    let mut all = vec![
        Case {
            setting: "hosts",
            values: [json!(["*.example"]), json!(["other.example"])],
            fields: json!({"expose": {"hosts": ["www.example"]}}),
            prepare: |_| {},
            has_effect: |bench| host_owner(bench).is_some(),
        },
        of_user(run, |bench| {
            bench.runners_report();
            bench.agent(1).state == AgentState::Running
        }),
        of_user(|_| {}, |bench| bench.place(1, 1)),
        Case {
            setting: "max_priority",
            values: [json!(7), json!(2)],
            fields: json!({"priority": 7}),
            prepare: |bench| {
                let victim = deploying(2, "bank-web", json!({"priority": 3, "preemptible": true}));
                bench.apply(victim).unwrap();
                assert!(bench.place(2, 1));
                bench.runners_report();
                bench.pass(6);
            },
            has_effect: |bench| {
                let (state, victim) = (&bench.state, bench.state.active(replica(2)).unwrap());
                state.yields(victim, &state.agent(AgentId(1)).unwrap().spec)
            },
        },
        // The planner moves a replica that is placed already: see `a_replica_leaves_a_container_that_a_new_selector_excludes`.
        Case {
            setting: "containers",
            values: [json!("!team"), json!("team=shop")],
            fields: json!({}),
            prepare: |_| {},
            has_effect: |bench| bench.place(1, 1),
        },
    ];
    all.extend(reach_cases());
    all.extend(quota_cases());
    all
}

fn with_hosts(version: u16) -> StateFixture {
    let mut bench = StateFixture::with_teams().at_version(version);
    let policy = serde_json::from_value(json!({"public": [], "hosts": ["*"]})).unwrap();
    let condition = Precondition::Any;
    bench.apply_each([Command::Cluster(ClusterCommand::SetGatewayPolicy {
        policy,
        condition,
    })]);
    bench
}

/// A cluster in which `shop` has deployed agent 1 under these settings.
fn in_use(version: u16, settings: Value, fields: Value) -> StateFixture {
    let mut bench = with_hosts(version);
    bench.put_namespace("shop", settings).unwrap();
    bench.apply_in("shop", deploying(1, "shop-web", fields)).unwrap();
    bench
}

fn listed(bench: &StateFixture) -> Vec<String> {
    let all = bench.state.excesses(bench.state.namespace("shop").unwrap());
    let lines = all
        .iter()
        .map(|one| format!("{} {} {} {}", one.object, one.setting, one.value, one.in_effect));
    lines.collect()
}

#[test]
fn every_setting_has_a_case() {
    let fields = |schema: Value, path: &str| -> Vec<String> {
        let names = schema["properties"].as_object().unwrap().keys();
        names.map(|name| format!("{path}{name}")).collect()
    };
    let mut settings = BTreeSet::from_iter(fields(json!(NamespaceSpec::schema()), ""));
    settings.remove("quota");
    settings.extend(fields(json!(NamespaceQuota::schema()), "quota."));
    let decided: BTreeSet<_> = cases().iter().map(|case| case.setting.to_owned()).collect();
    assert_eq!(decided, settings);
}

#[test]
fn the_effect_of_every_setting_ends_when_it_is_withdrawn() {
    for case in cases() {
        let [allowed, withdrawn] = case
            .values
            .clone()
            .map(|value| match case.setting.split_once('.') {
                Some((group, name)) => json!({ group: { name: value } }),
                None => json!({ case.setting: value }),
            });
        for withdraws in [false, true] {
            println!("{}, withdrawn: {withdraws}, {}", case.setting, case.fields);
            let mut bench = in_use(4, allowed.clone(), case.fields.clone());
            (case.prepare)(&mut bench);
            let settings = if withdraws { &withdrawn } else { &allowed };
            // The second time, the old settings no longer have the grant.
            for _ in 0..2 {
                bench.put_namespace("shop", settings.clone()).unwrap();
            }
            bench.state = State::read_from(&*property::invariants::bytes(&bench.state)).unwrap();
            assert_eq!((case.has_effect)(&mut bench), !withdraws);
        }
    }
}

#[test]
fn a_withdrawn_grant_returns_only_when_an_admin_gives_it_again() {
    let (allowed, fields) = (json!({"reach": ["bank"]}), json!({"subscribe": ["bank.>"]}));
    let mut bench = in_use(4, allowed.clone(), fields.clone());
    bench.put_namespace("shop", json!({})).unwrap();
    assert_eq!(listed(&bench), ["shop-web reach bank false"]);
    let changed = updating(1, "shop-web", json!({"subscribe": ["bank.>"], "command": "new"}));
    assert_rejected(bench.apply_in("shop", changed.clone()), "--reach bank");
    bench.apply_in("shop", changing(1, AgentEdit::Scale(2))).unwrap();
    // An admin's unrelated change keeps the value, and so does a return to an earlier generation.
    bench.apply(changed).unwrap();
    assert!(!gets_messages(&mut bench));
    bench
        .apply_in("shop", updating(1, "shop-web", json!({})))
        .unwrap();
    bench.put_namespace("shop", json!({"max_priority": 1})).unwrap();
    assert!(listed(&bench).is_empty());
    bench.apply(changing(1, AgentEdit::Rollback(Some(1)))).unwrap();
    assert!(!gets_messages(&mut bench));

    bench.put_namespace("shop", allowed).unwrap();
    assert!(gets_messages(&mut bench) && listed(&bench).is_empty());
    bench.put_namespace("shop", json!({})).unwrap();
    bench.apply_each([
        updating(1, "shop-web", json!({})),
        updating(1, "shop-web", fields),
    ]);
    assert!(gets_messages(&mut bench));
    assert_eq!(listed(&bench), ["shop-web reach bank true"]);
}

#[test]
fn a_value_that_the_namespace_never_had_stays_and_is_listed() {
    let mut bench = with_hosts(4);
    bench.put_namespace("shop", json!({"reach": ["blog"]})).unwrap();
    bench.apply_each([
        deploying(1, "shop-web", json!({"subscribe": ["bank.>"], "priority": 3})),
        putting_inbox("shop-in", &["news.>", "cluster.>"]),
    ]);
    bench.put_namespace("shop", json!({})).unwrap();
    assert!(gets_messages(&mut bench));
    let expected = [
        "shop-web reach bank true",
        "shop-web max_priority 3 true",
        "inbox:shop-in reach news true",
    ];
    assert_eq!(listed(&bench), expected);
}

#[test]
fn before_version_4_a_withdrawn_grant_is_only_listed() {
    let mut bench = in_use(3, json!({"reach": ["bank"]}), json!({"subscribe": ["bank.>"]}));
    bench.put_namespace("shop", json!({})).unwrap();
    assert!(gets_messages(&mut bench));
    assert_eq!(listed(&bench), ["shop-web reach bank true"]);
}

#[test]
fn a_withdrawn_host_stays_with_the_agent_that_has_taken_it() {
    let (allowed, fields) = (
        json!({"hosts": ["*.example"]}),
        json!({"expose": {"hosts": ["www.example"]}}),
    );
    let mut bench = in_use(4, allowed.clone(), fields.clone());
    bench.put_namespace("shop", json!({})).unwrap();
    bench.apply(deploying(2, "bank-web", fields.clone())).unwrap();
    bench.put_namespace("shop", allowed).unwrap();
    bench.apply_in("shop", changing(1, AgentEdit::Scale(2))).unwrap();
    assert_eq!(host_owner(&bench), Some(2));
    bench.apply(updating(2, "bank-web", json!({}))).unwrap();
    bench.apply_in("shop", updating(1, "shop-web", fields)).unwrap();
    assert_eq!(host_owner(&bench), Some(1));
}

#[test]
fn an_agent_without_its_user_runs_again_with_another_one_or_a_new_grant() {
    let allowed = json!({"users": ["app"]});
    for is_updated in [false, true] {
        let mut bench = in_use(4, allowed.clone(), json!({"user": "app"}));
        run(&mut bench);
        bench.put_namespace("shop", json!({})).unwrap();
        bench.runners_report();
        bench.apply_in("shop", changing(1, AgentEdit::Restart)).unwrap();
        assert!(!bench.place(1, 1));
        match is_updated {
            true => bench.apply_in("shop", updating(1, "shop-web", json!({}))),
            false => bench.put_namespace("shop", allowed.clone()),
        }
        .unwrap();
        assert!(bench.place(1, 1));
    }
}

#[test]
fn a_replica_outside_a_new_selector_is_listed() {
    let mut bench = in_use(4, json!({}), json!({}));
    run(&mut bench);
    bench
        .put_namespace("shop", json!({"containers": "team=shop"}))
        .unwrap();
    let container = &bench.container(1).name;
    assert_eq!(listed(&bench), [format!("shop-web containers {container} true")]);
}
