//! Lost and damaged blobs.

use std::{fs, path::PathBuf};

use quorate_client::{EventFilter, Page, types::CheckpointView};
use quorate_model::{EventType, digest};
use serde_json::{Value, json};

use crate::stage::{IDLE, Stage};

/// A cluster with a paused agent `shop`.
async fn stage() -> Stage {
    let stage = Stage::with_processes(&[]).await;
    stage.deploy("shop", IDLE, json!({"checkpoint": {}})).await;
    stage.ok("agent pause shop --wait").await;
    stage
}

/// The three files of a blob, once all exist.
async fn files_of(stage: &Stage, content: &[u8]) -> [PathBuf; 3] {
    let name = digest::of(content).unwrap().id.to_string();
    let files = [0, 1, 2].map(|at| stage.cluster.data_dir(at).join("blobs").join(&name));
    let exist = async || files.iter().all(|file| file.exists());
    stage
        .cluster
        .eventually("every manager has the blob", exist)
        .await;
    files
}

async fn checkpoint(stage: &Stage, content: &str) -> (CheckpointView, [PathBuf; 3]) {
    fs::write(stage.cluster.bundle().join("state"), content).unwrap();
    stage.ok("agent checkpoint put shop state").await;
    let all = stage.client.checkpoints("shop", &Page::default()).await.unwrap();
    let latest = all.items.into_iter().max_by_key(|one| one.version).unwrap();
    (latest, files_of(stage, content.as_bytes()).await)
}

fn remove(files: &[PathBuf]) {
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
}

/// Waits until the health check and the metric of every manager report this many losses, and returns the check's lines.
async fn losses(stage: &Stage, count: usize) -> String {
    let mut lines = Vec::new();
    for at in 0..3 {
        let client = stage.cluster.patient_client(at);
        let reported = async || {
            let checks = client.cluster_health().await.unwrap().checks.into_iter();
            lines = checks
                .filter(|check| check.name == "blobs" && !check.healthy)
                .map(|check| check.detail)
                .collect();
            let metrics = client.get("/metrics").await.unwrap().body;
            lines.len() == count
                && String::from_utf8_lossy(&metrics).contains(&format!("\nquorate_blobs_lost {count}\n"))
        };
        stage
            .cluster
            .eventually("the losses are reported", reported)
            .await;
    }
    lines.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn scrubbing_repairs_unread_copies_and_a_loss_is_reported_until_it_is_accepted() {
    let stage = stage().await;
    let (_, repairable) = checkpoint(&stage, "repairable").await;
    let (lost, files) = checkpoint(&stage, "lost").await;
    let (_, replaced) = checkpoint(&stage, "replaced").await;
    fs::write(&repairable[0], "repairablE").unwrap();
    remove(&repairable[1..2]);
    remove(&files);
    remove(&replaced);

    let repaired = async || {
        repairable
            .iter()
            .all(|file| fs::read(file).is_ok_and(|bytes| bytes == b"repairable"))
    };
    stage
        .cluster
        .eventually("both copies are repaired", repaired)
        .await;
    let accept = format!("agent checkpoint rm shop {}", lost.version);
    assert!(losses(&stage, 2).await.contains(&accept));
    stage.fails("cluster health", 1, "not healthy").await;
    stage.needs_attention("data_lost", "2 stored files").await;

    checkpoint(&stage, "replaced").await;
    assert!(losses(&stage, 1).await.contains(&accept));
    stage.ok(&accept).await;
    losses(&stage, 0).await;
    let events = stage
        .client
        .events(&EventFilter::default(), false, &Page::default())
        .await
        .unwrap()
        .items;
    let names = events
        .iter()
        .filter(|one| one.event == EventType::DataLost)
        .map(|one| one.name.as_deref());
    assert_eq!(Vec::from_iter(names), [Some("shop"); 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: takes long"]
async fn a_backup_names_lost_blobs_keeps_the_previous_file_and_can_be_restored() {
    let mut stage = stage().await;
    let (dir, payload) = (stage.cluster.bundle(), "a".repeat(100_000));
    let (lost, files) = checkpoint(&stage, "lost").await;
    checkpoint(&stage, "kept").await;
    fs::write(dir.join("payload"), &payload).unwrap();
    fs::write(dir.join("passphrase"), "correct horse").unwrap();
    stage.ok("hub inbox put ops").await;
    stage.ok("hub send inbox:ops -f payload").await;
    stage.ok("cluster liveness set --self-stop 4s --fence 6s").await;
    let save = "cluster snapshot save backup --passphrase-file passphrase";
    stage.ok(save).await;
    let complete = fs::read(dir.join("backup")).unwrap();

    remove(&files);
    remove(&files_of(&stage, payload.as_bytes()).await);
    let owner = format!("checkpoint {} of shop/1", lost.version);
    stage.fails(save, 0, &owner).await;
    stage.fails(save, 0, "for inbox:ops").await;
    let paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let kept = paths.filter(|path| path.to_string_lossy().contains("backup.before-loss-"));
    assert!(Vec::from_iter(kept.map(|path| fs::read(path).unwrap())) == [complete]);
    let inspected = stage
        .ok("cluster snapshot inspect backup --passphrase-file passphrase -o json")
        .await;
    let inspected: Value = serde_json::from_str(&inspected).unwrap();
    assert_eq!(inspected["missing"].as_array().unwrap().len(), 2);

    (0..3).for_each(|at| stage.cluster.kill(at));
    fs::remove_dir_all(stage.cluster.data_dir(0)).unwrap();
    let config = stage.cluster.dir.path().join("manager-1/manager.toml");
    let restore = format!(
        "cluster snapshot restore backup --passphrase-file passphrase --config {}",
        config.display()
    );
    stage.fails(&restore, 0, &owner).await;
    stage.cluster.restart(0);
    super::recovery::others_join(&mut stage).await;
    assert_eq!(stage.ok("agent checkpoint get shop").await, "kept");
    assert!(losses(&stage, 2).await.contains(&owner));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_is_fetched_before_its_manager_is_removed() {
    // The request goes to manager 1, which first stays and then leaves.
    for leaving in [2, 0] {
        let stage = stage().await;
        let (_, files) = checkpoint(&stage, "the only copy").await;
        let staying = [&files[(leaving + 1) % 3], &files[(leaving + 2) % 3]];
        staying
            .iter()
            .for_each(|file| fs::write(file, "the only copY").unwrap());
        // A manager that removes itself may exit before it answers.
        stage
            .fed(&format!("cluster remove-manager {}", leaving + 1), b"")
            .await;
        let client = stage.cluster.patient_client(1);
        let removed = async || client.managers().await.is_ok_and(|list| list.items.len() == 2);
        stage.cluster.eventually("it is removed", removed).await;
        assert!(
            staying
                .iter()
                .any(|file| fs::read(file).is_ok_and(|bytes| bytes == b"the only copy"))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_manager_that_may_have_the_only_copy_is_removed_only_by_force() {
    let mut stage = stage().await;
    let (only, files) = checkpoint(&stage, "the only copy").await;
    stage.cluster.kill(2);
    remove(&files[..2]);
    stage.ok("agent ls").await;
    let owner = format!("checkpoint {} of shop/1", only.version);
    stage.fails("cluster remove-manager 3", 4, &owner).await;
    stage.ok("cluster remove-manager 3 --force").await;
    let reported =
        async || String::from_utf8_lossy(&stage.fed("cluster health", b"").await.stdout).contains(&owner);
    stage.cluster.eventually("the loss is reported", reported).await;
}
