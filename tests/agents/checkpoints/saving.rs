//! Checkpoints: through the local API, through the command line, and as files on the managers.

use std::{collections::BTreeSet, fs, path::PathBuf};

use quorate_client::types::CheckpointView;
use quorate_model::AgentState;
use serde_json::json;

use super::recovery::others_join;
use crate::{
    processes::local_api::LocalApi,
    stage::{IDLE, Stage},
    support::Cluster,
};

/// Prints the SHA-256 of the checkpoint that it was started with.
const SUMS: &str = "sha256sum <$QUORATE_CHECKPOINT; exec sleep 1000";

impl LocalApi {
    async fn put(&self, headers: &str, body: &[u8]) -> u16 {
        self.call("PUT /v1/checkpoint", headers, body).await.0
    }
}

async fn listed(stage: &Stage, name: &str) -> Vec<CheckpointView> {
    let mut all = stage
        .client
        .checkpoints(name, &Default::default())
        .await
        .unwrap()
        .items;
    all.sort_by_key(|one| one.version);
    all
}

fn blobs(stage: &Stage, at: usize) -> PathBuf {
    stage.cluster.data_dir(at).join("blobs")
}

/// Waits until each manager has the files of an agent's checkpoints, and no others.
async fn all_hold_just(stage: &Stage, name: &str) {
    let names = listed(stage, name).await.into_iter().map(|one| one.sha256);
    let names: BTreeSet<_> = names.chain(["partial".into()]).collect();
    let files = |at| {
        fs::read_dir(blobs(stage, at))
            .into_iter()
            .flatten()
            .map(|file| file.unwrap().file_name().into_string().unwrap())
    };
    let hold = async || (0..3).all(|at| BTreeSet::from_iter(files(at)) == names);
    stage
        .cluster
        .eventually("all managers hold just these", hold)
        .await;
}

/// Gives an agent that is paused a checkpoint of so many random bytes.
async fn give(stage: &Stage, name: &str, bytes: usize) -> (Vec<u8>, CheckpointView) {
    let (path, mut content) = (stage.cluster.bundle().join("given"), vec![0; bytes]);
    rand::fill(&mut content[..]);
    fs::write(path, &content).unwrap();
    stage.ok(&format!("agent checkpoint put {name} given")).await;
    (content, listed(stage, name).await.pop().unwrap())
}

