//! Tests of drains that wait for jobs.

use serde_json::json;

use crate::{
    command::{Command, MigrationCommand},
    fixture::StateFixture,
    model::{AgentState, CallResponse, Drain, DrainState, session::PlacementReport},
    plan,
    tests::agents::jobs::{FIRST, drain_as_pool, force_drain, running, status, success},
};

/// Lets time pass, and applies the leader's plan for the drain.
fn drain_after(bench: &mut StateFixture, seconds: u64) -> Drain {
    bench.pass(seconds);
    for command in plan::drains(&bench.state) {
        bench.apply(Command::Migration(command)).unwrap();
    }
    bench.container(1).drain.as_deref().unwrap().clone()
}

#[test]
fn a_drain_waits_for_a_running_job_and_names_it() {
    let mut bench = running(json!({}));
    bench.drain(1);
    let obstacle = drain_after(&mut bench, 7200).obstacle.unwrap();
    assert!(
        obstacle.starts_with("waiting for job a1/1 to finish"),
        "{obstacle}"
    );
    bench.say(1, 1, success(&bench)).unwrap();
    assert_eq!(drain_after(&mut bench, 0).state, DrainState::Drained);
    assert_eq!(status(&bench), (AgentState::Stopped, 1, false));
}

#[test]
fn a_drain_does_not_wait_for_the_retries_of_a_failing_job() {
    let mut bench = running(json!({"restart": "on_failure"}));
    bench.drain(1);
    drain_after(&mut bench, 600);
    assert_eq!(bench.state.moving().count(), 0);
    let retry = PlacementReport {
        restarts: 1,
        ..bench.seen(1, AgentState::Running)
    };
    bench.say(1, 1, retry).unwrap();
    drain_after(&mut bench, 1);
    assert_eq!(bench.state.moving().count(), 1);
}

#[test]
fn a_job_moves_after_its_drain_time_unless_it_starts_at_most_once() {
    for at_most_once in [false, true] {
        let mut bench = running(json!({"drain_seconds": 60, "at_most_once": at_most_once}));
        bench.drain(1);
        drain_after(&mut bench, 59);
        assert_eq!(bench.state.moving().count(), 0);
        bench.drain(1);
        drain_after(&mut bench, 1);
        (0..3).for_each(|_| bench.runners_report());
        assert_eq!(
            status(&bench),
            (AgentState::Running, if at_most_once { 1 } else { 2 }, false)
        );
    }
}

#[test]
fn a_stopping_runner_waits_for_a_job_that_fits_nowhere_else() {
    let mut bench = running(json!({}));
    bench.drain(2);
    bench
        .apply(Command::Migration(MigrationCommand::DrainOwn {
            id: FIRST,
            boot: 1,
        }))
        .unwrap();
    assert_eq!(
        plan::departure(&bench.state, FIRST),
        CallResponse::Departure {
            is_empty: false,
            can_progress: true
        }
    );
}

#[test]
fn the_deadline_of_a_pool_yields_to_the_drain_time_of_a_job() {
    for (fields, seconds) in [(json!({}), 3600), (json!({"drain_seconds": 9000}), 9000)] {
        let mut bench = running(fields);
        drain_as_pool(&mut bench);
        drain_after(&mut bench, seconds - 1);
        assert_eq!(bench.agent(1).state, AgentState::Running);
        drain_after(&mut bench, 1);
        assert_eq!(bench.agent(1).state, AgentState::Stopping);
    }
}

#[test]
fn a_job_that_is_forced_out_runs_again_only_if_it_cannot_have_finished() {
    use AgentState::{Failed, Pending, Running, Stopped};
    for (state, exit_code, expected) in [
        (Stopped, None, (Pending, 1, false)),
        (Stopped, Some(0), (Stopped, 1, false)),
        (Failed, None, (Failed, 1, true)),
    ] {
        let mut bench = running(json!({"drain_seconds": 600}));
        force_drain(&mut bench, 60);
        drain_after(&mut bench, 59);
        assert_eq!(bench.agent(1).state, Running);
        drain_after(&mut bench, 1);
        bench
            .say(
                1,
                1,
                PlacementReport {
                    exit_code,
                    ..bench.seen(1, state)
                },
            )
            .unwrap();
        assert_eq!(status(&bench), expected);
    }
}
