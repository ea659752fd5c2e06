//! Replicas, updates and the verbs around them.

use quorate::model::{AgentState, RolloutState};
use serde_json::json;

use crate::stage::{IDLE, Stage, epochs};

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_is_scaled_updated_rolled_back_paused_and_restarted() {
    let Some(mut stage) = Stage::with(&["a", "b"]).await else {
        return;
    };
    let fields =
        json!({"replicas": 2, "spread": "container", "env": {"V": "1"}, "update": {"settle_seconds": 0}});
    stage.deploy("web", IDLE, fields).await;
    let first = stage.running("web").await;
    assert_ne!(first.replicas[0].container, first.replicas[1].container);
    assert!(
        stage
            .ok("agent update web --env V=2 --dry-run")
            .await
            .contains("would be stopped: 2")
    );
    tokio::join!(
        stage.ok("agent update web --label a=1"),
        stage.ok("agent update web --label b=2")
    );
    stage.ok("agent scale web 3 --wait").await;
    let scaled = stage.running("web").await;
    assert_eq!(
        (&epochs(&scaled)[..2], scaled.spec.labels.iter().count()),
        (&epochs(&first)[..], 2)
    );
    assert_eq!(
        scaled.replicas[0].reason, first.replicas[0].reason,
        "it is the same process"
    );
    stage.fails("agent scale web 0", 2, "use 1 to 1000").await;
    stage
        .fails("agent scale web 2 --if-version 1", 4, "precondition_failed")
        .await;

    stage.ok("agent update web --env V=2").await;
    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    stage
        .until("web", |agent| {
            agent.rollout.as_ref().unwrap().state == RolloutState::Done
        })
        .await;
    assert_eq!(stage.ok("agent exec web --replica 3 -- echo $V").await, "2\n");
    assert!(stage.ok("agent history web").await.trim_end().ends_with("env"));
    stage.ok("agent rollback web --wait").await;
    assert_eq!(stage.ok("agent exec web --replica 3 -- echo $V").await, "1\n");

    stage.ok("agent pause web --wait").await;
    stage.reaches("web", AgentState::Paused, "").await;
    assert_eq!(stage.inside("a", "pidof sleep; true"), "");
    stage.ok("agent resume web").await;
    let resumed = epochs(&stage.running("web").await);
    stage.ok("agent restart web --wait").await;
    assert!(epochs(&stage.running("web").await).iter().min() > resumed.iter().max());
    stage.ok("agent rm web --wait").await;
    stage.fails("agent get web", 3, "not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_update_of_ten_replicas_leaves_nine_alone() {
    let Some(stage) = Stage::with(&["a"]).await else {
        return;
    };
    stage
        .deploy(
            "web",
            IDLE,
            json!({"replicas": 10, "update": {"settle_seconds": 1}}),
        )
        .await;
    let before = stage.running("web").await;
    let broken = "agent update web --wait --set health.kind=ready -- echo no database >&2; exit 3";
    stage.fails(broken, 1, "generation 2 failed: replica").await;
    let after = stage
        .until("web", |agent| {
            agent.rollout.as_ref().unwrap().state == RolloutState::Reverted
        })
        .await;
    let same = after
        .replicas
        .iter()
        .zip(&before.replicas)
        .filter(|(now, before)| now.reason == before.reason);
    assert_eq!(
        (same.count(), after.counts.running, &after.spec),
        (9, 10, &before.spec)
    );
    stage.fails("agent logs web --previous", 0, "| no database").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_displaces_another_starts_once_that_one_has_ended() {
    let Some(mut stage) = Stage::with(&[]).await else {
        return;
    };
    stage.add("a", "-e QUORATE_CAPACITY_CPU_MILLIS=100").await;
    let script = "trap 'sleep 1; echo left > /tmp/low; exit' USR1; echo runs > /tmp/low; sleep 1000 & wait";
    let fields = json!({"resources": {"cpu_millis": 100}, "preemptible": true, "stop_signal": "USR1"});
    stage.deploy("low", script, fields).await;
    stage.shows("a", "cat /tmp/low", "runs").await;
    assert_eq!(
        stage
            .ok("agent run --cpu 100 --set priority=1 -- cat /tmp/low")
            .await,
        "left\n"
    );
    stage.running("low").await;
}
