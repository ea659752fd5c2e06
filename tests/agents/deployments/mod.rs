//! Outcomes of deployments, rollbacks waits and calls.

mod bad_input;
mod defaults;
mod emergency;
mod jobs;
mod placement;
mod updates;
mod waits;

use std::fs::File;

use axum::body::Body;
use futures::{SinkExt, StreamExt, channel::mpsc};
use quorate_model::RolloutState;
use serde_json::json;

use crate::{
    stage::{IDLE, Stage, epochs},
    streams::proxy_ends::{Caller, Target},
    support::ports::Ports,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_same_secret_restarts_nothing() {
    let stage = Stage::with_processes(&["a"]).await;
    assert!(stage.fed("secret put key -", b"one").await.status.success());
    stage
        .deploy("web", IDLE, json!({"secrets": [{"name": "key", "env": "KEY"}]}))
        .await;
    stage.running("web").await;
    for (value, restarts) in [(b"one", false), (b"two", true)] {
        assert!(stage.fed("secret put key -", value).await.status.success());
        assert_eq!(
            stage.client.agent("web").await.unwrap().rollout.is_some(),
            restarts
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_fits_nowhere_fails_its_wait_and_keeps_the_replica() {
    let stage = Stage::with_processes(&["a"]).await;
    stage
        .deploy("web", IDLE, json!({"update": {"settle_seconds": 0}}))
        .await;
    let before = epochs(&stage.running("web").await);
    stage
        .fails(
            "agent update web --constraints zone=b --wait",
            1,
            "an old replica keeps running",
        )
        .await;
    assert_eq!(epochs(&stage.running("web").await), before);
    stage.ok("container label a --label zone=b").await;
    stage
        .until("web", |web| {
            web.rollout.as_ref().unwrap().state == RolloutState::Done
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_drain_fails_if_a_moved_replica_does_not_start() {
    let mut stage = Stage::with(&["a"]).await;
    stage
        .deploy(
            "web",
            "test $BROKEN || exec sleep 1000; exit 1",
            fails_where_broken(1),
        )
        .await;
    stage.running("web").await;
    stage.add("b", "-e BROKEN=1").await;
    stage
        .fails("container drain a", 1, "web/1 was moved to `b`, and then failed")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_rebalance_fails_if_a_moved_replica_does_not_start() {
    let mut stage = Stage::with(&["a"]).await;
    stage
        .deploy(
            "web",
            "test $BROKEN || exec sleep 1000; exit 1",
            fails_where_broken(2),
        )
        .await;
    stage.until("web", |web| web.counts.running == 2).await;
    stage.add("b", "-e BROKEN=1").await;
    stage
        .fails(
            "cluster rebalance --max-moves 1",
            1,
            "the rebalance finished, but web/",
        )
        .await;
}

fn fails_where_broken(replicas: u32) -> serde_json::Value {
    json!({
        "replicas": replicas, "restart": "never", "resources": {"cpu_millis": 400},
        "health": {"kind": "exec", "command": ["sh", "-c", "! test $BROKEN"], "interval_seconds": 1},
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_fails_if_its_input_cannot_be_read() {
    let stage = Stage::with_processes(&["a"]).await;
    let mut command = stage.command("container exec -i a -- cat");
    let output = command.stdin(File::open("/").unwrap()).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && said.contains("standard input"),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_finds_an_exec_by_name_and_by_id() {
    let stage = Stage::with_processes(&["a"]).await;
    stage.deploy("web", IDLE, json!({})).await;
    let agent = stage.running("web").await.id.to_string();
    let container = stage.client.container("a").await.unwrap().id.to_string();
    for (noun, names) in [("agent", ["web", &agent]), ("container", ["a", &container])] {
        for name in names {
            stage.ok(&format!("{noun} exec {name} -- true")).await;
        }
        for name in names {
            let trail = stage.ok(&format!("cluster audit --object {name}")).await;
            assert_eq!(trail.matches("s.exec").count(), 2, "{name}: {trail}");
        }
    }
    stage.ok("container label a --label zone=x").await;
    stage.ok("container drain -l zone=x --no-wait").await;
    assert!(
        stage
            .ok("cluster audit --operation cluster.drain")
            .await
            .contains("zone=x")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_agent_does_not_get_the_calls_for_its_neighbours_port() {
    let stage = Stage::with(&["a"]).await;
    let (ports, caller) = (Ports::take(2), Caller::of_manager(&stage, 0));
    let (own, taken) = (ports.first, ports.first + 1);
    stage.deploy("pay", IDLE, json!({"ports": [taken]})).await;
    let script = format!("httpd -p 127.0.0.1:{taken} && exec httpd -f -p 127.0.0.1:{own}");
    let health = json!({"kind": "tcp", "port": own, "interval_seconds": 1});
    stage
        .deploy("other", &script, json!({"ports": [own], "health": health}))
        .await;
    stage.running("pay").await;
    stage.running("other").await;
    let served = caller.get("/api/v1/agents/other/proxy/", &[]).await;
    assert_eq!(served.headers["quorate-target"], "other/1");
    let refused = caller.get("/api/v1/agents/pay/proxy/", &[]).await;
    refused.is("target_unreachable");
    assert!(refused.text.contains("another agent"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn calls_to_and_from_a_migrated_replica_go_on_during_its_grace() {
    let stage = Stage::with(&["a", "b"]).await;
    let fields = json!({
        "ports": [Target::default().listen().await], "any_listener": true, "on_disconnect": "at_least_once",
        "local_api": "loopback", "stop_grace_seconds": 600,
    });
    stage
        .deploy("shop-web", &format!("trap '' TERM; {IDLE}"), fields)
        .await;
    let before = epochs(&stage.running("shop-web").await);
    let mut calls = Vec::new();
    for (caller, path) in [
        (
            Caller::of_manager(&stage, 0),
            "/api/v1/agents/shop-web/proxy/echo",
        ),
        (
            Caller::of_agent(&stage, "shop-web").await,
            "/v1/agents/shop-web/echo",
        ),
    ] {
        let (pieces, body) = mpsc::channel::<std::io::Result<&'static str>>(1);
        let response = caller.send("PUT", path, &[], Body::from_stream(body)).await;
        calls.push((pieces, Body::new(response.into_body()).into_data_stream()));
    }
    stage.ok("agent migrate shop-web --no-wait").await;
    stage.until("shop-web", |web| epochs(web) != before).await;
    // Managers check each call once a second.
    tokio::time::sleep(std::time::Duration::from_millis(2_500)).await;
    for (mut pieces, mut echo) in calls {
        pieces.send(Ok("x")).await.unwrap();
        assert_eq!(echo.next().await.unwrap().unwrap(), "x");
    }
}
