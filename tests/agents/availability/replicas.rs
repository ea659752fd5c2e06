//! Calls to replicas that do not listen, hang up or are stopping.

use quorate_model::{AgentState, RolloutState};
use serde_json::json;

use super::Site;
use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn an_exposed_agent_runs_only_while_it_listens_and_is_not_restarted_for_that() {
    let site = Site::start().await;
    site.deploy("shop", "port", json!({"update": {"settle_seconds": 1}}))
        .await;
    site.stage.running("shop").await;
    assert_eq!(site.get(0, "/shop/").await, Some(200));

    site.deploy(
        "shop",
        "never",
        json!({"update": {"settle_seconds": 1, "deadline_seconds": 5}}),
    )
    .await;
    let starting = site
        .stage
        .reaches("shop", AgentState::Starting, "not listening on `$PORT`")
        .await;
    assert!(starting.replicas[0].not_listening, "{starting:?}");
    let is_reverted = |agent: &quorate_client::types::AgentView| {
        agent.rollout.as_ref().unwrap().state == RolloutState::Reverted
    };
    site.stage.until("shop", is_reverted).await;

    assert_eq!(site.get(0, "/shop/close").await, Some(200));
    let keep_calling = async {
        loop {
            site.get(0, "/shop/").await;
        }
    };
    tokio::select! {
        agent = site.stage.reaches("shop", AgentState::Starting, "not listening") => assert_eq!(agent.restarts, 0),
        () = keep_calling => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_without_a_port_goes_where_the_gateway_goes() {
    let site = Site::start().await;
    let check = json!({"health": {"kind": "http", "interval_seconds": 1, "grace_seconds": 30}});
    for mode in ["socket", "port"] {
        site.deploy(mode, mode, check.clone()).await;
        site.stage.running(mode).await;
    }
    site.deploy("own", "socket", json!({"env": {"PORT": "7"}})).await;
    site.stage.running("own").await;
    assert_eq!(site.stage.ok("agent exec own -- printenv PORT").await.trim(), "7");
    let check = json!({"health": {"kind": "tcp", "interval_seconds": 1, "grace_seconds": 0, "failures": 1}});
    site.deploy("deaf", "never", check).await;
    site.stage
        .until("deaf", |agent| agent.reason.contains("health check failed"))
        .await;
    site.stage.needs_attention("agent_restarted", "deaf").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_safe_request_is_sent_to_another_replica_after_a_hang_up() {
    let site = Site::of(Cluster::of(3).set("logs.level", "info,quorate=debug")).await;
    site.deploy("pair", "socket", json!({"replicas": 2})).await;
    site.stage.until("pair", |agent| agent.counts.running == 2).await;
    let is_failed = async || {
        site.post(1, "/pair/hang-up")
            .send()
            .await
            .unwrap()
            .status()
            .is_server_error()
    };
    site.stage
        .cluster
        .eventually("a POST reaches the first replica", is_failed)
        .await;
    for _ in 0..30 {
        assert_eq!(site.get(0, "/pair/hang-up").await, Some(200));
    }
    let log = site.stage.cluster.log(0);
    let story: Vec<_> = log
        .lines()
        .filter(|line| line.contains("agent=pair") || line.contains("agent=\"pair\""))
        .collect();
    for step in ["event: agent", "sending the request again", "answered a call"] {
        assert!(story.iter().any(|line| line.contains(step)), "{step}: {story:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_mcp_server_gets_the_answer_to_its_question_but_no_new_call() {
    let site = Site::start().await;
    let spec = json!({"expose": {"protocol": "mcp"}, "stop_grace_seconds": 600});
    site.deploy("tools", "socket", spec).await;
    site.stage.running("tools").await;
    let opened = site
        .post(0, "/tools/mcp")
        .json(&json!({"id": 1, "method": "initialize"}))
        .send()
        .await
        .unwrap();
    let session = &opened.headers()["mcp-session-id"];
    let send = |path, message| {
        site.post(0, path)
            .header("mcp-session-id", session)
            .json(&message)
            .send()
    };
    let tool = tokio::spawn(send("/tools/hold/tool", json!({"id": 2, "method": "tools/call"})));
    site.until_held("tool").await;
    site.stage.ok("agent restart tools").await;
    let is_refused = async || {
        send("/tools/mcp", json!({"id": 3, "method": "tools/list"}))
            .await
            .unwrap()
            .status()
            == 404
    };
    site.stage
        .cluster
        .eventually("the session takes no new call", is_refused)
        .await;
    let answer = send("/tools/mcp", json!({"id": 1, "result": {}})).await.unwrap();
    assert_eq!(answer.status(), 200);
    assert_eq!(tool.await.unwrap().unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_covers_all_processes_of_a_replica_and_no_others() {
    let site = Site::start().await;
    let stage = &site.stage;
    let hog = "python3 -c 'import time\nheld = b\"x\" * 50_000_000\nwhile time.process_time() < 0.5: pass\ntime.sleep(1000)' & wait";
    stage.deploy("hog", hog, json!({})).await;
    stage.deploy("idle", "exec sleep 1000", json!({})).await;
    stage.running("idle").await;
    let read = |file| std::fs::read_to_string(stage.cluster.bundle().join(file)).unwrap();
    let ca = reqwest::Certificate::from_pem(read("ca.pem").as_bytes()).unwrap();
    let http = reqwest::Client::builder()
        .add_root_certificate(ca)
        .no_proxy()
        .build()
        .unwrap();
    let usage = async |name: &str| {
        let url = format!(
            "https://127.0.0.1:{}/api/v1/agents/{name}/usage",
            stage.cluster.api_port(1)
        );
        let response = http
            .get(url)
            .bearer_auth(read("admin.token").trim())
            .send()
            .await
            .unwrap();
        let body = response.error_for_status().unwrap().bytes().await.unwrap();
        let usage: serde_json::Value = serde_json::from_slice(&body).unwrap();
        ["cpu_time_millis", "memory_bytes"].map(|field| usage["replicas"][0][field].as_u64())
    };
    let is_measured = async || matches!(usage("hog").await, [Some(400..), Some(50_000_000..)]);
    stage
        .cluster
        .eventually("the child's usage is counted", is_measured)
        .await;
    assert!(matches!(usage("idle").await, [Some(..400), Some(..10_000_000)]));
    stage.ok("agent stop hog --wait").await;
    assert_eq!(usage("hog").await, [None, None]);
}
