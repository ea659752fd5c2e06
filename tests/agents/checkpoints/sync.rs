//! `sync`: every kind of output waits for a save, and none is delivered if the save fails.
//!
//! The test plays the agent's server and uses its local API. The agent saves by itself only once an hour, so a write that is in a save
//! got there because output waited for it.

use axum::body::Body;
use nix::sys::signal::Signal;
use quorate_model::AgentState;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    stage::{IDLE, Stage},
    streams::proxy_ends::{Answer, Caller, Target},
    support::Cluster,
};

const APP: &str = "/api/v1/agents/app/proxy";
const PEER: &str = "/v1/agents/app-peer";

struct Scene {
    stage: Stage,
    operator: Caller,
    /// The local API of `app`.
    app: Caller,
    /// The server of `app-peer`.
    peer: Target,
}

impl Scene {
    async fn new() -> Self {
        let mut stage = Stage::without_docker(Cluster::of(3).set("blobs.quota", 4_000_000)).await;
        stage.add_process("a").await;
        let (own, peer) = (Target::default(), Target::default());
        let app = json!({
            "checkpoint": {"directory": true, "every_seconds": 3600},
            "local_api": "loopback", "any_listener": true, "ports": [own.listen().await], "allow": {"send": ["app-peer"], "call": ["app-peer"]},
        });
        stage.deploy("app", IDLE, app).await;
        stage
            .deploy(
                "app-peer",
                IDLE,
                json!({"ports": [peer.listen().await], "any_listener": true}),
            )
            .await;
        stage.running("app").await;
        stage.running("app-peer").await;
        Self {
            operator: Caller::of_manager(&stage, 0),
            app: Caller::of_agent(&stage, "app").await,
            stage,
            peer,
        }
    }

    async fn inside(&self, script: &str) {
        self.stage
            .ok(&format!("agent exec app -- cd $QUORATE_STATE_DIR; {script}"))
            .await;
    }

    async fn write(&self, note: &str) {
        self.inside(&format!("echo '[{note}]' >notes")).await;
    }

    async fn is_saved(&self, note: &str) -> bool {
        let archive = self.stage.fed("agent checkpoint get app", b"").await.stdout;
        String::from_utf8_lossy(&archive).contains(&format!("[{note}]"))
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        let headers = [("content-type", "application/json")];
        Answer::of(
            self.app
                .send("POST", path, &headers, Body::from(body.to_string()))
                .await,
        )
        .await
    }

    /// Makes `app` hold a message, and returns its number.
    async fn hold_message(&self) -> Value {
        self.post("/v1/hub/send", json!({"to": "app", "text": "work"}))
            .await
            .seen();
        let received = self.post("/v1/hub/receive", json!({"wait_seconds": 30})).await;
        received.seen()["messages"][0]["number"].clone()
    }
}

