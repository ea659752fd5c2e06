//! Strategies, affinities, ports, priorities: through the planner and apply.

use serde_json::{Value, json};

use super::*;
use crate::{
    command::{AgentCommand, Command, Outcome},
    fixture::StateFixture,
    model::{AgentId, AgentState, HostInfo, Timestamp},
    plan::{Planner, explain},
};

fn deploy(bench: &mut StateFixture, n: u64, mut fields: Value) {
    (fields["name"], fields["command"]) = (json!(format!("a{n}")), json!("x"));
    bench
        .deploy(n, |spec| *spec = serde_json::from_value(fields).unwrap())
        .unwrap();
}

/// Plans and applies until nothing more can be done. Apply refuses nothing that was planned on the same state.
fn settle(bench: &mut StateFixture, planner: &mut Planner) {
    for _ in 0..20 {
        let Some(command) = planner.plan(&Arc::new(bench.state.clone()), 100).command() else {
            return;
        };
        assert!(matches!(
            bench.apply(command),
            Ok(Outcome::Placed { refused: 0, .. })
        ));
    }
    panic!("the plans never end");
}

/// Deploys an agent, and gives the containers of its replicas.
fn placed(bench: &mut StateFixture, n: u64, fields: Value) -> Vec<u64> {
    deploy(bench, n, fields);
    settle(bench, &mut Planner::default());
    bench
        .state
        .placements_of(AgentId(n))
        .map(|one| one.container.0)
        .collect()
}

fn zones() -> StateFixture {
    let mut bench = StateFixture::default();
    for (n, zone) in (1..).zip(["zone=a", "zone=a", "zone=a", "zone=b"]) {
        bench.ready_with(n, zone, 1_000);
    }
    bench
}

#[test]
fn each_strategy_chooses_what_no_other_does() {
    for (strategy, expected) in [
        ("least_loaded", [2, 2, 3]),
        ("resource_fit", [4, 4, 4]),
        ("round_robin", [1, 2, 3]),
        ("capability_match", [3, 3, 3]),
        ("affinity", [2, 2, 2]),
        ("spread", [2, 3, 1]),
    ] {
        let mut bench = zones();
        for (n, cpu_millis) in (1..).zip([500, 100, 250, 600]) {
            bench.waiting(n, "", cpu_millis);
            assert!(bench.place(n, n));
            let declared = Vec::from_iter((n != 3).then(|| "camera".to_owned()));
            bench
                .assess(
                    n,
                    1,
                    HostInfo {
                        number: 1,
                        declared,
                        ..HostInfo::default()
                    },
                )
                .unwrap();
        }
        let fields = json!({"strategy": strategy, "replicas": 3, "resources": {"cpu_millis": 100}});
        assert_eq!(placed(&mut bench, 9, fields), expected, "{strategy}");
    }
}

#[test]
fn replicas_are_spread_kept_apart_and_kept_close_by_a_label() {
    assert_eq!(
        placed(&mut zones(), 1, json!({"replicas": 4, "spread": "zone"})),
        [1, 4, 2, 4]
    );
    let mut bench = zones();
    assert_eq!(
        placed(
            &mut bench,
            1,
            json!({"replicas": 3, "anti_affinity": [{"by": "zone"}]})
        ),
        [1, 4]
    );
    let verdicts = explain(&bench.state, bench.state.agent(AgentId(1)).unwrap());
    assert!(
        verdicts
            .iter()
            .all(|(_, verdict)| verdict.to_string() == "a replica of `a1` is in the same zone")
    );
    assert_eq!(
        placed(
            &mut bench,
            2,
            json!({"constraints": "zone in (b,c),cap.cpu>=1000"})
        ),
        [4]
    );
    assert_eq!(placed(&mut bench, 3, json!({"affinity": [{"agent": "a2"}]})), [4]);
    deploy(&mut bench, 4, json!({"anti_affinity": [{"agent": "a2"}]}));
    assert!(!bench.place(4, 4), "apply looks for itself");
}

#[test]
fn a_port_is_given_once_and_who_waits_for_it_is_woken() {
    let (mut bench, mut planner) = (StateFixture::with_containers(1), Planner::default());
    (1..=2).for_each(|n| deploy(&mut bench, n, json!({"ports": [80]})));
    settle(&mut bench, &mut planner);
    assert_eq!(planner.review(Timestamp(119_000), 10), []);
    bench.revision += 120_000;
    for command in planner.review(Timestamp(bench.revision), 10) {
        bench.apply(command).unwrap();
    }
    let waiting = bench.agent(2);
    assert_eq!(
        (waiting.state, &*waiting.reason),
        (AgentState::Unschedulable, "1 container: 1 has port 80 in use")
    );
    settle(&mut bench, &mut planner);
    bench.report(1, 1, AgentState::Stopped).unwrap();
    settle(&mut bench, &mut planner);
    assert_eq!(bench.agent(2).state, AgentState::Assigned);
}

#[test]
fn the_important_come_first_and_displace_only_whom_they_must_and_may() {
    let mut bench = StateFixture::default();
    bench.ready_with(1, "", 900);
    let fields = |priority: u16, preemptible: bool| json!({"priority": priority, "preemptible": preemptible, "resources": {"cpu_millis": 300}});
    for (n, (priority, preemptible)) in (1..).zip([(0, true), (1, false), (3, true), (2, true)]) {
        deploy(&mut bench, n, fields(priority, preemptible));
    }
    settle(&mut bench, &mut Planner::default());
    assert!(placed(&mut bench, 5, fields(2, true)).is_empty());
    assert_eq!(placed(&mut bench, 6, fields(9, true)), [1]);
    use AgentState::{Assigned, Pending, Stopping};
    assert_eq!(
        [1, 2, 3, 4].map(|n| bench.agent(n).state),
        [Pending, Assigned, Assigned, Stopping]
    );
}

#[test]
fn a_replica_that_kept_crashing_goes_elsewhere() {
    let mut bench = zones();
    assert_eq!(placed(&mut bench, 1, json!({})), [1]);
    bench.report(1, 1, AgentState::CrashLoop).unwrap();
    bench.revision += 4_000;
    bench
        .apply(Command::Agent(AgentCommand::Advance(vec![AgentId(1)])))
        .unwrap();
    settle(&mut bench, &mut Planner::default());
    assert_eq!(bench.agent(1).container, Some(ContainerId(2)));
}
