//! What a planner remembers of those who wait.

use proptest::prelude::{Strategy as Generator, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use serde_json::json;

use super::*;
use crate::{
    command::{AgentCommand, Command, ContainerCommand, Outcome, Precondition},
    fixture::{StateFixture, replica},
    model::{AgentId, ContainerState, Desired, HostInfo, Strategy},
    plan::{Wait, Waits},
};

/// Plans on the state as it is.
fn plan(planner: &mut Planner, bench: &StateFixture, limit: usize) -> Plan {
    planner.plan(&Arc::new(bench.state.clone()), limit)
}

fn apply(bench: &mut StateFixture, plan: Plan) {
    bench
        .apply(Command::Agent(AgentCommand::Place(plan.bindings)))
        .unwrap();
}

/// Each plan looked at all of them again: with many of them, planning was most of what the leader did.
#[test]
fn who_waits_in_vain_is_not_looked_at_in_every_plan() {
    let (mut bench, mut planner) = (StateFixture::default(), Planner::default());
    bench.ready_with(1, "", 1_000);
    for n in 1..=200 {
        bench.waiting(n, "zone=b", 100);
    }
    let first = plan(&mut planner, &bench, 10);
    assert_eq!((first.looked_at, first.waiting[0].more), (1, 199));
    for n in 201..=205 {
        // One more of those, and one that fits.
        bench.waiting(n, "zone=b", 100);
        bench.waiting(n + 100, "", 100);
        let next = plan(&mut planner, &bench, 10);
        assert_eq!((next.looked_at, next.bindings.len()), (1, 1));
        assert_eq!(next.bindings[0].replica.agent, AgentId(n + 100));
        apply(&mut bench, next);
    }
    // Another container that is not what they ask for, and then one that has room for three.
    bench.ready_with(2, "zone=a", 1_000);
    assert_eq!(plan(&mut planner, &bench, 10).looked_at, 0);
    bench.ready_with(3, "zone=b", 300);
    let woken = plan(&mut planner, &bench, 10);
    assert_eq!((woken.looked_at, woken.bindings.len()), (4, 3));
    assert_eq!(woken.waiting[0].more, 201);
}

/// What a plan had put into a container is free again when nobody took the plan.
#[test]
fn who_waited_for_what_a_lost_plan_took_is_planned_again() {
    let (mut bench, mut planner) = (StateFixture::default(), Planner::default());
    bench.ready_with(1, "", 100);
    bench.waiting(1, "", 100);
    bench.waiting(2, "", 60);
    let lost = plan(&mut planner, &bench, 10);
    assert_eq!((lost.bindings.len(), lost.waiting.len()), (1, 1));
    bench.desire(1, Desired::Stopped).unwrap();
    let again = plan(&mut planner, &bench, 10);
    assert_eq!(again.bindings[0].replica.agent, AgentId(2));
}

/// Three containers of 1 GiB on one machine, and for each an agent that needs 600 MiB.
fn one_machine(machine_bytes: u64) -> StateFixture {
    let mut bench = StateFixture::new();
    for n in 1..=3 {
        bench.ready_with(n, &format!("n={n}"), 0);
        let host = HostInfo {
            number: 1,
            memory_bytes: machine_bytes,
            machine: Some("one".into()),
            ..HostInfo::default()
        };
        bench.assess(n, 1, host).unwrap();
        let spec = |spec: &mut crate::model::AgentSpec| {
            spec.resources.memory_bytes = 600 << 20;
            spec.constraints = format!("n={n}").parse().unwrap();
        };
        bench.deploy(n, spec).unwrap();
    }
    bench
}

#[test]
fn containers_without_a_limit_share_the_memory_of_their_machine() {
    let (mut bench, mut planner) = (one_machine(1 << 30), Planner::default());
    let first = plan(&mut planner, &bench, 10);
    assert_eq!((first.bindings.len(), first.waiting.len()), (1, 2));
    apply(&mut bench, first);
    assert!(!bench.place(2, 2), "apply checks it too");
    assert_eq!(plan(&mut planner, &bench, 10).looked_at, 0);

    bench.desire(1, Desired::Stopped).unwrap();
    bench.judge(1, ContainerState::Lost, true).unwrap();
    let next = plan(&mut planner, &bench, 10);
    assert_eq!(
        (next.bindings.len(), next.bindings[0].replica.agent),
        (1, AgentId(2))
    );
}

#[test]
fn containers_with_limits_keep_their_own_capacity() {
    let bench = one_machine(64 << 30);
    assert_eq!(plan(&mut Planner::default(), &bench, 10).bindings.len(), 3);
}

#[derive(Debug, Clone)]
enum Step {
    Deploy {
        strategy: Strategy,
        zone: &'static str,
        cpu_millis: u64,
    },
    Remove(u64),
    Cordon(u64),
    Uncordon(u64),
    Lose(u64),
    Connect(u64),
    /// Plans, and perhaps nobody takes the plan.
    Plan {
        limit: usize,
        taken: bool,
    },
}

fn steps() -> impl Generator<Value = Vec<Step>> {
    let deploy = (any::<bool>(), 0..4usize, 1..5u64).prop_map(|(fit, zone, size)| Step::Deploy {
        strategy: [Strategy::LeastLoaded, Strategy::ResourceFit][usize::from(fit)],
        zone: ["", "zone=a", "zone=b", "!zone"][zone],
        cpu_millis: 70 * size,
    });
    let step = prop_oneof![
        6 => deploy,
        3 => (1..30u64).prop_map(Step::Remove),
        1 => (1..5u64).prop_map(Step::Cordon),
        1 => (1..5u64).prop_map(Step::Uncordon),
        1 => (1..5u64).prop_map(Step::Lose),
        1 => (1..5u64).prop_map(Step::Connect),
        6 => (1..6usize, any::<bool>()).prop_map(|(limit, taken)| Step::Plan { limit, taken }),
    ];
    proptest::collection::vec(step, 0..100)
}

fn container(bench: &mut StateFixture, command: ContainerCommand) {
    // Refused where it changes nothing.
    let _ = bench.apply(Command::Container(command));
}

proptest! {
    /// Whoever sleeps would have got nothing: with its memory a planner places whom it would place without.
    #[test]
    fn what_is_remembered_changes_no_plan(steps in steps()) {
        let (mut bench, mut planner) = (StateFixture::default(), Planner::default());
        for (n, labels) in (1..).zip(["", "zone=a", "zone=b", "zone=a"]) {
            bench.ready_with(n, labels, 300 + 100 * n);
        }
        let mut agents = 0;
        for step in steps {
            let condition = Precondition::Any;
            match step {
                Step::Deploy { strategy, zone, cpu_millis } => {
                    agents += 1;
                    bench.waiting_by(agents, strategy, zone, cpu_millis);
                }
                Step::Remove(n) => {
                    let placed = bench.state.replica(crate::fixture::replica(n));
                    let placed = placed.and_then(|replica| replica.active);
                    let _ = bench.desire(n, Desired::Removed);
                    if let Some(placement) = placed {
                        let _ = bench.report(placement.container.0, n, crate::model::AgentState::Stopped);
                    }
                }
                Step::Cordon(n) => {
                    let (id, reason) = (ContainerId(n), String::new());
                    container(&mut bench, ContainerCommand::Cordon { id, reason, condition });
                }
                Step::Uncordon(n) => {
                    container(&mut bench, ContainerCommand::Uncordon { id: ContainerId(n), condition });
                }
                Step::Lose(n) => {
                    let _ = bench.judge(n, ContainerState::Lost, true);
                }
                Step::Connect(n) => {
                    let known = bench.container(n).clone();
                    let _ = bench.connect_with(n, known.boot + 1, None, known.resources);
                }
                Step::Plan { limit, taken } => {
                    let all = place(&bench.state, limit);
                    let remembering = plan(&mut planner, &bench, limit);
                    prop_assert_eq!(&remembering.bindings, &all.bindings);
                    prop_assert!(remembering.looked_at <= all.looked_at);
                    if taken {
                        apply(&mut bench, remembering);
                    }
                }
            }
        }
    }
}

/// Not a test of speed, which would depend on the machine: prints it for whoever asks with
/// `cargo test --release plan_speed -- --ignored --nocapture`.
#[test]
#[ignore = "not a test: a measurement"]
#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "measures itself"
)]
fn plan_speed() {
    use std::time::{Duration, Instant};

    for (strategy, vain) in [
        (Strategy::LeastLoaded, 0),
        (Strategy::ResourceFit, 0),
        (Strategy::LeastLoaded, 50_000),
    ] {
        let mut bench = StateFixture {
            unchecked: true,
            ..StateFixture::default()
        };
        for n in 1..=5_000 {
            bench.ready_with(n, "", 64_000);
        }
        for n in 1..=vain {
            bench.waiting(n, "zone=nowhere", 100);
        }
        for n in 1..=100_000 {
            bench.waiting_by(vain + n, strategy, "", 100);
        }
        let (mut planner, mut placed) = (Planner::default(), 0);
        let (started, mut planning) = (Instant::now(), Duration::ZERO);
        while placed < 100_000 {
            let state = Arc::new(bench.state.clone());
            let begun = Instant::now();
            let plan = planner.plan(&state, 1_000);
            planning += begun.elapsed();
            placed += plan.bindings.len();
            apply(&mut bench, plan);
        }
        let all = started.elapsed();
        let state = Arc::new(bench.state.clone());
        let begun = Instant::now();
        planner.plan(&state, 1_000);
        let again = begun.elapsed();
        let begun = Instant::now();
        place(&state, 1_000);
        println!(
            "a plan of who waits: {again:?}, without memory {:?}",
            begun.elapsed()
        );
        println!(
            "{strategy:?}, {vain} in vain: 100,000 placements among 5,000 containers planned in {planning:?}, \
             with apply {all:?}"
        );
    }
}

