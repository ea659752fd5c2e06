//! Stop and reload signals, the grace period, and exits.

use std::{fs, os::unix::fs::PermissionsExt};

use quorate_model::AgentState;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    stage::Stage,
    support::{ports::Ports, runner::Runner},
};

/// Waits, and runs traps at once.
const LOOP: &str = "while :; do sleep 0.2 & wait $!; done";

/// A request waits until there is a file with the name of its path.
const WSGI_APP: &str = r#"
import os, time
value = open(os.environ["QUORATE_CONFIGS"] + "/value").read()
print("loaded", value, flush=True)
def app(env, respond):
    print("serving", env["PATH_INFO"], flush=True)
    while not os.path.exists("." + env["PATH_INFO"]):
        time.sleep(0.05)
    respond("200 OK", [])
    return [value.encode()]
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, gunicorn"]
async fn gunicorn_behind_a_start_script_finishes_requests_over_a_reload_and_a_stop() {
    let stage = Stage::with_processes(&[]).await;
    assert!(
        fs::exists("/usr/bin/gunicorn").unwrap(),
        "gunicorn is missing: run `make tools`"
    );
    let _runner = Runner::start(&stage.cluster, "host");
    let (dir, port) = (tempfile::tempdir().unwrap(), Ports::take(1));
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(dir.path().join("web.py"), WSGI_APP).unwrap();
    stage.ok("config put value --value one").await;
    let address = format!("127.0.0.1:{}", port.first);
    let script = format!(
        "exec bash -c 'trap : EXIT; /usr/bin/gunicorn -b {address} -t 600 --graceful-timeout 600 web:app; true'"
    );
    let configs = json!([{"name": "value", "on_change": "signal"}]);
    let fields = json!({"configs": configs, "working_dir": dir.path(), "stop_grace_seconds": 600});
    stage.deploy("web", &script, fields).await;
    stage.log_with("web", "loaded one").await;
    for (value, change, effect) in [
        ("one", "config put value --value two", "loaded two"),
        ("two", "agent stop web", "Handling signal: term"),
    ] {
        let mut request = TcpStream::connect(&address).await.unwrap();
        request
            .write_all(format!("GET /{value} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stage.log_with("web", &format!("serving /{value}")).await;
        stage.ok(change).await;
        stage.log_with("web", effect).await;
        fs::write(dir.path().join(value), "").unwrap();
        let mut response = String::new();
        request.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with(value), "{change}: {response:?}");
        stage.log_with("web", "Worker exiting").await;
    }
    stage.reaches("web", AgentState::Stopped, "").await;
    let log = stage.log_with("web", "Shutting down: Master").await;
    assert_eq!(log.matches("the process started").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grace_period_covers_the_children_of_a_start_script() {
    let stage = Stage::with_processes(&["a"]).await;
    let child = format!(r#"sh -c 'trap "sleep 1; echo saved; exit" TERM; echo up; {LOOP}'"#);
    for (name, wrapper, scope) in [
        ("plain", "", ""),
        ("detached", "setsid", ""),
        ("main", "", "main"),
    ] {
        let fields = json!({"stop_grace_seconds": 600, "env": {"QUORATE_SIGNALS": scope}});
        stage
            .deploy(name, &format!("{wrapper} {child}; true"), fields)
            .await;
        stage.log_with(name, "up\n").await;
        stage.ok(&format!("agent stop {name} --wait")).await;
        assert_eq!(
            stage.ok(&format!("agent logs {name}")).await,
            "up\nsaved\n",
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_the_end_of_the_grace_period_is_logged_as_that() {
    let stage = Stage::with_processes(&["a"]).await;
    stage
        .deploy(
            "deaf",
            "trap '' TERM; echo up; sleep 1000",
            json!({"stop_grace_seconds": 1}),
        )
        .await;
    stage.log_with("deaf", "up\n").await;
    stage.ok("agent stop deaf --wait").await;
    stage
        .fails(
            "agent logs deaf",
            0,
            "killed by SIGKILL at the end of the stop grace period",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_scope_decides_whether_a_worker_gets_a_signal() {
    let stage = Stage::with(&["a"]).await;
    // The worker's status tells whether the signal reached it before SIGKILL did.
    let script = format!(
        "sleep 1000 & w=$!; trap 'sleep 1; kill -9 $w; wait $w; echo worker $?; exit' HUP TERM USR1; echo up; {LOOP}"
    );
    stage.ok("config put c --value 0").await;
    for (name, scope, change, status) in [
        ("reload", "", "config put c --value 1", 137),
        ("group", "group", "config put c --value 2", 129),
        (
            "save",
            "",
            r#"agent update save --set checkpoint={"every":"5s","signal":"USR1"}"#,
            137,
        ),
        ("stop", "", "agent stop stop", 143),
        ("main", "main", "agent stop main", 137),
    ] {
        let configs = json!([{"name": "c", "on_change": "signal"}]);
        let fields = json!({"configs": configs, "restart": "never", "env": {"QUORATE_SIGNALS": scope}});
        stage.deploy(name, &script, fields).await;
        stage.log_with(name, "up\n").await;
        stage.ok(change).await;
        let log = stage.log_with(name, "worker").await;
        assert!(log.contains(&format!("worker {status}")), "{name}: {log}");
    }
    stage
        .fails(
            "agent run --rm --env QUORATE_SIGNALS=all -- true",
            126,
            "must be `group` or `main`",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_reload_signal_waits_until_the_replica_has_started() {
    let stage = Stage::with(&["a"]).await;
    stage.ok("config put c --value old").await;
    let script = format!(
        "echo up; until grep -q new $QUORATE_CONFIGS/c; do sleep 0.1; done; sleep 1; \
         trap 'echo reloaded' HUP; touch /tmp/ready; {LOOP}"
    );
    let health = json!({"kind": "exec", "command": ["ls", "/tmp/ready"]});
    let fields = json!({"configs": [{"name": "c", "on_change": "signal"}], "health": health});
    stage.deploy("slow", &script, fields).await;
    stage.log_with("slow", "up\n").await;
    stage.ok("config put c --value new").await;
    assert_eq!(stage.running("slow").await.restarts, 0);
    stage.log_with("slow", "reloaded").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_keeper_without_a_control_socket_is_stopped_by_signal() {
    let stage = Stage::with(&["a"]).await;
    stage
        .deploy(
            "old",
            &format!("trap 'echo term; exit' TERM; echo up; {LOOP}"),
            json!({}),
        )
        .await;
    stage.log_with("old", "up\n").await;
    stage.inside("a", "rm /dev/shm/quorate-*/*/ctl.sock");
    stage.ok("agent stop old --wait").await;
    assert_eq!(stage.ok("agent logs old").await, "up\nterm\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_exits_are_not_crashes() {
    let stage = Stage::with_processes(&["a"]).await;
    stage.deploy("worker", "sleep 1", json!({})).await;
    let worker = stage
        .until("worker", |one| {
            one.restarts > 3 || one.state == AgentState::Failed
        })
        .await;
    assert!(worker.restarts > 3, "{}", worker.reason);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_failure_in_an_unwritable_working_directory_names_the_remedy() {
    let mut stage = Stage::with(&[]).await;
    stage.add("a", "--workdir /etc").await;
    stage
        .fails(
            "agent run --rm -- touch result",
            1,
            "cannot write to /etc: if it needs to, set `working_dir`",
        )
        .await;
    stage
        .ok("agent run --rm --working-dir /tmp -- touch result")
        .await;
}
