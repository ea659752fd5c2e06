//! Crashing and unresponsive replicas: retries, restart counts, probation and the verification of moves.

use serde_json::json;

use super::updates::World;
use crate::{
    command::{AgentEdit, ClusterCommand},
    model::{MigrationStep, RolloutState},
    tests::{migrations::migration, *},
};

fn restarts(world: &World) -> u32 {
    world.bench.state.replica(replica(1)).unwrap().restarts()
}

/// Reports the `count`th crash of the first replica's process.
fn crash(bench: &mut StateFixture, container: u64, count: u32) {
    let report = PlacementReport {
        restarts: count,
        ..bench.seen(1, AgentState::Starting)
    };
    bench
        .say(container, bench.container(container).boot, report)
        .unwrap();
}

#[test]
fn a_crashing_service_is_retried_at_least_every_five_minutes_but_a_job_is_not() {
    for (fields, is_retried) in [
        (json!({}), true),
        (json!({"kind": "job", "restart": "on_failure"}), false),
    ] {
        let mut fields = fields;
        fields["command"] = json!("crash");
        let mut world = World::at_version(3, fields);
        world.run(1_000);
        for _ in 0..10 {
            let before = world.epochs();
            world.run(310);
            assert_eq!(world.epochs() != before, is_retried);
        }
        let looping = (0..20).filter(|_| {
            world.run(15);
            world.bench.agent(1).state == AgentState::CrashLoop
        });
        assert!(looping.count() >= 19);
    }
}

#[test]
fn finalizing_retries_the_services_that_version_2_gave_up() {
    let mut world = World::of(json!({"command": "crash"}));
    world.run(1_000);
    assert_eq!(world.bench.agent(1).state, AgentState::CrashLoop);
    world
        .bench
        .apply(Command::Cluster(ClusterCommand::Finalize { version: 3 }))
        .unwrap();
    assert_eq!(world.bench.agent(1).state, AgentState::Pending);
}

#[test]
fn restarts_are_counted_across_moves_until_an_operator_acts() {
    for (version, only_grows) in [(2, false), (3, true)] {
        let mut world = World::at_version(version, json!({"command": "crash"}));
        let counts: Vec<_> = (0..100).map(|_| (world.run(1), restarts(&world)).1).collect();
        assert_eq!(counts.is_sorted() && counts[99] > 9, only_grows, "{counts:?}");
        assert_eq!(world.bench.state.restarts(), u64::from(restarts(&world)));
        world.update(json!({"command": "mended"}));
        world.run(10);
        assert_eq!((restarts(&world), world.bench.state.restarts()), (0, 0));
    }
}

#[test]
fn repeated_crashes_fail_a_rollout_only_during_its_probation() {
    for (on_failure, after, crashes, expected) in [
        ("revert", 60, 2, RolloutState::Reverted),
        ("pause", 60, 2, RolloutState::Paused),
        ("revert", 60, 1, RolloutState::Done),
        ("revert", 150, 2, RolloutState::Done),
    ] {
        let mut world = World::at_version(3, json!({"command": "old", "update": {"on_failure": on_failure}}));
        world.update(json!({"command": "new"}));
        world.run(after);
        assert_eq!(world.rollout(), RolloutState::Done);
        (1..=crashes).for_each(|count| crash(&mut world.bench, 1, count));
        world.run(20);
        assert_eq!(world.rollout(), expected, "{on_failure} {after} {crashes}");
        let command = &world.bench.state.agent(AgentId(1)).unwrap().spec.command;
        assert_eq!(command == "old", expected == RolloutState::Reverted);
    }
}

#[test]
fn a_restart_has_no_probation() {
    let mut world = World::at_version(3, json!({}));
    world.edit(AgentEdit::Restart).unwrap();
    world.run(20);
    (1..=2).for_each(|count| crash(&mut world.bench, 1, count));
    assert_eq!(world.rollout(), RolloutState::Done);
}

#[test]
fn a_replica_in_an_unresponsive_container_is_not_shown_as_running() {
    for (version, shown) in [(2, AgentState::Running), (3, AgentState::Assigned)] {
        let mut bench = World::at_version(version, json!({})).bench;
        bench.judge(1, ContainerState::Suspect, false).unwrap();
        assert_eq!(bench.agent(1).state, shown);
        bench.judge(1, ContainerState::Ready, false).unwrap();
        assert_eq!(bench.agent(1).state, AgentState::Running);
    }
}

#[test]
fn a_move_is_done_only_once_the_replica_has_kept_running() {
    for (crashes, expected) in [(false, MigrationStep::Done), (true, MigrationStep::Failed)] {
        let mut bench = StateFixture::with_room(2).at_version(3);
        bench.running_in(&[1], 1, 100, json!({}));
        bench.apply(bench.moving(replica(1), 2)).unwrap();
        (0..4).for_each(|_| bench.runners_report());
        assert_eq!(migration(&bench).step, MigrationStep::Release);
        if crashes {
            crash(&mut bench, 2, 1);
        }
        bench.pass(10);
        assert_eq!(migration(&bench).step, expected);
    }
}
