//! Tests of drains, disruption budgets, rebalances and pools, through both the planners and apply.

use std::{sync::Arc, time::Duration};

use serde_json::{Value, json};

use crate::{
    command::{Command, MigrationCommand, PoolCommand, PoolStep, Rejection, Selection},
    fixture::{StateFixture, found, replica},
    model::{
        AgentId, AgentState, DrainState, EngineId, Labels, ObservedState, OnDeadline, POOL_LABEL,
        PlacementRole, PoolId, PoolSpec, RolloutState,
    },
    plan::{Planner, demands, drains, handovers, imbalance, rebalance},
};

/// How many replicas of the first agent serve.
pub(in crate::plan) fn healthy(bench: &StateFixture) -> usize {
    let all = bench.state.placements_of(AgentId(1));
    all.filter(|one| (one.role, one.state) == (PlacementRole::Active, AgentState::Running))
        .count()
}

fn drain_of(bench: &StateFixture, id: u64) -> Option<DrainState> {
    bench.container(id).drain.as_ref().map(|drain| drain.state)
}

pub(in crate::plan) fn planned(bench: &StateFixture) -> Option<Command> {
    Planner::default()
        .plan(&Arc::new(bench.state.clone()), 100)
        .command()
}

/// Runners and the leader say what they have to, until nothing is left to do. In each round some of that arrives, in an order
/// that follows from the seed. Gives how few replicas were healthy meanwhile.
pub(in crate::plan) fn run(bench: &mut StateFixture, mut seed: u64, rounds: usize) -> usize {
    // Knuth's generator of MMIX.
    let mut below = |bound: usize| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % bound
    };
    let mut fewest = healthy(bench);
    for _ in 0..rounds {
        let mut due = bench.owed();
        due.extend(drains(&bench.state).into_iter().map(Command::Migration));
        due.extend(handovers(&bench.state).into_iter().map(Command::Migration));
        due.extend(planned(bench));
        let state = &bench.state;
        let waits = state.awaits_steps()
            || state.awaits_handovers()
            || state.draining().count() + state.moving().count() + state.pending().count() > 0;
        if due.is_empty() && !waits {
            break;
        }
        for _ in 0..below(due.len() + 1) {
            // What was planned may be outdated by what came before it.
            let _ = bench.apply(due.swap_remove(below(due.len())));
            fewest = fewest.min(healthy(bench));
        }
        bench.pass(below(3) as u64);
        fewest = fewest.min(healthy(bench));
    }
    fewest
}

/// Nothing but the budget keeps all replicas from being moved at once.
/// With an odd seed it can stand by.
fn two_stay_healthy(seed: u64) -> Value {
    let handover = ["cold", "standby"][seed as usize % 2];
    json!({"preemptible": true, "handover": handover, "update": {"min_healthy": 2, "max_parallel": 3, "settle_seconds": 2}})
}

#[test]
fn two_drains_at_once_keep_the_budget() {
    for seed in 0..100 {
        let mut bench = StateFixture::with_room(5);
        bench.running_in(&[1, 2, 3], 1, 100, two_stay_healthy(seed));
        bench.drain(1);
        bench.drain(2);
        assert_eq!(run(&mut bench, seed, 200), 2, "seed {seed}");
        assert_eq!(
            [1, 2].map(|id| drain_of(&bench, id)),
            [Some(DrainState::Drained); 2],
            "seed {seed}"
        );
        assert_eq!(healthy(&bench), 3);
    }
}

#[test]
fn a_roll_out_in_the_middle_of_drains_keeps_the_budget() {
    for seed in 0..30 {
        let mut bench = StateFixture::with_room(5);
        bench.running_in(&[1, 2, 3], 1, 100, two_stay_healthy(seed));
        bench.drain(1);
        bench.drain(2);
        let before = run(&mut bench, seed, seed as usize % 10);
        bench.update_command(1);
        assert_eq!(before.min(run(&mut bench, seed, 300)), 2, "seed {seed}");
        let rollout = bench
            .state
            .agent(AgentId(1))
            .unwrap()
            .rollout
            .as_ref()
            .unwrap()
            .state;
        assert_eq!((rollout, healthy(&bench)), (RolloutState::Done, 3), "seed {seed}");
        assert_eq!(bench.state.draining().count(), 0, "seed {seed}");
    }
}

/// Containers 1 to 3 in a zone, and a large one outside of it.
fn zone_and_refuge() -> StateFixture {
    let mut bench = StateFixture::default();
    (1..=3).for_each(|n| bench.ready_with(n, "zone=a", 1_000));
    bench.ready_with(4, "zone=b", 4_000);
    bench
}

