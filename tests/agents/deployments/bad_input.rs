//! Specs that can't be run, and agents that misbehave beside one that does not.
//!
//! Floods of output are in `processes::logs`, greed for memory in `jobs`, checks that hang in `processes::checks`, clients that
//! vanish in `streams::exec`, missing secrets in `processes::inputs`, and two updates at once in `updates`.

use std::time::Duration;

use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{API, IDLE, Stage},
    support::figures::{measuring, percentile, show, show_time},
};

/// Prints the time of each heartbeat that its runner has taken, which that does only while managers confirm its own.
const BEATS: &str =
    "while usleep 200000; do api heartbeat --post-data= >/dev/null && cut -d ' ' -f 1 /proc/uptime; done";

/// So many are needed for a p99.
const MEASURED_BEATS: usize = 300;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn bad_specs_are_refused_and_bad_agents_hurt_only_themselves() {
    let mut stage = Stage::with(&[]).await;
    stage.add("a", "--pids-limit 400").await;
    let no_cpu = json!({"resources": {"cpu_millis": 0}, "local_api": "loopback"});
    stage
        .deploy("neighbour", &format!("{API}; {BEATS}"), no_cpu)
        .await;
    let before = stage.running("neighbour").await;
    if measuring() {
        stage.deploy("flood", "exec yes", json!({"output": "drop"})).await;
    }

    tokio::join!(
        bad_specs(&stage),
        exits_at_once(&stage),
        ignores_term_and_double_forks(&stage),
        closes_its_output(&stage),
        deletes_its_working_directory(&stage),
    );
    fork_bomb(&stage).await;
    if measuring() {
        stage.ok("agent rm flood --wait").await;
    }
    show_heartbeats(&stage.ok("agent logs neighbour").await);

    assert_eq!(stage.running("neighbour").await.replicas, before.replicas);
    let agents = stage.client.agents(&Default::default()).await.unwrap();
    assert_eq!(agents.items.len(), 1, "{agents:?}");
    // Neither processes nor directories are left, and the neighbour has the only keeper.
    let left = "echo $(pidof sleep) $(pidof exe | wc -w) $(ls /data/agents | grep -c ^p-) $(ls /data/agents/tmp | wc -l) $(ls /data/agents/replicas | wc -l)";
    stage.shows("a", left, "1 1 1 1").await;
}

fn show_heartbeats(printed: &str) {
    let times: Vec<f64> = printed.lines().map(|line| line.parse().expect(line)).collect();
    let gaps = times
        .windows(2)
        .map(|two| Duration::from_secs_f64(two[1] - two[0]));
    show("heartbeats beside bad agents", gaps.len(), "");
    for percent in [50, 99] {
        let name = format!("between heartbeats beside bad agents, p{percent}");
        show_time(&name, percentile(gaps.clone().collect(), percent));
    }
}

async fn bad_specs(stage: &Stage) {
    for (field, value, words) in [
        ("strategy", json!("least_loded"), "did you mean `least_loaded`?"),
        ("replicas", json!(-1), "replicas"),
        ("replicas", json!(1_000_000_000), "use a value from 1 to 1000"),
        ("resources", json!({"cpu_millis": -1}), "resources.cpu_millis"),
        (
            "resources",
            json!({"cpu_millis": 10_u64.pow(18)}),
            "more than any machine has",
        ),
        (
            "env",
            json!({"LARGE": "x".repeat(10 << 20)}),
            "`env` is too large",
        ),
        ("name", json!("red\u{1b}[31m"), "name"),
    ] {
        let mut spec = json!({"name": "bad", "command": "true"});
        spec[field] = value;
        let output = stage.fed("agent deploy -f -", spec.to_string().as_bytes()).await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{field}: {said}");
        assert!(
            said.contains(words) && !said.contains('\u{1b}'),
            "{field}: {said}"
        );
    }
    stage
        .fails("agent run --rm --set command=/etc/passwd", 126, "not executable")
        .await;
}

async fn exits_at_once(stage: &Stage) {
    stage.deploy("brief", "false", json!({"restart": "always"})).await;
    stage
        .reaches(
            "brief",
            AgentState::Failed,
            "status 1; starts again in a new placement",
        )
        .await;
    stage.ok("agent rm brief --wait").await;
}

async fn ignores_term_and_double_forks(stage: &Stage) {
    let script = "trap '' TERM; (setsid env -i sleep 777 &); exec sleep 777";
    stage
        .deploy("deaf", script, json!({"stop_grace_seconds": 1}))
        .await;
    let count = "ps | grep -c 'agent-[^ ]*  *sleep 777$'; true";
    stage.shows("a", count, "2").await;
    stage.ok("agent stop deaf --wait").await;
    assert_eq!(stage.inside("a", count), "0");
    stage.ok("agent rm deaf --wait").await;
}

/// Its last line was held back for as long as it lived.
async fn closes_its_output(stage: &Stage) {
    stage
        .deploy("mute", &format!("printf bye; {IDLE} >&- 2>&-"), json!({}))
        .await;
    let before = stage.running("mute").await;
    let logged = async || stage.ok("agent logs mute").await.contains("bye");
    stage
        .cluster
        .eventually("its last line is in its log", logged)
        .await;
    assert_eq!(stage.running("mute").await.replicas, before.replicas);
    stage.ok("agent rm mute --wait").await;
}

async fn deletes_its_working_directory(stage: &Stage) {
    stage.inside("a", "mkdir -m 777 /open /open/work");
    let fields = json!({"working_dir": "/open/work"});
    stage.deploy("homeless", "rmdir /open/work; exit 1", fields).await;
    let words = "the working directory /open/work: no such file";
    stage.reaches("homeless", AgentState::Failed, words).await;
    stage.ok("agent rm homeless --wait").await;
}

/// It took all the processes of a container that may have fewer than 4,096. This one sleeps, to spare the machine.
async fn fork_bomb(stage: &Stage) {
    let script = format!("bomb() {{ bomb & bomb & {IDLE}; }}; (while :; do bomb & done); {IDLE}");
    stage.deploy("bomb", &script, json!({})).await;
    stage.running("bomb").await;
    let bounded = async || {
        let output = stage.fed("agent logs bomb", b"").await;
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("can't fork")
    };
    stage.cluster.eventually("the bomb meets a bound", bounded).await;
    assert_eq!(stage.ok("agent run --rm -- echo $(echo well)").await, "well\n");
    let refused = "cd /sys/fs/cgroup; cat pids/pids.events pids.events 2>/dev/null; true";
    assert_eq!(
        stage.inside("a", refused),
        "max 0",
        "the container had no process to give"
    );
    while measuring() && stage.ok("agent logs neighbour").await.lines().count() < MEASURED_BEATS {
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    stage.ok("agent rm bomb --wait").await;
}
