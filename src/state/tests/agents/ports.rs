//! Tests of published ports, of links, and of the gateway's TCP ports.

use serde_json::{Value, json};

use crate::{
    command::{AgentEdit, ClusterCommand, PoolCommand},
    tests::{
        access::fixture::{assert_rejected, deploying, updating},
        migration_fixture::changing,
        *,
    },
};

fn allowing_tcp(pattern: &str, first_port: u16, last_port: u16) -> Command {
    let tcp = json!({"first_port": first_port, "last_port": last_port, "allow": [{"agents": pattern}]});
    Command::Cluster(ClusterCommand::SetGatewayPolicy {
        policy: serde_json::from_value(json!({"public": [], "tcp": tcp})).unwrap(),
        condition: Precondition::Any,
    })
}

fn granting(grants: &[&str]) -> Command {
    let policy = json!({"engines": [], "max": 9, "allow": [], "grants": grants});
    Command::Pool(PoolCommand::SetImagePolicy {
        policy: serde_json::from_value(policy).unwrap(),
        condition: Precondition::Any,
    })
}

fn tcp() -> Value {
    json!({"ports": [5432], "expose": {"protocol": "tcp"}})
}

#[test]
fn an_agent_keeps_its_tcp_port_until_it_is_outside_the_range() {
    let mut bench = StateFixture::new();
    let port = |bench: &StateFixture, id| bench.state.tcp_port(AgentId(id));
    let error = bench.apply(deploying(1, "db-1", tcp())).unwrap_err();
    assert!(error.to_string().contains("gateway allow-tcp db-1"), "{error}");

    bench.apply_each([
        allowing_tcp("db-*", 7000, 7001),
        deploying(1, "db-1", tcp()),
        deploying(2, "db-2", tcp()),
    ]);
    let assigned = [port(&bench, 1).unwrap(), port(&bench, 2).unwrap()];
    assert!(assigned == [7000, 7001] || assigned == [7001, 7000]);
    let error = bench.apply(deploying(3, "db-3", tcp())).unwrap_err();
    assert!(error.to_string().contains("no free port"), "{error}");

    bench.apply(allowing_tcp("other", 7000, 7999)).unwrap();
    assert_eq!([port(&bench, 1), port(&bench, 2)], assigned.map(Some));

    // The range has room for only one of them, until that one no longer needs it.
    bench.apply(allowing_tcp("db-*", 8000, 8000)).unwrap();
    assert_eq!([port(&bench, 1), port(&bench, 2)], [Some(8000), None]);
    bench.apply(updating(1, "db-1", json!({}))).unwrap();
    assert_eq!([port(&bench, 1), port(&bench, 2)], [None, Some(8000)]);
}

#[test]
fn publishing_needs_the_grant_and_a_rollback_does_not_reopen_a_port() {
    let mut bench = StateFixture::new();
    let publishing = |ports: &[u16]| json!({"ports": [80, 81], "publish": ports});
    let error = bench.apply(deploying(1, "web", publishing(&[80]))).unwrap_err();
    assert!(error.to_string().contains("--grant publish"), "{error}");

    bench.apply_each([
        granting(&["publish"]),
        deploying(1, "web", publishing(&[80, 81])),
        updating(1, "web", publishing(&[80])),
        changing(1, AgentEdit::Rollback(Some(1))),
    ]);
    assert_eq!(bench.state.agent(AgentId(1)).unwrap().spec.published(), [80]);

    bench.apply(granting(&[])).unwrap();
    assert!(bench.apply(updating(1, "web", publishing(&[80, 81]))).is_err());
    bench.apply(updating(1, "web", publishing(&[]))).unwrap();
}

