//! Small saves that travel in the log, while managers fall behind and crash.
//!
//! The test plays the agent's server, and writes its files. The agent saves by itself only once an hour.

use std::{fs, os::unix::process::ExitStatusExt, path::PathBuf};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::Instant};

use super::incremental::blobs_with;
use crate::{
    stage::{IDLE, Stage},
    streams::proxy_ends::{Caller, Target},
    support::{Cluster, PATIENCE, load::Load, setup::Setup},
};

struct Scene {
    stage: Stage,
    dir: PathBuf,
    _server: Target,
    written: u32,
    acknowledged: Vec<String>,
}

impl Scene {
    async fn new(managers: Setup) -> Self {
        let mut stage = Stage::without_docker(managers).await;
        stage.add_process("a").await;
        let server = Target::default();
        let app = json!({
            "checkpoint": {"directory": true, "every_seconds": 3600},
            "any_listener": true, "ports": [server.listen().await],
        });
        stage.deploy("app", IDLE, app).await;
        stage.running("app").await;
        let dir = stage.exec("app", "printf %s $QUORATE_STATE_DIR").await;
        Self {
            dir: stage.on_disk("app", &dir).await,
            stage,
            _server: server,
            written: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Writes a file, and requests a response through one manager. Returns whether that was delivered.
    async fn write(&mut self, through: usize) -> bool {
        self.written += 1;
        let text = format!("[note {}]", self.written);
        fs::write(self.dir.join(self.written.to_string()), &text).unwrap();
        let caller = Caller::of_manager(&self.stage, through);
        let answer = caller.get("/api/v1/agents/app/proxy", &[]).await;
        let is_delivered = answer.status == 200;
        self.acknowledged.extend(is_delivered.then_some(text));
        is_delivered
    }

    async fn write_until_delivered(&mut self, through: usize) {
        let deadline = Instant::now() + PATIENCE;
        while !self.write(through).await {
            assert!(Instant::now() < deadline, "no response is delivered");
        }
    }

    async fn assert_all_saved(&self, at: usize) {
        let download = || {
            let mut command = self.stage.cluster.command(at);
            command
                .args(["agent", "checkpoint", "get", "app"])
                .output()
                .unwrap()
        };
        let is_served = async || download().status.success();
        self.stage
            .cluster
            .eventually("the save is served", is_served)
            .await;
        let archive = String::from_utf8_lossy(&download().stdout).into_owned();
        let lost = Vec::from_iter(self.acknowledged.iter().filter(|text| !archive.contains(*text)));
        assert!(lost.is_empty(), "manager {at} lacks {lost:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_write_needs_no_blob_and_reaches_a_follower_in_a_snapshot() {
    let short_log = Cluster::of(3)
        .set("raft.snapshot_every", 150)
        .set("raft.keep_logs", 20);
    let mut scene = Scene::new(short_log).await;
    let leader = scene.stage.cluster.leader().await;
    let away = (leader + 1) % 3;
    scene.stage.cluster.kill(away);
    for _ in 0..10 {
        scene.write_until_delivered(leader).await;
    }
    let last = scene.acknowledged.last().unwrap();
    assert_eq!(blobs_with(&scene.stage, leader, last), [""; 0].map(PathBuf::from));

    // Raft purges in batches of 1,024 entries.
    let load = Load::start(&scene.stage.cluster, 24);
    load.more(&scene.stage.cluster, 1_400).await;
    load.finish().await;
    scene.stage.cluster.restart(away);
    scene.assert_all_saved(away).await;

    scene.write_until_delivered(leader).await;
    // Without its runner, only the managers can have the files.
    scene.stage.processes[0].signal(Signal::SIGSTOP);
    (0..3).for_each(|at| scene.stage.cluster.kill(at));
    (0..3).for_each(|at| scene.stage.cluster.restart(at));
    for at in 0..3 {
        scene.assert_all_saved(at).await;
    }
    scene.stage.processes[0].signal(Signal::SIGCONT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_restored_to_a_save_that_is_still_in_the_state() {
    let mut scene = Scene::new(Cluster::of(3)).await;
    for _ in 0..3 {
        scene.write_until_delivered(0).await;
    }
    // The save after an exit stays in the history, with the deltas before it.
    scene.stage.ok("agent restart app --wait").await;
    let saves = scene.stage.ok("agent checkpoint ls app -o json").await;
    let saves: Value = serde_json::from_str(&saves).unwrap();
    let version = &saves["items"].as_array().unwrap().last().unwrap()["version"];
    scene.stage.exec("app", "rm $QUORATE_STATE_DIR/[0-9]").await;
    scene.stage.ok(&format!("agent restore app --to {version}")).await;
    scene.stage.running("app").await;
    let notes = scene.stage.exec("app", "cat $QUORATE_STATE_DIR/[0-9]").await;
    assert_eq!(notes.trim(), scene.acknowledged.concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_upload_is_saved_before_it_has_ended() {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    stage.add_process("a").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let app = json!({
        "checkpoint": {"directory": true, "every_seconds": 3600},
        "any_listener": true, "ports": [listener.local_addr().unwrap().port()],
    });
    stage.deploy("app", IDLE, app).await;
    stage.running("app").await;
    let dir = stage.exec("app", "printf %s $QUORATE_STATE_DIR").await;
    let path = stage.on_disk("app", &dir).await.join("upload");
    // The server never responds, so no output asks for a save.
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let mut file = tokio::fs::File::create(&path).await.unwrap();
            tokio::spawn(async move { tokio::io::copy(&mut connection, &mut file).await });
        }
    });
    let caller = Caller::of_manager(&stage, 0);
    let upload = caller.send(
        "PUT",
        "/api/v1/agents/app/proxy",
        &[],
        vec![b'x'; 30 << 20].into(),
    );
    let has_part = async || stage.fed("agent checkpoint get app", b"").await.stdout.len() > 1 << 20;
    tokio::select! {
        response = upload => panic!("{response:?}"),
        () = stage.cluster.eventually("a part of the upload is saved", has_part) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn no_inline_save_is_lost_when_the_leader_crashes_at_a_failpoint() {
    let mut scene = Scene::new(Cluster::of(3)).await;
    for point in ["append", "fsync", "fsynced", "apply", "applied"] {
        let victim = (scene.stage.cluster.leader().await + 1) % 3;
        let other = (victim + 1) % 3;
        let cluster = &mut scene.stage.cluster;
        cluster.kill(victim);
        cluster.set_env(victim, "FAILPOINTS", Some(&format!("{point}=60*off->return")));
        cluster.restart(victim);
        let client = cluster.client(other);
        let deadline = Instant::now() + PATIENCE;
        let ended = loop {
            if let Some(status) = scene.stage.cluster.ended(victim) {
                break status;
            }
            assert!(Instant::now() < deadline, "the manager never reached `{point}`");
            // It is refused until the victim is up.
            let _ = client.transfer_leadership(Some(victim as u64 + 1)).await;
            for _ in 0..10 {
                scene.write(other).await;
            }
        };
        assert_eq!(ended.signal(), Some(Signal::SIGABRT as i32), "{point}");
        scene.stage.cluster.set_env(victim, "FAILPOINTS", None);
        scene.stage.cluster.restart(victim);
        scene.write_until_delivered(other).await;
        scene.assert_all_saved(victim).await;
    }
}
