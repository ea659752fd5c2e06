//! Replicas that have ended, and the verbs that lead on from there.

use serde_json::json;

use super::updates::World;
use crate::{command::AgentEdit, model::Desired, tests::*};

#[test]
fn a_finished_job_stays_finished_and_takes_no_room() {
    let mut world = World::of(json!({"kind": "job", "resources": {"memory_bytes": 5}}));
    let bench = &mut world.bench;
    let report = PlacementReport {
        exit_code: Some(3),
        ..bench.seen(1, AgentState::Failed)
    };
    bench.say(1, 1, report).unwrap();
    assert_eq!(
        bench.state.placed(ContainerId(1)).unwrap().used,
        Resources::default()
    );
    bench.judge(1, ContainerState::Lost, true).unwrap();
    bench.desire(1, Desired::Paused).unwrap();
    world.edit(AgentEdit::Resume).unwrap();
    let status = world.bench.state.replica(replica(1)).unwrap();
    assert_eq!((status.state, status.exit_code), (AgentState::Failed, Some(3)));
    world.bench.desire(1, Desired::Running).unwrap();
    let status = world.bench.state.replica(replica(1)).unwrap();
    assert_eq!((status.state, status.exit_code), (AgentState::Pending, None));
}

#[test]
fn what_crashes_everywhere_is_moved_five_times_and_then_waits_for_an_operator() {
    let mut world = World::of(json!({"command": "crash"}));
    world.run(100);
    assert_ne!(
        world.bench.agent(1).state,
        AgentState::CrashLoop,
        "the pauses grow"
    );
    world.run(200);
    let agent = world.bench.agent(1);
    assert_eq!(
        (agent.state, agent.placement),
        (AgentState::CrashLoop, Some(PlacementId(6)))
    );
    world.edit(AgentEdit::Restart).unwrap();
    assert_eq!(world.bench.agent(1).state, AgentState::Pending);
    world.run(300);
    world.update(json!({"command": "mended"}));
    world.run(3);
    assert_eq!(world.bench.agent(1).state, AgentState::Running);
}

#[test]
fn a_job_that_finishes_as_it_is_paused_does_not_run_again() {
    let mut world = World::of(json!({"kind": "job"}));
    world.bench.desire(1, Desired::Paused).unwrap();
    let report = PlacementReport {
        exit_code: Some(0),
        ..world.bench.seen(1, AgentState::Stopped)
    };
    world.bench.say(1, 1, report).unwrap();
    world.edit(AgentEdit::Resume).unwrap();
    assert_eq!(world.bench.agent(1).state, AgentState::Stopped);
}