async fn starts_with(stage: &Stage, name: &str, checkpoint: &CheckpointView) {
    stage.running(name).await;
    let says = async || {
        stage
            .ok(&format!("agent logs {name}"))
            .await
            .contains(&checkpoint.sha256)
    };
    stage.cluster.eventually("it has its checkpoint", says).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_saves_on_conditions_and_within_bounds_and_old_ones_are_collected() {
    let mut stage = Stage::without_docker(Cluster::of(3).set("blobs.quota", "1MiB")).await;
    stage.add_process("a").await;
    let fields = json!({"local_api": "loopback", "checkpoint": {"keep": 2, "every_seconds": 1}});
    stage
        .deploy("one", &format!("cat $QUORATE_CHECKPOINT; echo; {IDLE}"), fields)
        .await;
    stage.running("one").await;
    let api = LocalApi::of(&stage, "one").await;
    assert_eq!(api.call("GET /v1/checkpoint", "", b"").await.0, 404);
    assert_eq!(
        api.call("GET /v1/checkpoint/wanted", "", b"").await,
        (200, r#"{"last":false}"#.into())
    );
    assert_eq!(api.put("If-None-Match: *\r\n", b"first").await, 200);
    let first = format!("If-Match: \"{}\"\r\n", listed(&stage, "one").await[0].version);
    for (headers, body, status) in [
        ("If-None-Match: *\r\n", b"again".as_slice(), 412),
        (&first, b"second", 200),
        (&first, b"late", 412),
        ("", b"", 400),
        ("Content-Length: 67108865\r\n", b"", 413),
        ("", &vec![1; 2 << 20], 409),
        ("", b"third", 200),
    ] {
        assert_eq!(api.put(headers, body).await, status, "{headers}");
    }
    assert_eq!(
        api.call("GET /v1/checkpoint", "", b"").await,
        (200, "third".into())
    );
    let kept = listed(&stage, "one").await;
    assert_eq!(Vec::from_iter(kept.iter().map(|one| one.bytes)), [6, 5]);
    assert_eq!(
        stage
            .ok(&format!("agent checkpoint get one {}", kept[0].version))
            .await,
        "second"
    );
    stage.fails("agent checkpoint put one ca.pem", 4, "pause").await;

    stage.ok("agent restart one --wait").await;
    stage
        .cluster
        .eventually("it has it", async || {
            stage.ok("agent logs one").await == "third\n"
        })
        .await;
    all_hold_just(&stage, "one").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_checkpoint_is_fetched_and_mended_and_nobody_starts_without_it() {
    let mut stage = Stage::with(&["a"]).await;
    stage.deploy("one", SUMS, json!({"checkpoint": {}})).await;
    stage.ok("agent pause one --wait").await;
    stage.cluster.kill(0);
    let (content, large) = give(&stage, "one", 9 << 20).await;
    stage.cluster.restart(0);
    all_hold_just(&stage, "one").await;

    let files = [0, 1, 2].map(|at| blobs(&stage, at).join(&large.sha256));
    let damage = |at: usize| fs::write(&files[at], vec![0; content.len()]).unwrap();
    damage(1);
    let second = stage.cluster.patient_client(1);
    assert!(second.read_checkpoint("one", &large, |_| {}).await.unwrap() == content);
    assert!(fs::read(&files[1]).unwrap() == content);
    assert!(stage.ok("cluster status").await.contains("found 1 damaged"));

    (0..3).for_each(damage);
    stage.ok("agent resume one").await;
    stage.reaches("one", AgentState::Starting, "an intact copy").await;
    assert_eq!(stage.inside("a", "pidof sleep | wc -w"), "0");
    stage.cluster.kill(2);
    fs::write(&files[2], &content).unwrap();
    stage.cluster.restart(2);
    starts_with(&stage, "one", &large).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_backup_is_restored_onto_empty_managers_and_what_runs_is_taken_up() {
    let mut stage = Stage::with(&["a"]).await;
    stage.ok("cluster liveness set --lost 15s --fence 15s").await;
    assert!(stage.fed("secret put key", b"sealed").await.status.success());
    let secrets = json!({"secrets": [{"name": "key", "env": "KEY"}], "checkpoint": {}});
    stage.deploy("one", &format!("echo $KEY; {SUMS}"), secrets).await;
    stage.ok("agent pause one --wait").await;
    let (_, checkpoint) = give(&stage, "one", 1 << 20).await;
    stage
        .deploy(
            "any",
            "exec tail -f /dev/null",
            json!({"on_disconnect": "at_least_once"}),
        )
        .await;
    let (any, process) = (stage.running("any").await, stage.inside("a", "pidof tail"));
    let write = |name: &str, bytes: &[u8]| fs::write(stage.cluster.bundle().join(name), bytes).unwrap();
    write("right", b"correct horse\n");
    write("wrong", b"battery staple\n");
    stage
        .ok("cluster snapshot save whole --passphrase-file right")
        .await;
    let sealed = fs::read(stage.cluster.bundle().join("whole")).unwrap();
    write("cut", &sealed[..sealed.len() - 1]);
    let old = stage.client.cluster_status().await.unwrap().cluster_id;

    let config = stage.cluster.dir.path().join("manager-1/manager.toml");
    let restore = |rest: &str| {
        format!(
            "cluster snapshot restore --config {} --passphrase-file {rest}",
            config.display()
        )
    };
    for at in 0..3 {
        stage.cluster.kill(at);
    }
    stage.fails(&restore("right whole"), 1, "empty").await;
    fs::remove_dir_all(stage.cluster.data_dir(0)).unwrap();
    for (rest, words) in [
        ("wrong whole", "another passphrase"),
        ("right cut", "truncated"),
        ("right whole --cluster other", "does not match --cluster"),
    ] {
        stage.fails(&restore(rest), 1, words).await;
    }
    let began = std::time::Instant::now();
    stage.ok(&restore("right whole")).await;
    stage.cluster.restart(0);
    others_join(&mut stage).await;
    crate::support::figures::show_time(
        "three managers from a backup, with a fence of 15 s",
        began.elapsed(),
    );
    assert_ne!(stage.client.cluster_status().await.unwrap().cluster_id, old);

    // Those that vote have all checkpoints.
    stage.cluster.kill(0);
    stage.ok("agent resume one").await;
    starts_with(&stage, "one", &checkpoint).await;
    assert!(stage.ok("agent logs one").await.starts_with("sealed\n"));
    let now = stage.running("any").await;
    assert_eq!(
        (now.epoch, now.restarts, stage.inside("a", "pidof tail")),
        (any.epoch, 0, process)
    );
}