/// The calls of the local API that deliver something, for a process that holds message `number`.
fn outputs(number: &Value) -> [(&'static str, Value); 6] {
    let message = json!({"to": "app-peer", "text": "done"});
    [
        ("/v1/hub/ack", json!({"numbers": [number]})),
        ("/v1/hub/receive", json!({"ack": [number]})),
        ("/v1/hub/send", message.clone()),
        ("/v1/hub/batch", json!({"messages": [message]})),
        ("/v1/commit", json!({"state": 1})),
        (PEER, json!({})),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_output_follows_a_save_of_the_writes_before_it() {
    let scene = Scene::new().await;
    for (path, body) in outputs(&scene.hold_message().await) {
        scene.write(path).await;
        assert!(!scene.is_saved(path).await, "{path}");
        scene.post(path, body).await.seen();
        assert!(scene.is_saved(path).await, "{path}");
    }
    scene.write("response").await;
    scene.operator.get(APP, &[]).await.seen();
    assert!(scene.is_saved("response").await);

    // Output on a connection that is already open, in either direction.
    for (note, caller, path) in [("served", &scene.operator, APP), ("called", &scene.app, PEER)] {
        let mut socket = caller.upgrade(&format!("{path}/socket")).await.unwrap();
        scene.write(note).await;
        socket.write_all(b"frame").await.unwrap();
        socket.read_exact(&mut [0; 5]).await.unwrap();
        assert!(scene.is_saved(note).await, "{note}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_output_and_a_reply_follow_a_save_of_the_writes_before_them() {
    let scene = Scene::new().await;
    let headers = [("content-type", "application/json")];
    let request = Body::from(json!({"to": "app", "text": "work"}).to_string());
    let replied = scene
        .operator
        .send("POST", "/api/v1/hub/request", &headers, request);
    let reply = async {
        let received = scene.post("/v1/hub/receive", json!({"wait_seconds": 30})).await;
        let message = &received.seen()["messages"][0];
        let (number, attempt) = (&message["number"], &message["attempt"]);
        let partial = json!({"number": number, "attempt": attempt, "index": 0, "chunks": ["half"]});
        let reply = json!({"to": format!("reply:{number}"), "text": "done"});
        for (path, body) in [("/v1/hub/output", partial), ("/v1/hub/send", reply)] {
            scene.write(path).await;
            assert!(!scene.is_saved(path).await, "{path}");
            scene.post(path, body).await.seen();
            assert!(scene.is_saved(path).await, "{path}");
        }
    };
    let (replied, ()) = tokio::join!(replied, reply);
    assert_eq!(Answer::of(replied).await.seen()["text"], "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_reads_are_answered_while_saves_fail_and_the_status_says_why() {
    let scene = Scene::new().await;
    let number = scene.hold_message().await;
    scene
        .inside("mkdir -p ~/.cache; head -c 5000000 /dev/urandom >~/.cache/video; mv ~/.cache/video .")
        .await;
    let calls = outputs(&number).map(|(path, body)| scene.post(path, body));
    let posted = async { Answer::of(scene.operator.send("POST", APP, &[], Body::empty()).await).await };
    let (response, calls) = tokio::join!(posted, futures::future::join_all(calls));
    assert!(
        response.status == 504 && response.text.contains("withheld"),
        "{response:?}"
    );
    for call in calls {
        assert!(call.status == 503 && call.text.contains("quota"), "{call:?}");
    }
    assert!(!scene.peer.was_asked("/"));
    scene.stage.needs_attention("state_not_saved", "video").await;
    let page = scene.operator.send("GET", APP, &[], Body::empty()).await;
    assert!(
        page.status() == 200 && page.headers().contains_key("quorate-unsaved"),
        "{page:?}"
    );

    scene.inside("rm video").await;
    let acknowledged = scene.post("/v1/hub/ack", json!({"numbers": [number]})).await;
    assert_eq!(acknowledged.seen()["unknown"], json!([]));
    let page = scene.operator.send("GET", APP, &[], Body::empty()).await;
    assert!(
        page.status() == 200 && !page.headers().contains_key("quorate-unsaved"),
        "{page:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_succeeds_only_if_its_files_are_saved() {
    let mut stage = Stage::without_docker(Cluster::of(3).set("blobs.quota", 4_000_000)).await;
    stage.add_process("a").await;
    for (name, sync, bytes, exit_code) in [
        ("small", Some(true), 1_000, Some(0)),
        ("large", Some(true), 5_000_000, None),
        ("hoarder", None, 1_000_000, Some(0)),
        ("default", None, 5_000_000, None),
    ] {
        let script = format!("head -c {bytes} /dev/urandom >$QUORATE_STATE_DIR/result");
        let fields =
            json!({"kind": "job", "sync": sync, "checkpoint": {"directory": true, "every_seconds": 3600}});
        stage.deploy(name, &script, fields).await;
        let job = stage.until(name, |job| job.state.is_terminal()).await;
        let replica = &job.replicas[0];
        assert_eq!(
            (replica.exit_code, replica.outcome_unknown),
            (exit_code, exit_code.is_none()),
            "{replica:?}"
        );
        assert_eq!(
            job.state == AgentState::Failed,
            replica.reason.contains("quota"),
            "{replica:?}"
        );
        assert_eq!(replica.attempts, 1);
    }
    let refusal = &stage.client.agent("default").await.unwrap().replicas[0].reason;
    let health = stage.fed("cluster health", b"").await.stdout;
    for text in [refusal.as_str(), &*String::from_utf8_lossy(&health)] {
        assert!(
            text.contains("held by `hoarder`") && text.contains("quorate agent rm"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_could_not_save_its_files_neither_succeeds_nor_runs_again() {
    let mut stage = Stage::with_processes(&["a"]).await;
    let [runs, go] = ["runs", "go"].map(|name| stage.cluster.dir.path().join(name));
    let script = format!(
        "echo run >> {}; until [ -e {} ]; do sleep 0.1; done; echo 42 >$QUORATE_STATE_DIR/result",
        runs.display(),
        go.display()
    );
    let fields = json!({"kind": "job", "checkpoint": {"directory": true}});
    stage.deploy("report", &script, fields).await;
    stage.running("report").await;
    let mut runner = stage.processes.remove(0);
    runner.signal(Signal::SIGKILL);
    runner.wait();
    std::fs::write(go, "").unwrap();
    stage
        .until("report", |job| job.replicas[0].placement.is_none())
        .await;
    stage.add_process("a").await;
    let job = stage.until("report", |job| job.state.is_terminal()).await;
    let replica = &job.replicas[0];
    assert!(
        replica.outcome_unknown && replica.exit_code.is_none() && replica.reason.contains("not saved"),
        "{replica:?}"
    );
    assert_eq!(std::fs::read_to_string(runs).unwrap(), "run\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_outlasts_updates_and_rollbacks_and_is_refused_where_it_cannot_hold() {
    let stage = Stage::with_processes(&["a"]).await;
    let is_sync = async || stage.client.agent("app").await.unwrap().spec.sync == Some(true);
    let refused = async |line: &str, words: &str| {
        let output = stage.fed(line, b"").await;
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(words),
            "{output:?}"
        );
    };
    refused(
        "agent deploy --name app --sync --keep-files=false -- sleep 1000",
        "keeps no files",
    )
    .await;
    stage
        .ok("agent deploy --name app --state-dir -- sleep 1000")
        .await;
    stage
        .ok("agent deploy --name app --state-dir --sync -- sleep 1001")
        .await;
    stage
        .ok("agent deploy --name app --state-dir -- sleep 1002")
        .await;
    assert!(is_sync().await);
    stage.ok("agent rollback app --to 1").await;
    assert!(is_sync().await);
    refused(
        "agent deploy --name app --state-dir --at-least-once -- sleep 1000",
        "--sync=false",
    )
    .await;
    stage
        .ok("agent deploy --name app --state-dir --sync=false -- sleep 1000")
        .await;
    assert!(!is_sync().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_gives_way_while_a_spec_cannot_have_it() {
    let stage = Stage::with_processes(&["a"]).await;
    for (line, is_sync) in [
        ("agent deploy --name app -- sleep 1000", true),
        ("agent update app --at-least-once", false),
        ("agent rollback app", true),
        ("agent update app --sync=false", false),
        ("agent deploy --name app -- sleep 1001", false),
    ] {
        stage.ok(line).await;
        assert_eq!(
            stage.client.agent("app").await.unwrap().spec.is_sync(),
            is_sync,
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_update_does_not_leave_sync_on_a_spec_without_saves() {
    let stage = Stage::with_processes(&["a"]).await;
    stage.deploy("app", IDLE, json!({"files": {"keep": false}})).await;
    stage.running("app").await;
    let broken = json!({"sync": true, "checkpoint": {"directory": true}, "update": {"on_failure": "revert"}});
    stage.deploy("app", "exit 1", broken).await;
    let reverted = stage.until("app", |app| app.spec.checkpoint.is_none()).await;
    assert_eq!(reverted.spec.sync, None);
}
