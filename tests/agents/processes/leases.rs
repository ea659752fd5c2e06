//! Exclusive agents during an outage of the managers.

use nix::sys::signal::Signal;
use quorate_model::AgentState;
use serde_json::json;

use super::local_api::LocalApi;
use crate::stage::{IDLE, Stage};

/// Freezes the managers until no keeper is left.
async fn outage(stage: &Stage) {
    (0..3).for_each(|at| stage.cluster.signal(at, Signal::SIGSTOP));
    stage.shows("a", "sleep 0.5; pidof exe", "").await;
    (0..3).for_each(|at| stage.cluster.signal(at, Signal::SIGCONT));
    stage.cluster.serving().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_expiring_lease_stops_agents_in_order_and_is_named() {
    // A longer lease leaves a busy machine more time between the two signals.
    let mut stage = Stage::with(&[]).await;
    stage.ok("cluster liveness set --self-stop 20s --fence 30s").await;
    stage.add("a", "").await;
    let script = "trap 'echo term; exit 0' TERM; echo up; sleep 1000 & wait";
    stage.deploy("job", script, json!({"kind": "job"})).await;
    stage
        .deploy(
            "deaf",
            "trap '' TERM; echo up; sleep 1000",
            json!({"stop_grace_seconds": 600}),
        )
        .await;
    stage.log_with("job", "up\n").await;
    stage.log_with("deaf", "up\n").await;
    outage(&stage).await;
    // The job exited with 0, but had not finished.
    stage.log_with("job", "up\nterm\nup\n").await;
    for (name, note) in [
        ("job", "because its lease"),
        ("deaf", "killed by SIGKILL because its lease expired"),
    ] {
        stage.log_with(name, note).await;
        let agent = stage
            .reaches(name, AgentState::Running, "renewed its lease")
            .await;
        // Only a job repeats work.
        assert_eq!(agent.restarts, u32::from(name == "job"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_expired_lease_costs_no_delivery_attempt_but_a_crash_does() {
    let stage = Stage::with(&["a"]).await;
    let fields = json!({"local_api": "loopback", "mailbox": {"ack_seconds": 600}});
    stage.deploy("shop", IDLE, fields).await;
    let mut reason = String::new();
    for (step, attempt) in [("send", 1), ("outage", 1), ("crash", 2)] {
        match step {
            "outage" => outage(&stage).await,
            "crash" => drop(stage.inside("a", "kill -9 $(pidof sleep)")),
            _ => {}
        }
        reason = stage
            .until("shop", |one| {
                one.state == AgentState::Running && one.reason != reason
            })
            .await
            .reason;
        let api = LocalApi::of(&stage, "shop").await;
        if step == "send" {
            api.ok("send", json!({"to": "shop", "text": "order"})).await;
        }
        let received = api.ok("receive", json!({"wait_seconds": 30})).await;
        assert_eq!(received["messages"][0]["attempt"], attempt, "{step}: {received}");
    }
}
