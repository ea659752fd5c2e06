//! Placement with namespaces: their selectors, and the containers of pools, which they do not share.

use std::sync::Arc;

use serde_json::json;

use super::pool_tests::{POOL, create, grow, join, policy, pool, step, with_engine, with_full_pool};
use crate::{
    State,
    command::{AgentCommand, Command, PoolCommand, Preemption},
    fixture::{StateFixture, replica},
    model::{
        AgentId, AgentKind, AgentSpec, AgentState, ContainerId, Desired, FirewallState, HostInfo, Scope,
    },
    plan::{Planner, Wait, Waits, demands, repairs, replacement},
};

fn deploy(bench: &mut StateFixture, id: u64, name: &str) {
    bench
        .deploy(id, |spec| spec.name = name.parse().unwrap())
        .unwrap();
}

/// Applies plans until one is empty.
fn place_all(bench: &mut StateFixture, planner: &mut Planner) {
    while let Some(command) = planner.plan(&Arc::new(bench.state.clone()), 100).command() {
        let before = bench.state.pending().count();
        bench.apply(command).unwrap();
        assert!(bench.state.pending().count() < before, "apply rejected the plan");
    }
}

fn homes<const N: usize>(bench: &StateFixture, agents: [u64; N]) -> [Option<u64>; N] {
    agents.map(|id| bench.agent(id).container.map(|container| container.0))
}

fn why_it_waits(state: &State, id: u64) -> String {
    match Waits::new(state).of(state.agent(AgentId(id)).unwrap()) {
        Wait::Refused { why, .. } => why.to_string(),
        other => panic!("{other:?}"),
    }
}

fn with_namespaces(mut bench: StateFixture) -> StateFixture {
    for name in ["shop", "bank"] {
        bench.put_namespace(name, json!({})).unwrap();
    }
    bench
}

/// A pool with two unused containers and this maximum, in a cluster that had namespaces before it.
fn with_fresh_pool(min: u32, max: u32) -> StateFixture {
    let mut bench = with_namespaces(with_engine(3));
    let spec = json!({"name": "p", "engines": ["e1"], "image": "image", "min": min, "max": max});
    let spec = serde_json::from_value(spec).unwrap();
    bench
        .apply(Command::Pool(PoolCommand::Create { id: POOL, spec }))
        .unwrap();
    bench.apply(grow(2)).unwrap();
    (1..=2).for_each(|number| join(&mut bench, number));
    bench
}

#[test]
fn the_selector_of_a_namespace_limits_plans_bindings_and_migrations() {
    let (mut bench, planner) = (StateFixture::new(), &mut Planner::default());
    bench.ready_with(1, "", 1_000);
    bench
        .put_namespace("shop", json!({"containers": "team=shop"}))
        .unwrap();
    deploy(&mut bench, 1, "shop-web");
    deploy(&mut bench, 2, "other");
    place_all(&mut bench, planner);
    assert_eq!(homes(&bench, [1, 2]), [None, Some(1)]);
    assert!(why_it_waits(&bench.state, 1).contains("does not match the namespace's `team=shop`"));
    assert!(!bench.place(1, 1));

    bench.ready_with(2, "team=shop", 1_000);
    place_all(&mut bench, planner);
    assert_eq!(homes(&bench, [1]), [Some(2)]);
    bench.runners_report();
    bench.pass(6);
    let migration = bench.moving(replica(1), 1);
    let rejection = bench.apply(migration).unwrap_err().to_string();
    assert!(
        rejection.contains("the agent's namespace requires"),
        "{rejection}"
    );
}

#[test]
fn a_waiting_agent_is_planned_again_when_its_namespace_changes() {
    let (mut bench, planner) = (StateFixture::new(), &mut Planner::default());
    bench.ready_with(1, "", 1_000);
    bench
        .put_namespace("shop", json!({"containers": "team=shop"}))
        .unwrap();
    deploy(&mut bench, 1, "shop-web");
    place_all(&mut bench, planner);
    bench.delete_namespace("shop").unwrap();
    place_all(&mut bench, planner);
    assert_eq!(homes(&bench, [1]), [Some(1)]);
}