#[test]
fn preemptions_beside_a_drain_keep_the_budget() {
    for seed in 0..30 {
        let mut bench = zone_and_refuge();
        bench.running_in(&[1, 2, 3], 1, 600, two_stay_healthy(seed));
        bench.drain(1);
        bench.deploy_with(
            2,
            600,
            json!({"priority": 5, "replicas": 2, "constraints": "zone=a"}),
        );
        assert_eq!(run(&mut bench, seed, 300), 2, "seed {seed}");
        let hosts = Vec::from_iter(bench.state.placements_of(AgentId(1)).map(|one| one.container.0));
        assert_eq!(
            (hosts, bench.state.pending().count()),
            (vec![4; 3], 0),
            "seed {seed}"
        );
    }
}

#[test]
fn a_preemption_of_two_is_refused_once_a_migration_has_left_the_budget_for_one() {
    let mut bench = zone_and_refuge();
    bench.running_in(&[4, 4, 1, 1], 1, 500, two_stay_healthy(0));
    for id in [2, 3] {
        bench.drain(id);
    }
    bench.ready_with(5, "", 1_000);
    bench.deploy_with(2, 1_000, json!({"priority": 5, "constraints": "zone=a"}));
    let preempt = planned(&bench).unwrap();
    bench.apply(bench.moving(replica(1), 5)).unwrap();
    bench.runners_report();
    assert_eq!(healthy(&bench), 3);
    bench.apply(preempt).unwrap_err();
    assert_eq!(healthy(&bench), 3);
}

#[test]
fn a_drain_of_everything_says_what_is_in_the_way_and_does_at_its_deadline_as_it_was_told() {
    for (on_deadline, drain, state) in [
        (OnDeadline::Pause, Some(DrainState::Paused), AgentState::Running),
        (OnDeadline::Force, Some(DrainState::Drained), AgentState::Pending),
        (OnDeadline::Abort, None, AgentState::Running),
    ] {
        let mut bench = StateFixture::with_room(2);
        bench.running_in(&[1], 1, 100, json!({}));
        let containers = Selection::Matching {
            engine: None,
            selector: Default::default(),
        };
        let within = Some(Duration::from_secs(60));
        bench
            .apply(Command::Migration(MigrationCommand::Drain {
                containers,
                within,
                on_deadline,
            }))
            .unwrap();
        bench
            .apply(Command::Migration(drains(&bench.state).remove(0)))
            .unwrap();
        let obstacle = bench
            .container(1)
            .drain
            .as_ref()
            .unwrap()
            .obstacle
            .clone()
            .unwrap();
        assert!(
            obstacle.starts_with("cannot move a1/1") && obstacle.contains("drained"),
            "{obstacle}"
        );
        bench.pass(59);
        assert!(drains(&bench.state).is_empty());
        assert_eq!(
            [1, 2].map(|id| drain_of(&bench, id)),
            [DrainState::Draining, DrainState::Drained].map(Some)
        );
        let now = bench.state.now();
        assert!(
            !bench.state.moves_are_due(now) && bench.state.moves_are_due(now.after(Duration::from_secs(1)))
        );
        bench.pass(1);
        bench.runners_report();
        assert_eq!((drain_of(&bench, 1), bench.agent(1).state), (drain, state));
    }
}

#[test]
fn a_rebalance_evens_the_load_out_with_no_more_moves_than_it_was_given() {
    let mut bench = StateFixture::with_room(3);
    bench.running_in(
        &[1; 6],
        1,
        100,
        json!({"on_disconnect": "at_least_once", "update": {"max_parallel": 6}}),
    );
    assert_eq!(rebalance(&bench.state, 3).moves.len(), 3);
    let plan = rebalance(&bench.state, 100);
    assert_eq!(
        (plan.moves.len(), plan.before, plan.after),
        (4, imbalance(&bench.state), 0)
    );
    for max_moves in [3, 1] {
        bench
            .apply(Command::Migration(MigrationCommand::Rebalance { max_moves }))
            .unwrap();
        let begin = |one| Command::Migration(MigrationCommand::Begin(one));
        let begun = plan.moves.iter().filter(|one| bench.apply(begin(**one)).is_ok());
        assert_eq!(begun.count(), max_moves as usize);
    }
    run(&mut bench, 1, 200);
    assert_eq!((imbalance(&bench.state), healthy(&bench)), (0, 6));
}

#[test]
fn a_requested_rebalance_moves_every_service_whose_spec_does_not_forbid_it() {
    for (fields, moves) in [
        (json!({}), 1),
        (json!({"rebalance": false}), 0),
        (json!({"rebalance": true}), 1),
        (json!({"on_disconnect": "at_least_once", "rebalance": false}), 0),
    ] {
        let mut bench = StateFixture::with_room(2).at_version(5);
        bench.running_in(&[1, 1], 1, 100, fields);
        assert_eq!(rebalance(&bench.state, 100).moves.len(), moves);
    }
}

