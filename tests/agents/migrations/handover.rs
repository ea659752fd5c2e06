//! Agents that can stand by are migrated for roll-outs and preemptions, too.

use quorate_model::{AgentState, MigrationCause, MigrationStep, RolloutState};
use serde_json::{Value, json};

use crate::{
    counting::{COUNT, unsettled},
    stage::{IDLE, Stage},
    support::Cluster,
};

const SIZE: &str = "-e QUORATE_CAPACITY_CPU_MILLIS=1000";

fn standby(cpu_millis: u64, version: &str) -> Value {
    unsettled(
        json!({"handover": "standby", "resources": {"cpu_millis": cpu_millis}, "env": {"VERSION": version}}),
    )
}

async fn rolls_out(stage: &Stage, script: &str, fields: Value, end: RolloutState) {
    stage.deploy("one", script, fields).await;
    stage
        .until("one", |one| {
            one.rollout.as_ref().is_some_and(|rollout| rollout.state == end)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_new_generation_stands_by_before_the_old_one_stops_and_a_broken_one_stops_nothing() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add_sharing("a", SIZE).await;
    let count = format!("exec {COUNT}");
    stage.count("one", standby(400, "1")).await;
    stage.counts_in("one", "a").await;
    rolls_out(&stage, &count, standby(400, "2"), RolloutState::Done).await;
    let beside = stage.steps_to("one", MigrationStep::Done).await;
    assert_eq!((beside.cause, &*beside.to), (MigrationCause::Update, "a"));
    stage.counts_in("one", "a").await;

    let before = stage.running("one").await;
    assert_eq!(before.restarts, 0);
    rolls_out(&stage, "exit 1", standby(400, "3"), RolloutState::Reverted).await;
    let undone = stage.steps_to("one", MigrationStep::Undone).await;
    let after = stage.running("one").await;
    assert_eq!(
        (after.epoch, after.restarts, after.reason),
        (before.epoch, 0, before.reason)
    );

    // No container has room for both: it is stopped first.
    rolls_out(&stage, &count, standby(700, "4"), RolloutState::Done).await;
    assert_eq!(stage.migration("one").await.unwrap().id, undone.id);
    stage.add_sharing("b", SIZE).await;
    rolls_out(&stage, &count, standby(700, "5"), RolloutState::Done).await;
    assert_eq!(stage.steps_to("one", MigrationStep::Done).await.to, "b");
    stage.counts_in("one", "b").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn who_is_displaced_moves_first_if_there_is_room_and_is_stopped_if_not() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add_sharing("a", SIZE).await;
    stage.count("one", standby(400, "1")).await;
    stage.counts_in("one", "a").await;
    stage.add_sharing("b", "-e QUORATE_CAPACITY_CPU_MILLIS=500").await;
    let important = |cpu_millis: u64| json!({"priority": 10, "resources": {"cpu_millis": cpu_millis}});
    stage.deploy("large", IDLE, important(1000)).await;
    stage.runs_in("large", "a").await;
    assert_eq!(
        stage.steps_to("one", MigrationStep::Done).await.cause,
        MigrationCause::Preemption
    );
    stage.counts_in("one", "b").await;

    stage.deploy("small", IDLE, important(500)).await;
    stage.runs_in("small", "b").await;
    stage.reaches("one", AgentState::Pending, "").await;
    stage.ok("agent rm large --yes").await;
    stage.counts_in("one", "a").await;
}
