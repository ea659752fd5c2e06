//! State directories: an unmodified program keeps its files through crashes, moves and the loss of its container.

use quorate::{client::Page, dev::docker::docker, model::AgentState};
use serde_json::json;

use crate::stage::{IDLE, Stage};

async fn logs_end_with(stage: &Stage, agent: &str, expected: &str) {
    let line = format!("agent logs {agent}");
    let logged = async || stage.fed(&line, b"").await.stdout.ends_with(expected.as_bytes());
    stage.cluster.eventually(expected, logged).await;
}

async fn latest_version(stage: &Stage, agent: &str) -> u64 {
    let all = stage
        .client
        .checkpoints(agent, &Page::default())
        .await
        .unwrap()
        .items;
    all.last().map_or(0, |latest| latest.version)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn files_follow_a_replica_through_a_crash_a_move_and_a_killed_container() {
    let stage = Stage::with(&["a", "b"]).await;
    let script = "cd $QUORATE_STATE_DIR; trap 'printf stop, >>log; exit' TERM; printf start, >>log; \
        [ -d sub ] || { mkdir sub; head -c 3000000 /dev/urandom >sub/big; md5sum sub/big >sum; ln -s sub link; exit 1; }; \
        md5sum -sc sum && touch link/mine && echo $(cat log); sleep 1000 & wait";
    stage
        .deploy(
            "app",
            script,
            json!({"checkpoint": {"directory": true, "every_seconds": 3600}}),
        )
        .await;
    logs_end_with(&stage, "app", "start,start,\n").await;
    let stored = async || stage.client.cluster_status().await.unwrap().blobs.bytes;
    let once = stored().await;
    assert!(once > 3_000_000, "{once}");

    stage.ok("agent migrate app").await;
    logs_end_with(&stage, "app", "start,start,stop,start,\n").await;
    assert!(stored().await < 2 * once, "unchanged chunks are shared");

    // Only a periodic save can capture what the running process has written.
    let before = latest_version(&stage, "app").await;
    stage
        .deploy(
            "app",
            script,
            json!({"checkpoint": {"directory": true, "every_seconds": 1}}),
        )
        .await;
    let saved = async || latest_version(&stage, "app").await > before;
    stage.cluster.eventually("a periodic save", saved).await;
    let container = stage.running("app").await.container_name.unwrap();
    docker(&["kill", &stage.on_engine(&container)]).unwrap();
    logs_end_with(&stage, "app", "start,start,stop,start,start,\n").await;

    let archive = stage.cluster.dir.path().join("state.tar");
    stage
        .ok(&format!("agent checkpoint get app --out {}", archive.display()))
        .await;
    let listed = std::process::Command::new("tar")
        .arg("-tf")
        .arg(archive)
        .output()
        .unwrap();
    assert_eq!(listed.stdout, b"link\nlog\nsub\nsub/big\nsub/mine\nsum\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_job_saves_before_it_is_done_and_a_failed_save_is_reported() {
    let stage = Stage::with(&["a"]).await;
    let job = "agent run --name job --set checkpoint.directory=true -- cd $QUORATE_STATE_DIR; printf x >>runs; cat runs";
    assert_eq!(stage.ok(job).await, "x");
    assert!(latest_version(&stage, "job").await > 0);
    assert_eq!(stage.ok(job).await, "xx");

    let script = format!("truncate -s 2G $QUORATE_STATE_DIR/huge; {IDLE}");
    stage
        .deploy(
            "big",
            &script,
            json!({"checkpoint": {"directory": true, "every_seconds": 1}}),
        )
        .await;
    stage
        .reaches(
            "big",
            AgentState::Running,
            "not saved: the files exceed the limit of 1024 MiB",
        )
        .await;
    stage.inside("a", "rm /data/agents/*/state/huge");
    stage
        .until("big", |agent| !agent.reason.contains("not saved"))
        .await;
    assert_eq!(stage.running("big").await.restarts, 0);
}