#[test]
fn a_replica_that_has_moved_stays_for_ten_minutes() {
    let mut bench = StateFixture::with_room(2);
    bench.running_in(&[2], 1, 100, json!({"rebalance": true}));
    bench.running_in(&[1], 2, 100, json!({"rebalance": false}));
    bench.apply(bench.moving(replica(1), 1)).unwrap();
    (0..3).for_each(|_| bench.runners_report());
    for (seconds, moves) in [(599, 0), (1, 1)] {
        bench.pass(seconds);
        assert_eq!(rebalance(&bench.state, 100).moves.len(), moves);
    }
}

#[test]
fn a_rebalance_does_not_undo_a_spread() {
    for (spread, moves) in [(None, 1), (Some("zone"), 0)] {
        let mut bench = zone_and_refuge();
        bench.running_in(&[1, 4], 1, 100, json!({"rebalance": true, "spread": spread}));
        bench.running_in(&[4], 2, 3_000, json!({"rebalance": false}));
        assert_eq!(rebalance(&bench.state, 100).moves.len(), moves);
    }
}

pub(in crate::plan) const POOL: PoolId = PoolId(1_000);

/// A pool of 1 to 20 containers of 1000m, which has none yet.
pub(in crate::plan) fn with_pool() -> StateFixture {
    let mut bench = StateFixture::default();
    bench.engine(1).unwrap();
    let mut spec = PoolSpec::named("p".parse().unwrap());
    (spec.engines, spec.image) = (vec!["e1".parse().unwrap()], "image".into());
    (spec.min, spec.max, spec.resources.cpu_millis) = (1, 20, 1_000);
    bench
        .apply(Command::Pool(PoolCommand::Create {
            id: POOL,
            spec: spec.into(),
        }))
        .unwrap();
    bench
}

pub(in crate::plan) fn step(step: PoolStep) -> Command {
    Command::Pool(PoolCommand::Step { id: POOL, step })
}

pub(in crate::plan) fn grow(first: u64, engine: u64, count: usize) -> Command {
    let (engines, reason) = (vec![EngineId(engine); count], "why".into());
    step(PoolStep::Grow {
        first,
        engines,
        reason,
    })
}

pub(in crate::plan) fn demand(bench: &StateFixture) -> Option<usize> {
    demands(&Arc::new(bench.state.clone()))
        .get(&POOL)
        .map(|one| one.containers)
}

#[test]
fn a_pool_is_asked_for_just_the_containers_that_will_be_used() {
    let mut bench = with_pool();
    bench.deploy_with(1, 1_001, json!({}));
    bench.deploy_with(2, 100, json!({"constraints": "zone=a"}));
    assert_eq!(demand(&bench), None);
    bench.deploy_with(3, 250, json!({"replicas": 40}));
    assert_eq!(demand(&bench), Some(10));
    // Those that are on their way count.
    bench.apply(grow(1, 1, 4)).unwrap();
    assert_eq!(demand(&bench), Some(6));
    bench.apply(grow(5, 1, 6)).unwrap();
    assert_eq!(demand(&bench), None);
}

#[test]
fn a_step_of_a_pool_that_is_outdated_is_refused() {
    let mut bench = with_pool();
    bench.engine(2).unwrap();
    bench.apply(grow(1, 1, 1)).unwrap();
    let retire = |number, idle| {
        step(PoolStep::Retire {
            number,
            idle,
            reason: "why".into(),
        })
    };
    let (image, digest) = ("another".into(), "sha256:00".into());
    let before = bench.state.pool(POOL).cloned();
    for outdated in [
        grow(1, 1, 1),
        grow(2, 1, 20),
        grow(2, 2, 1),
        retire(1, true),
        retire(2, false),
        step(PoolStep::Removed(1)),
        step(PoolStep::Pin { image, digest }),
    ] {
        assert!(
            matches!(bench.apply(outdated.clone()), Err(Rejection::Busy(_))),
            "{outdated:?}"
        );
        assert_eq!(bench.state.pool(POOL), before.as_ref());
    }
    for next in [grow(2, 1, 19), retire(1, true), step(PoolStep::Removed(1))] {
        bench.apply(next).unwrap();
    }
    assert!(bench.state.pool(POOL).unwrap().staying().eq(2..=20));
}

#[test]
fn a_container_of_another_cluster_s_pool_is_not_recorded() {
    let mut bench = with_pool();
    bench.apply(grow(1, 1, 1)).unwrap();
    let pool = bench.state.pool(POOL).unwrap().clone();
    for (owner, number, recorded) in [(PoolId(7), 1, 0), (POOL, 2, 0), (POOL, 1, 1)] {
        let mut one = found("aa", &pool.member_name(number), ObservedState::Running);
        one.labels = Labels::lenient([(POOL_LABEL.to_owned(), owner.to_string())]).0;
        bench.observe_as_of(bench.revision, 1, one).unwrap();
        assert_eq!(bench.state.containers(None).count(), recorded);
    }
    assert!(bench.state.pool_container(&pool, 1).is_some());
}
