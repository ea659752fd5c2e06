//! Health checks, progress, and what becomes of agents that keep crashing.

use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{API, IDLE, Stage},
    support::ports::Ports,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_check_reaches_a_server_on_the_ipv6_loopback() {
    let stage = Stage::with(&["a"]).await;
    let port = Ports::take(1);
    let health = json!({"kind": "tcp", "port": port.first, "interval_seconds": 1});
    let script = format!("exec httpd -f -p [::1]:{}", port.first);
    stage.deploy("six", &script, json!({"health": health})).await;
    stage.running("six").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn each_kind_of_check_lets_an_agent_run_and_ends_it() {
    let stage = Stage::with(&["a"]).await;
    let ports = Ports::take(2);
    let (http, tcp) = (ports.first, ports.first + 1);
    let (begin, end) = (
        "until test -e /tmp/well; do sleep 0.1; done",
        "while test -e /tmp/well; do sleep 0.1; done",
    );
    let hangs = "test -e /tmp/well || sleep 777";
    let all = [
        (
            "exec",
            json!({"command": ["sh", "-c", hangs]}),
            "true".to_owned(),
            "no response within 2 s",
        ),
        (
            "http",
            json!({"port": http, "path": "/well"}),
            format!("httpd -p 127.0.0.1:{http} -h /tmp"),
            "404",
        ),
        (
            "tcp",
            json!({"port": tcp}),
            format!("{begin}; httpd -f -p 127.0.0.1:{tcp} & {end}; kill $!"),
            "refused",
        ),
        (
            "heartbeat",
            json!({}),
            format!("{begin}; while test -e /tmp/well; do api heartbeat --post-data=; sleep 0.2; done"),
            "no heartbeat",
        ),
        (
            "ready",
            json!({}),
            format!("{begin}; api ready --post-data=; {end}; exit 9"),
            "status 9",
        ),
    ];
    for (kind, check, script, _) in &all {
        let mut check = check.clone();
        (check["kind"], check["interval_seconds"], check["timeout_seconds"]) =
            (json!(kind), json!(1), json!(2));
        let fields = json!({"health": check, "restart": "never", "local_api": "loopback"});
        stage
            .deploy(kind, &format!("{API}; {script}; {IDLE}"), fields)
            .await;
    }
    // With the default interval this would take longer than the test waits, and with a grace there would be more checks.
    let counted = json!({
        "kind": "exec", "command": ["sh", "-c", "echo >> /tmp/checks; false"],
        "interval_seconds": 1, "failures": 7, "grace_seconds": 0, "timeout_seconds": 60,
    });
    stage
        .deploy("counted", IDLE, json!({"health": counted, "restart": "never"}))
        .await;
    for (kind, ..) in &all {
        stage
            .reaches(kind, AgentState::Starting, "has not passed yet")
            .await;
    }
    stage.inside("a", "touch /tmp/well");
    for (kind, ..) in &all {
        stage.running(kind).await;
    }
    stage.inside("a", "rm /tmp/well");
    for (kind, .., why) in &all {
        stage.reaches(kind, AgentState::Failed, why).await;
    }
    stage.reaches("counted", AgentState::Failed, "unhealthy").await;
    assert_eq!(stage.inside("a", "wc -l < /tmp/checks"), "7");
    stage.shows("a", "pidof sleep httpd", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn who_shows_no_progress_is_stuck_and_who_is_busy_is_not() {
    let stage = Stage::with(&["a"]).await;
    let fields = |seconds: u32| json!({"progress_seconds": seconds, "restart": "never", "local_api": "loopback", "stop_grace_seconds": 1});
    let well = [
        ("writes", "while sleep 0.2; do echo; done"),
        ("beats", "while sleep 0.2; do api heartbeat --post-data=; done"),
        ("busy", "api 'busy?seconds=600' --post-data=; sleep 1000"),
    ];
    for (name, script) in well {
        stage.deploy(name, &format!("{API}; {script}"), fields(4)).await;
        stage.running(name).await;
    }
    stage.deploy("deaf", "trap '' TERM; sleep 1000", fields(5)).await;
    stage
        .reaches(
            "deaf",
            AgentState::Failed,
            "stuck: no output, heartbeat or busy report for 5 s",
        )
        .await;
    for (name, _) in well {
        stage.running(name).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn what_keeps_crashing_in_one_container_is_moved_to_another() {
    let mut stage = Stage::with(&["a"]).await;
    stage
        .deploy("picky", "ls /tmp/needed && exec sleep 1000", json!({}))
        .await;
    stage
        .reaches(
            "picky",
            AgentState::Failed,
            "No such file or directory; starts again in a new placement",
        )
        .await;
    stage
        .add_running("b", "", "touch /tmp/needed; exec quorate runner")
        .await;
    stage
        .until("picky", |agent| {
            agent.state == AgentState::Running && agent.container_name.as_deref() == Some("b")
        })
        .await;
}
