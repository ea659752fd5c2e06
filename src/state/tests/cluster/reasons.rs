//! Stored reasons keep their released wording until the cluster is finalized at version 2.

use serde_json::json;

use crate::command::ClusterCommand;
use crate::tests::{migrations::migration, *};

fn last_event(bench: &StateFixture) -> String {
    let events = bench.state.events(None).unwrap();
    events.back().unwrap().reason.clone()
}

#[test]
fn a_container_and_its_event_use_the_wording_of_the_cluster_version() {
    for (version, expected) in [(1, "its session is open"), (2, "the runner is connected")] {
        let mut bench = StateFixture::new().at_version(version);
        bench.ready(1);
        assert_eq!(bench.container(1).reason, expected);
        assert_eq!(last_event(&bench), expected);
    }
}

#[test]
fn a_replica_and_its_events_use_the_wording_of_the_cluster_version() {
    let released = (
        "waits for a container",
        "its container `c1` is gone: its runner left",
    );
    let current = (
        "waiting for a container",
        "container `c1` is unavailable: the runner shut down",
    );
    for (version, (pending, unplaced)) in [(1, released), (2, current)] {
        let mut bench = StateFixture::new().at_version(version);
        bench.ready(1);
        bench.deploy(1, |_| {}).unwrap();
        assert_eq!(last_event(&bench), pending);
        assert!(bench.place(1, 1));
        let id = ContainerId(1);
        bench
            .container_command(ContainerCommand::Leave { id, boot: 1 })
            .unwrap();
        assert_eq!(bench.agent(1).reason, unplaced);
        assert_eq!(last_event(&bench), unplaced);
    }
}

#[test]
fn the_rescheduling_delay_uses_the_wording_of_the_cluster_version() {
    for (version, expected) in [
        (1, "crashed; it is placed anew in 4 s"),
        (2, "crashed; starts again in a new placement after 4 s"),
    ] {
        let mut bench = StateFixture::new().at_version(version);
        bench.ready(1);
        bench.deploy(1, |_| {}).unwrap();
        assert!(bench.place(1, 1));
        let report = PlacementReport {
            reason: "crashed".into(),
            ..bench.seen(1, AgentState::CrashLoop)
        };
        bench.say(1, 1, report).unwrap();
        assert_eq!(bench.agent(1).reason, expected);
    }
}

#[test]
fn a_migration_and_its_placement_use_the_wording_of_the_cluster_version() {
    let released = [
        "for an operator",
        "it moves to container `c2`",
        "it was not done after ",
    ];
    let current = [
        "triggered by an operator",
        "moving to container `c2`",
        "timed out after ",
    ];
    for (version, [started, stopping, late]) in [(1, released), (2, current)] {
        let mut bench = StateFixture::with_room(2).at_version(version);
        bench.running_in(&[1], 1, 100, json!({"on_disconnect": "exclusive"}));
        bench.apply(bench.moving(replica(1), 2)).unwrap();
        let id = migration(&bench).id;
        assert_eq!(
            last_event(&bench),
            format!("replica 1, {id}: from `c1` to `c2`, {started}")
        );
        // The target is ready, so the source is stopped. It never reports that it has exited.
        bench.runners_report();
        assert_eq!(bench.agent(1).reason, stopping);
        bench.pass(3_600);
        let failure = migration(&bench).failure.unwrap();
        assert!(failure.starts_with(late), "{failure}");
    }
}

#[test]
fn a_breaker_that_was_open_during_finalizing_leaves_no_suffix() {
    let mut bench = StateFixture::v1();
    (1..=2).for_each(|n| bench.ready(n));
    bench.judge(1, ContainerState::Suspect, false).unwrap();
    bench.open_breaker().unwrap();
    bench
        .apply(Command::Cluster(ClusterCommand::Finalize { version: 2 }))
        .unwrap();
    bench.judge(2, ContainerState::Suspect, false).unwrap();
    assert_eq!(
        bench.container(1).reason,
        "silent; whether it is gone is unknown, as too many fell silent with it: the breaker is open"
    );
    assert_eq!(
        bench.container(2).reason,
        "silent; its status is unknown because too many containers are unresponsive: the circuit breaker is open"
    );

    let (term, version) = (TERM, bench.state.breaker().version);
    bench
        .apply(Command::Cluster(ClusterCommand::CloseBreaker { term, version }))
        .unwrap();
    assert_eq!(bench.container(1).reason, "silent");
    assert_eq!(bench.container(2).reason, "silent");
}
