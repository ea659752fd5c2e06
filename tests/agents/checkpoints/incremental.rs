//! Incremental saves of state directories with default settings: going back, damage, quotas and large archives.

use std::{fs, path::PathBuf};

use quorate_client::Page;
use quorate_model::{AgentState, digest};
use serde_json::json;

use crate::{
    stage::{IDLE, Stage},
    support::Cluster,
};

async fn deployed(mut stage: Stage) -> Stage {
    stage.add_process("a").await;
    stage
        .deploy(
            "app",
            IDLE,
            json!({"checkpoint": {"directory": true}, "update": {"settle_seconds": 1}}),
        )
        .await;
    stage
}

async fn inside(stage: &Stage, script: &str) -> String {
    stage.running("app").await;
    stage
        .ok(&format!("agent exec app -- cd $QUORATE_STATE_DIR; {script}"))
        .await
}

async fn write_and_save(stage: &Stage, text: &str) {
    inside(stage, &format!("printf {text} >notes")).await;
    await_saved(stage, text).await;
}

async fn await_saved(stage: &Stage, text: &str) {
    let is_saved = async || {
        String::from_utf8_lossy(&stage.fed("agent checkpoint get app", b"").await.stdout).contains(text)
    };
    stage.cluster.eventually("the write is saved", is_saved).await;
}

/// Pauses the agent, and waits until only the managers have its files.
async fn pause(stage: &Stage) {
    let entry = stage
        .on_disk("app", &inside(stage, "printf %s ${PWD%/*}").await)
        .await;
    stage.ok("agent pause app --wait").await;
    let is_cached = async || !entry.join("owner").exists();
    stage
        .cluster
        .eventually("the directory is released", is_cached)
        .await;
    fs::remove_dir_all(entry).unwrap();
}

