//! The managers retain the tail of a log, so it can be read after its container is gone.

use quorate::dev::docker::docker;
use quorate_client::{LogFilter, types::EngineRequest};
use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{IDLE, QUORATE, Stage},
    support::Cluster,
};

/// The log of an agent's first replica, as one manager serves it.
async fn log_at(stage: &Stage, at: usize, agent: &str) -> String {
    let client = stage.cluster.patient_client(at);
    let mut logs = client.agent_logs(agent, LogFilter::default()).await.unwrap();
    let mut text = String::new();
    while let Some(line) = logs.next().await.unwrap() {
        text += &format!("{}\n", line.text.trim_end());
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_tail_survives_its_container_and_a_restart_of_each_manager() {
    let mut stage = Stage::with(&["a"]).await;
    // It prints after an idle time and never exits, so only its shim can have told the runner.
    let script = format!("sleep 2; seq 3; echo last words >&2; sleep 3; touch /tmp/printed; {IDLE}");
    stage.deploy("service", &script, json!({})).await;
    stage
        .shows("a", "ls /tmp /data/logs/.changed | grep -v : | xargs", "printed")
        .await;
    stage.deploy("job", "seq 40000", json!({"kind": "job"})).await;
    stage.reaches("job", AgentState::Stopped, "status 0").await;
    stage.add("b", "").await;
    docker(&["kill", &stage.on_engine("a")]).unwrap();
    stage.shows("b", "ls /tmp", "printed").await;

    assert_eq!(stage.ok("agent logs service --previous").await, "1\n2\n3\n");
    for words in ["the managers retained", "last words", "any later lines"] {
        stage.fails("agent logs service --previous", 0, words).await;
    }
    assert_eq!(stage.ok("agent logs job --tail 2").await, "39999\n40000\n");
    let tail = stage.ok("agent logs job").await;
    let numbers: Vec<u32> = tail.lines().map(|line| line.parse().unwrap()).collect();
    assert!((7000..7100).contains(&numbers.len()), "{}", numbers.len());
    assert!(numbers.iter().copied().eq(numbers[0]..=40000));

    stage.ok("container rm a").await;
    for at in 0..3 {
        let copies = |stage: &Stage| stage.cluster.log(at).matches("copied retained output").count();
        let before = copies(&stage);
        stage.cluster.kill(at);
        let log = log_at(&stage, (at + 1) % 3, "job").await;
        assert!(log.contains("has been removed") && log.contains("40000\nthe process ended"));
        stage.cluster.restart(at);
        stage.cluster.serving().await;
        let has_copied = async || copies(&stage) > before;
        stage
            .cluster
            .eventually("the manager has caught up", has_copied)
            .await;
    }
    assert_eq!(stage.ok("agent logs job").await, tail);
}

/// The label of a pool's containers. Dropping it removes those that a failed test has left.
struct PoolLabel(String);

impl PoolLabel {
    fn containers(&self) -> String {
        docker(&["ps", "--all", "--quiet", "--filter", &format!("label={}", self.0)]).unwrap_or_default()
    }
}

impl Drop for PoolLabel {
    fn drop(&mut self) {
        for id in self.containers().lines() {
            let _ = docker(&["rm", "--force", "--volumes", id]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_output_of_a_job_outlives_its_pool_container() {
    let label = PoolLabel(format!("test={:016x}", rand::random::<u64>()));
    let managers = Cluster::of(3)
        .set("adoption.enabled", true)
        .set("adoption.binary", QUORATE)
        .set("adoption.selector", &label.0);
    let stage = Stage::of(managers).await;
    let engine = EngineRequest {
        name: "local".parse().unwrap(),
        url: "unix:///var/run/docker.sock".parse().unwrap(),
    };
    stage.client.add_engine(&engine).await.unwrap();
    let pool = json!({
        "name": "workers", "engines": ["local"], "image": stage.image(), "max": 1, "idle_seconds": 1, "network": "host",
        "labels": {"test": label.0.strip_prefix("test=")}, "command": ["/bin/busybox", "sleep", "1000"],
    });
    stage
        .client
        .create_pool(&serde_json::from_value(pool).unwrap())
        .await
        .unwrap();
    stage
        .deploy(
            "job",
            "echo rows; echo broken >&2; exit 3",
            json!({"kind": "job", "restart": "never"}),
        )
        .await;
    stage.reaches("job", AgentState::Failed, "status 3").await;
    let is_removed = async || label.containers().is_empty();
    stage.cluster.eventually("the pool is empty", is_removed).await;
    assert_eq!(stage.ok("agent logs job").await, "rows\n");
    for words in ["the managers retained", "broken", "the process ended"] {
        stage.fails("agent logs job", 0, words).await;
    }
}