#[test]
fn a_withdrawn_grant_closes_the_published_ports() {
    let mut bench = StateFixture::with_room(1).at_version(5);
    bench.apply(granting(&["publish"])).unwrap();
    bench.running_in(&[1], 1, 0, json!({"ports": [80], "publish": [80]}));
    bench.running_in(&[1], 2, 0, json!({"ports": [81], "publish": []}));
    let states = |bench: &StateFixture| [1, 2].map(|id| bench.agent(id).state);
    bench.apply(granting(&["publish", "external"])).unwrap();
    assert_eq!(states(&bench), [AgentState::Running; 2]);

    bench.apply(granting(&[])).unwrap();
    assert_eq!(states(&bench), [AgentState::Stopping, AgentState::Running]);
    bench.runners_report();
    assert!(bench.place(1, 1));
    let running = bench.state.spec_of(bench.state.active(replica(1)).unwrap());
    assert_eq!(running.unwrap().publish, Some(Vec::new()));
    bench.apply(changing(1, AgentEdit::Rollback(Some(1)))).unwrap();
    assert!(!bench.state.agent(AgentId(1)).unwrap().spec.publishes_ports());
}

#[test]
fn a_withdrawn_grant_leaves_no_replica_of_a_rollout_behind() {
    let mut bench = StateFixture::with_room(1).at_version(5);
    bench.apply(granting(&["publish"])).unwrap();
    bench.running_in(&[1; 3], 1, 0, json!({"publish": []}));
    let publishing = json!({"replicas": 3, "ports": [80], "publish": [80]});
    bench.apply(updating(1, "a1", publishing)).unwrap();
    bench.apply(granting(&[])).unwrap();
    let rollout = bench.state.agent(AgentId(1)).unwrap().rollout.as_ref();
    assert!(rollout.is_some_and(|one| one.state.is_under_way()));
}

#[test]
fn a_rollback_to_a_spec_without_publish_keeps_what_both_have_open() {
    let mut bench = StateFixture::new();
    bench.apply_each([
        granting(&["publish"]),
        deploying(1, "web", json!({"ports": [80, 81]})),
        updating(1, "web", json!({"ports": [80, 81], "publish": [80]})),
        changing(1, AgentEdit::Rollback(Some(1))),
    ]);
    assert_eq!(
        bench.state.agent(AgentId(1)).unwrap().spec.publish,
        Some(vec![80])
    );
}

/// The name of the agent to which the first link of agent 1 leads, or the error.
fn target(bench: &StateFixture) -> String {
    let from = bench.state.agent(AgentId(1)).unwrap();
    let found = bench.state.link_target(from, &from.spec.links[0]);
    found.map_or_else(|error| error.to_string(), |agent| agent.spec.name.to_string())
}

#[test]
fn a_link_leads_only_to_a_declared_port() {
    let mut bench = StateFixture::new();
    let links = json!({"links": [{"agent": "db", "port": 5432}]});
    bench.apply(deploying(1, "web", links)).unwrap();
    assert!(target(&bench).contains("there is no agent `db`"));
    bench.apply(deploying(2, "db", json!({"ports": [22]}))).unwrap();
    assert!(target(&bench).contains("does not declare port 5432"));
    bench
        .apply(updating(2, "db", json!({"ports": [22, 5432]})))
        .unwrap();
    assert_eq!(target(&bench), "db");
}

#[test]
fn a_link_to_another_namespace_needs_the_reach_and_cannot_bypass_the_gateway() {
    let mut bench = StateFixture::with_teams().at_version(5);
    let deploy = deploying(1, "shop-web", json!({"links": [{"agent": "bank-db"}]}));
    assert_rejected(bench.apply_in("shop", deploy.clone()), "--reach bank");
    bench.put_namespace("shop", json!({"reach": ["bank"]})).unwrap();
    bench.apply_in("shop", deploy).unwrap();
    bench
        .apply(deploying(2, "bank-db", json!({"ports": [80]})))
        .unwrap();
    assert_eq!(target(&bench), "bank-db");

    // Through a link, a client could forge the header in which a call names its caller.
    for takes_calls in [json!({"ports": [80], "expose": {"protocol": "http"}}), json!({})] {
        bench.apply(updating(2, "bank-db", takes_calls)).unwrap();
        assert!(target(&bench).contains("`allow.call`"));
    }

    bench.put_namespace("shop", json!({})).unwrap();
    assert!(target(&bench).contains("was withdrawn"));
}
