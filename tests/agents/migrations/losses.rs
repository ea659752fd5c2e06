//! The leader and an agent's container are lost at once.

use std::time::Instant;

use quorate_client::{EventFilter, Page, types::EngineRequest};
use quorate_model::{AgentState, EventType};
use serde_json::json;
use tokio::process::Command;

use crate::{
    stage::{IDLE, Stage},
    support::figures::show_time,
};

/// An exclusive agent that runs in `a`, and `b` for it to go to. Both have these options of `docker run`.
async fn agent_in_a(stage: &mut Stage, options: &str) {
    stage.add("a", options).await;
    stage.deploy("one", IDLE, json!({})).await;
    stage.running("one").await;
    stage.add("b", options).await;
}

/// Kills the leader and `a`. The agent is placed anew only when `a` is fenced.
async fn lose_both(stage: &mut Stage, leader: usize, how: &str) {
    let before = stage.running("one").await;
    let began = Instant::now();
    let mut kill = Command::new("docker");
    let kill = kill.args(["kill", &stage.on_engine("a")]).output();
    // The command has started, and the leader dies before it can hear of it.
    stage.cluster.kill(leader);
    assert!(kill.await.unwrap().status.success());
    let after = stage
        .until("one", |agent| {
            agent.state == AgentState::Running && agent.container_name.as_deref() == Some("b")
        })
        .await;
    show_time(
        &format!("leader and container killed, {how}: running"),
        began.elapsed(),
    );
    assert!(after.epoch > before.epoch);
    stage.shows("b", "pidof sleep | wc -w", "1").await;

    let page = Page {
        limit: Some(1000),
        ..Page::default()
    };
    let events = stage
        .client
        .events(&EventFilter::default(), false, &page)
        .await
        .unwrap()
        .items;
    let last = |name: &str, what: EventType| {
        let found = events
            .iter()
            .rposition(|one| one.name.as_deref() == Some(name) && one.event == what);
        found.unwrap_or_else(|| panic!("{name} was never {what:?}: {events:#?}"))
    };
    let order = [
        last("a", EventType::Lost),
        last("a", EventType::Fenced),
        last("one", EventType::Assigned),
        last("one", EventType::Running),
    ];
    assert!(order.is_sorted(), "{events:#?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn without_proof_the_next_leader_waits_for_the_fence() {
    let mut stage = Stage::with(&[]).await;
    agent_in_a(&mut stage, "").await;
    let leader = stage.cluster.leader().await;
    lose_both(&mut stage, leader, "no proof").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_next_leader_takes_the_engines_word() {
    let mut stage = Stage::with(&[]).await;
    // Silence alone would take longer than this test waits.
    stage.ok("cluster liveness set --fence 10m").await;
    agent_in_a(&mut stage, "--label quorate.enable=true").await;
    let leader = stage.cluster.leader().await;
    let engine = EngineRequest {
        name: "here".parse().unwrap(),
        url: "unix:///var/run/docker.sock".parse().unwrap(),
    };
    // A socket is reached through the manager that was told of it, so that one has to stay.
    let staying = stage.cluster.patient_client((leader + 1) % 3);
    staying.add_engine(&engine).await.unwrap();
    let proven = async || {
        staying
            .container("a")
            .await
            .is_ok_and(|a| a.engine_container.is_some())
    };
    stage.cluster.eventually("the engine knows `a`", proven).await;
    lose_both(&mut stage, leader, "the engine tells").await;
}
