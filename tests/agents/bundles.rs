//! Bundles through the API: uploads, faults, and archives that must not run.

use std::{fs, path::PathBuf};

use quorate_archive::{Attributes, Packer};
use quorate_client::{Client, ClientError};
use quorate_model::{Blob, BundleId, RolloutState, digest};
use rand::Rng;
use serde_json::json;

use crate::{
    checkpoints::restores,
    stage::{IDLE, Stage, epochs},
};

/// An uncompressed archive with the file `version`, and `padding` random bytes.
fn archive(stage: &Stage, version: &str, padding: usize, link: Option<&str>) -> (PathBuf, Blob) {
    let mut packer = Packer::new(Vec::new(), u64::MAX);
    let mut random = vec![0; padding];
    rand::rng().fill_bytes(&mut random);
    for (name, content) in [("padding", &random[..]), ("version", version.as_bytes())] {
        packer
            .file(
                name.as_ref(),
                Attributes::of_bundle(false),
                content.len() as u64,
                content,
            )
            .unwrap();
    }
    if let Some(target) = link {
        packer.link("link".as_ref(), target.as_ref()).unwrap();
    }
    let (bytes, path) = (packer.finish().unwrap(), stage.cluster.dir.path().join(version));
    fs::write(&path, &bytes).unwrap();
    (path, digest::of(&*bytes).unwrap())
}

async fn upload(client: &Client, (path, blob): &(PathBuf, Blob)) -> u64 {
    client.upload_bundle(path, *blob, |_| {}).await.unwrap()
}

async fn deploy(stage: &Stage, archive: &(PathBuf, Blob)) {
    upload(&stage.client, archive).await;
    let fields = json!({"bundles": {"code": BundleId(archive.1.id)}, "update": {"settle_seconds": 1}});
    let script = format!("touch new 2>&- || echo runs $(cat version) read-only; {IDLE}");
    stage.deploy("app", &script, fields).await;
}

async fn prints(stage: &Stage, version: &str) {
    let expected = format!("runs {version} read-only\n");
    let logged = async || stage.fed("agent logs app", b"").await.stdout == expected.as_bytes();
    stage.cluster.eventually(&expected, logged).await;
}

async fn rolled_out(stage: &Stage, state: RolloutState) -> String {
    let agent = stage
        .until("app", |agent| {
            agent
                .rollout
                .as_ref()
                .is_some_and(|rollout| rollout.state == state)
        })
        .await;
    agent.rollout.unwrap().reason.clone()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn code_comes_back_with_a_rollback_after_a_container_and_a_manager_are_killed() {
    let mut stage = Stage::with(&["a", "b"]).await;
    deploy(&stage, &archive(&stage, "one", 3 << 20, None)).await;
    let first = stage.running("app").await.container_name.unwrap();
    prints(&stage, "one").await;
    deploy(&stage, &archive(&stage, "two", 0, None)).await;
    rolled_out(&stage, RolloutState::Done).await;
    prints(&stage, "two").await;
    assert_eq!(stage.running("app").await.container_name.unwrap(), first);

    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    quorate::dev::docker::docker(&["kill", &stage.on_engine(&first)]).unwrap();
    stage
        .until("app", |agent| {
            agent.container_name.as_ref().is_some_and(|name| *name != first)
        })
        .await;
    stage.running("app").await;
    stage.ok("agent rollback app --wait").await;
    prints(&stage, "one").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_backup_holds_the_code_of_earlier_generations_and_state_directories() {
    let mut stage = Stage::with(&["a"]).await;
    let job = "agent run --name job --set checkpoint.directory=true -- cd $QUORATE_STATE_DIR; printf x >>runs; cat runs";
    assert_eq!(stage.ok(job).await, "x");
    deploy(&stage, &archive(&stage, "one", 2 << 20, None)).await;
    stage.running("app").await;
    deploy(&stage, &archive(&stage, "two", 0, None)).await;
    rolled_out(&stage, RolloutState::Done).await;
    restores::save(&stage).await;
    assert_eq!(stage.ok(job).await, "xx");

    stage.inside(
        "a",
        "cd /data/agents/bundles; rm -r $(dirname $(grep -l one */version))",
    );
    restores::restore(&mut stage, "").await;
    stage.running("app").await;
    stage.ok("agent rollback app --wait").await;
    prints(&stage, "one").await;
    assert_eq!(stage.ok(job).await, "xx");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_bundle_that_cannot_be_unpacked_leaves_the_old_process_running() {
    let mut stage = Stage::with(&[]).await;
    stage.add("small", "--tmpfs /data:size=6m,mode=755").await;
    deploy(&stage, &archive(&stage, "one", 0, None)).await;
    let before = epochs(&stage.running("app").await);
    for (bad, expected) in [
        (archive(&stage, "escapes", 0, Some("../..")), "outside the bundle"),
        (archive(&stage, "large", 4 << 20, None), "No space left"),
    ] {
        deploy(&stage, &bad).await;
        let reason = rolled_out(&stage, RolloutState::Reverted).await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(epochs(&stage.running("app").await), before);
    }
    assert_eq!(
        stage.inside("small", "ls /data/agents/bundles | grep -vc boot-id"),
        "1"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_resumes_at_another_manager_and_is_verified() {
    let mut stage = Stage::with_processes(&[]).await;
    let (path, blob) = archive(&stage, "one", 3 << 20, None);
    let (id, bytes) = (BundleId(blob.id), fs::read(&path).unwrap());

    // A file that changes after it was hashed is refused, and nothing of it is kept.
    let mut changed = bytes.clone();
    changed[1000] ^= 1;
    fs::write(&path, changed).unwrap();
    let refused = stage.client.upload_bundle(&path, blob, |_| {}).await.unwrap_err();
    assert!(refused.to_string().contains("does not match"), "{refused}");
    stage.client.bundle(id).await.unwrap_err();

    // A short file interrupts the upload after two parts.
    fs::write(&path, &bytes[..2 << 20]).unwrap();
    stage
        .cluster
        .client(0)
        .upload_bundle(&path, blob, |_| {})
        .await
        .unwrap_err();
    stage.client.download_bundle(id).await.unwrap_err();
    stage.cluster.kill(0);
    stage.cluster.leader().await;
    fs::write(&path, &bytes).unwrap();
    let (client, archive) = (stage.cluster.patient_client(1), (path, blob));
    assert_eq!(upload(&client, &archive).await, blob.bytes - (2 << 20));
    assert_eq!(upload(&client, &archive).await, 0);

    let (mut download, mut downloaded) = (client.download_bundle(id).await.unwrap(), Vec::new());
    while let Some(part) = download.next().await.unwrap() {
        downloaded.extend(part);
    }
    assert!(downloaded == bytes);
    let token = stage
        .ok("token create reader --role viewer -o jsonpath=$.token")
        .await;
    let viewer = stage.cluster.client_as(1, token.trim());
    assert!(viewer.bundle(id).await.unwrap().complete);
    let denied: ClientError = viewer.download_bundle(id).await.unwrap_err();
    assert!(denied.to_string().contains("forbidden"), "{denied}");
}