/// Agent 1 has its state directory in container 2, which is fenced. Container 1 would be chosen among equals.
fn fenced(has_rebooted: bool) -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(4);
    bench.running_in(&[2], 1, 100, json!({"checkpoint": {"directory": true}}));
    bench.open_directory(replica(1));
    if has_rebooted {
        let mut connect = bench.connecting(2, 2, None, Resources::default());
        if let Command::Container(ContainerCommand::Connect { start, .. }) = &mut connect {
            start.lock = 2;
        }
        assert!(matches!(
            bench.apply(connect),
            Ok(Outcome::NotAdmitted { retry: true, .. })
        ));
    }
    bench.judge(2, ContainerState::Lost, true).unwrap();
    bench
}

fn planned(planner: &mut Planner, bench: &StateFixture) -> Option<u64> {
    let plan = plan(planner, bench, 10);
    plan.bindings.first().map(|one| one.container.0)
}

#[test]
fn a_replica_waits_for_a_rebooted_machine_but_not_for_a_silent_one() {
    assert_eq!(planned(&mut Planner::default(), &fenced(false)), Some(1));
    let (mut bench, mut planner) = (fenced(true), Planner::default());
    assert_eq!(planned(&mut planner, &bench), None);
    let wait = Waits::new(&bench.state).of(bench.state.agent(replica(1).agent).unwrap());
    assert!(matches!(wait, Wait::Refused { why, .. } if why.contains("is reconnecting")));
    // Neither a cordon nor an earlier move after crashes is a reason to lose writes.
    bench
        .container_command(ContainerCommand::Cordon {
            id: ContainerId(2),
            reason: "maintenance".into(),
            condition: Precondition::Any,
        })
        .unwrap();
    bench.count_crash_move(replica(1));
    bench.connect(2, 2, None).unwrap();
    bench
        .assess(
            2,
            2,
            HostInfo {
                number: 1,
                ..HostInfo::default()
            },
        )
        .unwrap();
    assert_eq!(planned(&mut planner, &bench), Some(2));
}

#[test]
fn a_replica_moves_if_its_rebooted_machine_has_no_room() {
    let (mut bench, mut planner) = (fenced(true), Planner::default());
    bench
        .connect_with(
            2,
            2,
            None,
            Resources {
                cpu_millis: 50,
                ..Resources::default()
            },
        )
        .unwrap();
    assert_eq!(planned(&mut planner, &bench), None);
    bench
        .assess(
            2,
            2,
            HostInfo {
                number: 1,
                ..HostInfo::default()
            },
        )
        .unwrap();
    assert_eq!(planned(&mut planner, &bench), Some(1));
}

#[test]
fn a_replica_moves_if_its_rebooted_machine_dies_again() {
    let (mut bench, mut planner) = (fenced(true), Planner::default());
    assert_eq!(planned(&mut planner, &bench), None);
    bench.pass(21);
    for command in planner.review(bench.state.now(), 10) {
        bench.apply(command).unwrap();
    }
    assert_eq!(planned(&mut planner, &bench), Some(1));
}