/// The blob files of one manager that contain `text`.
pub(super) fn blobs_with(stage: &Stage, manager: usize, text: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(stage.cluster.data_dir(manager).join("blobs"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files
        .filter(|file| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).contains(text))
        .collect()
}

/// Changes `text` in the blobs of some managers, once all managers have it.
async fn damage(stage: &Stage, managers: &[usize], text: &str) {
    let is_everywhere = async || (0..3).all(|at| !blobs_with(stage, at, text).is_empty());
    stage
        .cluster
        .eventually("every manager has the block", is_everywhere)
        .await;
    for file in Vec::from_iter(managers.iter().flat_map(|at| blobs_with(stage, *at, text))) {
        let Ok(mut bytes) = fs::read(&file) else { continue };
        let at = bytes
            .windows(text.len())
            .position(|one| one == text.as_bytes())
            .unwrap();
        bytes[at] ^= 1;
        fs::write(file, bytes).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_the_last_directory_is_reported_and_a_restart_is_not() {
    let stage = deployed(Stage::with_processes(&[]).await).await;
    inside(&stage, "printf thursday >notes").await;
    stage.ok("agent restart app --wait").await;
    write_and_save(&stage, "friday").await;
    assert_eq!(stage.running("app").await.replicas[0].went_back, None);

    // Without its marker, the runner neither saves nor reuses the directory.
    let marker = inside(&stage, "printf %s $PWD.json").await;
    fs::remove_file(stage.on_disk("app", &marker).await).unwrap();
    stage.ok("agent restart app --wait").await;
    assert_eq!(inside(&stage, "cat notes").await, "friday");
    let words = stage.running("app").await.replicas[0]
        .went_back
        .unwrap()
        .describe();
    assert!(words.starts_with("went back to its save of 20"), "{words}");
    stage.needs_attention("state_went_back", &words).await;
    for command in ["events --object app", "agent get app"] {
        assert!(stage.ok(command).await.contains(&words), "{command}");
    }
    let is_counted = async || {
        let metrics = stage.client.get("/metrics").await.unwrap().body;
        String::from_utf8_lossy(&metrics).contains("\nquorate_went_back_replicas 1\n")
    };
    stage.cluster.eventually("the metric counts it", is_counted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_is_fetched_again_and_a_lost_one_leaves_the_earlier_save() {
    let stage = deployed(Stage::with_processes(&[]).await).await;
    inside(&stage, "printf thursday >notes").await;
    pause(&stage).await;
    let list = async || {
        stage
            .client
            .checkpoints_without_digests("app", &Page::default())
            .await
            .unwrap()
            .items
    };
    let earlier = list().await.pop().unwrap();
    damage(&stage, &[0, 1], "thursday").await;
    let archive = stage
        .cluster
        .patient_client(0)
        .read_checkpoint("app", &earlier, drop)
        .await
        .unwrap();
    assert!(String::from_utf8_lossy(&archive).contains("thursday"));

    stage.ok("agent resume app --wait").await;
    assert_eq!(
        inside(&stage, "cat notes; printf friday >notes").await,
        "thursday"
    );
    pause(&stage).await;
    damage(&stage, &[0, 1, 2], "friday").await;
    stage.ok("agent resume app").await;
    stage
        .reaches(
            "app",
            AgentState::Starting,
            "no reachable manager has an intact copy",
        )
        .await;
    stage.ok("agent pause app --wait").await;
    for lost in list().await.iter().filter(|one| one.version > earlier.version) {
        stage.client.delete_checkpoint("app", lost.version).await.unwrap();
    }
    stage.ok("agent resume app --wait").await;
    assert_eq!(inside(&stage, "cat notes").await, "thursday");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_replica_replaces_a_save_that_the_managers_have_lost() {
    let stage = deployed(Stage::with_processes(&[]).await).await;
    write_and_save(&stage, "thursday").await;
    stage
        .ok("agent update app --set checkpoint.every=1h --wait")
        .await;
    damage(&stage, &[0, 1, 2], "thursday").await;
    // The download finds the damage. The replica neither writes nor stops, so nothing else makes it save.
    await_saved(&stage, "thursday").await;
    assert!(
        stage
            .ok("events --object app")
            .await
            .contains("is lost on all managers")
    );
    pause(&stage).await;
    stage.ok("agent resume app --wait").await;
    assert_eq!(inside(&stage, "cat notes").await, "thursday");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_does_not_wait_for_a_save_that_the_managers_have_lost() {
    let mut stage = deployed(Stage::with_processes(&[]).await).await;
    // With another file in an earlier blob, the new save does not happen to recreate the lost one.
    inside(&stage, "printf wednesday >diary").await;
    await_saved(&stage, "wednesday").await;
    inside(&stage, "printf thursday >notes").await;
    // The save at an exit stays in the history when a later one follows it.
    stage.ok("agent restart app --wait").await;
    let origin = stage.running("app").await.replicas[0].container;
    stage.add_process("b").await;
    damage(&stage, &[0, 1, 2], "thursday").await;
    stage.ok("agent migrate app").await;
    stage
        .until("app", |app| app.replicas[0].container != origin)
        .await;
    assert_eq!(inside(&stage, "cat notes").await, "thursday");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_not_given_up_for_a_save_with_unnoticed_damage() {
    let stage = deployed(Stage::with_processes(&[]).await).await;
    write_and_save(&stage, "thursday").await;
    damage(&stage, &[0, 1, 2], "thursday").await;
    pause(&stage).await;
    stage.ok("agent resume app --wait").await;
    assert_eq!(inside(&stage, "cat notes").await, "thursday");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_names_the_largest_file_and_overwritten_blocks_are_released() {
    let stage = deployed(Stage::without_docker(Cluster::of(3).set("blobs.quota", 4_000_000)).await).await;
    inside(
        &stage,
        "mkdir -p ~/.cache; head -c 5000000 /dev/urandom >~/.cache/video; mv ~/.cache/video .",
    )
    .await;
    stage.needs_attention("state_not_saved", "video").await;
    assert_eq!(inside(&stage, "wc -c <video; rm video").await.trim(), "5000000");
    // Together these exceed the quota.
    for round in 0..10 {
        inside(&stage, "head -c 500000 /dev/urandom >photo").await;
        write_and_save(&stage, &format!("round-{round}")).await;
    }
    stage.until("app", |app| !app.reason.contains("not saved")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn put_accepts_a_large_archive_that_get_returned() {
    let stage = deployed(Stage::with_processes(&[]).await).await;
    inside(
        &stage,
        "printf good >notes; truncate -s 65M database; echo end >>database",
    )
    .await;
    stage.ok("agent restart app --wait").await;
    stage.ok("agent checkpoint get app --out earlier.tar").await;
    let archive = digest::of(fs::File::open(stage.cluster.bundle().join("earlier.tar")).unwrap()).unwrap();
    let is_listed = async || {
        let listed = stage.client.checkpoints("app", &Page::default()).await;
        listed.is_ok_and(|list| {
            list.items
                .iter()
                .any(|one| (one.bytes, &one.sha256) == (archive.bytes, &archive.id.to_string()))
        })
    };
    stage
        .cluster
        .eventually("the list has the archive's digest", is_listed)
        .await;

    inside(&stage, "printf bad >notes; rm database").await;
    pause(&stage).await;
    stage.ok("agent checkpoint put app earlier.tar").await;
    stage.ok("agent resume app --wait").await;
    assert_eq!(inside(&stage, "cat notes; tail -c 4 database").await, "goodend\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_saved_file_makes_room_for_a_large_change() {
    let stage = deployed(Stage::without_docker(Cluster::of(3).set("blobs.quota", 6_000_000)).await).await;
    let create = |name, bytes| {
        format!("mkdir -p ~/.cache; head -c {bytes} /dev/urandom >~/.cache/new; mv ~/.cache/new {name}")
    };
    inside(&stage, &create("video", 5_000_000)).await;
    stage.ok("agent restart app --wait").await;
    inside(&stage, &create("photo", 2_000_000)).await;
    stage.needs_attention("state_not_saved", "video").await;
    inside(&stage, "rm video").await;
    stage.until("app", |app| !app.reason.contains("not saved")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoint_file_is_an_archive_of_the_directory_at_each_start() {
    const IN_FILE: &str = "tar -xOf $QUORATE_CHECKPOINT notes";
    let mut stage = deployed(Stage::with_processes(&[]).await).await;
    inside(&stage, "printf thursday >notes").await;
    stage.ok("agent restart app --wait").await;
    assert_eq!(inside(&stage, IN_FILE).await, "thursday");

    stage.add_process("b").await;
    stage.ok("container cordon a").await;
    pause(&stage).await;
    stage.ok("agent resume app --wait").await;
    assert_eq!(
        inside(&stage, &format!("{IN_FILE}; printf friday >notes")).await,
        "thursday"
    );
    stage.ok("agent restart app --wait").await;
    assert_eq!(inside(&stage, "cat notes").await, "friday");
    assert_eq!(inside(&stage, IN_FILE).await, "friday");
}