#[test]
fn a_container_that_cannot_close_ports_holds_one_namespace() {
    for (firewall, shared) in [
        (FirewallState::Unavailable, None),
        (FirewallState::Active, Some(1)),
    ] {
        let (mut bench, planner) = (
            with_namespaces(StateFixture::with_containers(1).at_version(5)),
            &mut Planner::default(),
        );
        let host = HostInfo {
            number: 1,
            firewall: Some(firewall),
            ..HostInfo::default()
        };
        bench.assess(1, 1, host).unwrap();
        for (id, name) in [(1, "shop-web"), (2, "shop-db"), (3, "bank-web")] {
            let closed =
                |spec: &mut AgentSpec| (spec.name, spec.publish) = (name.parse().unwrap(), Some(Vec::new()));
            bench.deploy(id, closed).unwrap();
            place_all(&mut bench, planner);
        }
        assert_eq!(homes(&bench, [1, 2, 3]), [Some(1), Some(1), shared]);
        assert!(shared.is_some() || why_it_waits(&bench.state, 3).contains("cannot close ports"));
    }
}

#[test]
fn a_container_of_a_pool_has_one_tenant_and_the_pool_grows_for_the_next() {
    let (mut bench, planner) = (with_fresh_pool(0, 3), &mut Planner::default());
    for (id, name) in [(1, "shop-web"), (2, "shop-db"), (3, "other"), (4, "bank-web")] {
        deploy(&mut bench, id, name);
        place_all(&mut bench, planner);
    }
    assert_eq!(homes(&bench, [1, 2, 3, 4]), [Some(1), Some(1), Some(2), None]);
    assert!(!bench.place(4, 1) && !bench.place(4, 2));
    assert!(why_it_waits(&bench.state, 4).contains("2 are reserved for another namespace"));
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);

    let shop = Scope::from("shop".parse::<crate::model::NamespaceName>().unwrap());
    let shown = [1, 2].map(|id| bench.state.shows_container(&shop, bench.container(id)));
    assert_eq!(shown, [true, false]);
}

#[test]
fn a_pool_does_not_grow_for_a_namespace_that_excludes_its_containers() {
    let mut bench = with_fresh_pool(0, 3);
    bench
        .put_namespace("shop", json!({"containers": "team=shop"}))
        .unwrap();
    deploy(&mut bench, 1, "shop-web");
    assert!(demands(&Arc::new(bench.state.clone())).is_empty());
}

/// `shop` has this selector and an agent with an image, whose pool has no container yet.
fn with_image(version: u16, selector: &str) -> StateFixture {
    let mut bench = with_engine(version);
    bench
        .put_namespace("shop", json!({"containers": selector}))
        .unwrap();
    bench.apply(policy("*", 3)).unwrap();
    let deployed = bench.deploy(1, |spec| {
        (spec.name, spec.image) = ("shop-web".parse().unwrap(), Some("app".into()));
    });
    deployed.unwrap();
    bench.apply(create(POOL, "app")).unwrap();
    bench
}

#[test]
fn the_container_of_an_image_needs_no_label_of_the_namespace() {
    let mut bench = with_image(4, "quorate.team=shop");
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);
    bench.apply(grow(1)).unwrap();
    join(&mut bench, 1);
    place_all(&mut bench, &mut Planner::default());
    assert_eq!(homes(&bench, [1]), [Some(1)]);
}

#[test]
fn a_selector_that_keeps_an_image_from_running_is_named() {
    for (version, selector) in [
        (3, "quorate.team=shop"),
        (4, "quorate.team=shop,quorate.machine=own"),
    ] {
        let bench = with_image(version, selector);
        assert!(demands(&Arc::new(bench.state.clone())).is_empty());
        let why = why_it_waits(&bench.state, 1);
        assert!(why.contains(selector), "{why}");
    }
}

#[test]
fn a_full_pool_gives_up_an_idle_container_of_another_tenant_even_within_its_minimum() {
    let (mut bench, planner) = (with_fresh_pool(2, 2), &mut Planner::default());
    for (id, name) in [(1, "shop-web"), (2, "other"), (3, "bank-web")] {
        deploy(&mut bench, id, name);
        place_all(&mut bench, planner);
    }
    assert_eq!(replacement(&bench.state, &pool(&bench)), None);
    bench.desire(1, Desired::Removed).unwrap();
    bench.runners_report();
    assert!(bench.state.is_idle(ContainerId(1)) && !bench.place(3, 1));
    let retire = replacement(&bench.state, &pool(&bench)).unwrap();
    bench.apply(step(retire)).unwrap();
    assert_eq!(Vec::from_iter(pool(&bench).staying()), [2]);
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);
}

#[test]
fn a_new_namespace_gets_only_the_containers_that_hold_nothing_but_its_agents() {
    let mut bench = with_full_pool(3);
    for (id, name, container) in [(1, "shop-a", 1), (2, "shop-b", 2), (3, "other", 2)] {
        deploy(&mut bench, id, name);
        assert!(bench.place(id, container));
    }
    bench.put_namespace("shop", json!({})).unwrap();
    for (id, name) in [(4, "shop-c"), (5, "later"), (6, "last")] {
        deploy(&mut bench, id, name);
    }
    assert!(!bench.place(4, 2) && bench.place(4, 1));
    assert!(!bench.place(5, 1) && bench.place(5, 2));
    bench.delete_namespace("shop").unwrap();
    assert!(bench.place(6, 1));
}

#[test]
fn a_preempted_agent_does_not_learn_a_foreign_name() {
    let mut bench = with_namespaces(StateFixture::with_room(1).at_version(3));
    for (id, name, priority) in [(1, "shop-web", 0), (2, "bank-web", 1)] {
        let deployed = bench.deploy(id, |spec| {
            (spec.name, spec.priority, spec.preemptible) = (name.parse().unwrap(), priority, true);
            spec.resources.cpu_millis = 600;
        });
        deployed.unwrap();
    }
    assert!(bench.place(1, 1));
    bench.runners_report();
    bench.pass(6);
    let preemption = Preemption {
        binding: bench.binding(2, 1),
        victims: Vec::from_iter(bench.agent(1).placement),
    };
    bench
        .apply(Command::Agent(AgentCommand::Preempt(preemption)))
        .unwrap();
    assert_eq!(bench.agent(1).reason, "preempted by a higher-priority agent");
}

#[test]
fn a_pool_grows_for_a_replica_that_a_new_selector_excludes() {
    let mut bench = with_namespaces(with_engine(4));
    bench.ready_with(900, "", 1_000);
    deploy(&mut bench, 1, "shop-web");
    assert!(bench.place(1, 900));
    bench.runners_report();
    let spec =
        json!({"name": "p", "engines": ["e1"], "image": "image", "max": 2, "labels": {"team": "shop"}});
    let spec = serde_json::from_value(spec).unwrap();
    bench
        .apply(Command::Pool(PoolCommand::Create { id: POOL, spec }))
        .unwrap();
    assert!(demands(&Arc::new(bench.state.clone())).is_empty());
    bench
        .put_namespace("shop", json!({"containers": "team=shop"}))
        .unwrap();
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);
}

/// `shop-web` runs in container 1, and then its namespace gets a selector that only container 2 meets.
fn narrowed(version: u16, kind: AgentKind, selector: &str) -> StateFixture {
    let mut bench = with_namespaces(StateFixture::with_room(1).at_version(version));
    bench.ready_with(2, "team=shop,platform/arch=arm64", 1_000);
    let name = "shop-web".parse().unwrap();
    bench
        .deploy(1, |spec| (spec.name, spec.kind) = (name, kind))
        .unwrap();
    assert!(bench.place(1, 1));
    bench.runners_report();
    bench
        .put_namespace("shop", json!({"containers": selector}))
        .unwrap();
    bench
}

#[test]
fn a_replica_leaves_a_container_that_a_new_selector_excludes() {
    let mut bench = narrowed(4, AgentKind::Service, "team=shop");
    for command in repairs(&bench.state) {
        bench.apply(Command::Migration(command)).unwrap();
    }
    (0..5).for_each(|_| bench.runners_report());
    assert_eq!(bench.agent(1).state, AgentState::Running);
    assert_eq!(homes(&bench, [1]), [Some(2)]);
}

#[test]
fn a_new_selector_moves_no_job_nothing_without_a_target_and_nothing_before_version_4() {
    for (version, kind, selector) in [
        (4, AgentKind::Job, "team=shop"),
        (4, AgentKind::Service, "team=nobody"),
        (3, AgentKind::Service, "team=shop"),
    ] {
        let moves = repairs(&narrowed(version, kind, selector).state);
        assert!(moves.is_empty(), "{version} {kind:?} {selector}");
    }
}

#[test]
fn a_fact_that_a_runner_has_not_reported_yet_moves_no_replica() {
    let bench = narrowed(4, AgentKind::Service, "platform/arch=arm64");
    assert!(bench.container(1).assessment.is_none());
    assert!(repairs(&bench.state).is_empty());
}
