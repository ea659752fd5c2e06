//! State directories: an unmodified program keeps its files through crashes, moves and the loss of its container.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate::dev::docker::docker;
use quorate_client::Page;
use quorate_model::AgentState;
use serde_json::json;

use crate::{
    checkpoints::restores,
    stage::{IDLE, Stage},
    support::Cluster,
};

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
    let kept_files = ".quorate-files\n.quorate-files/home\n.quorate-files/replaced\n";
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert_eq!(
        listed.replace(kept_files, ""),
        "link\nlog\nsub\nsub/big\nsub/mine\nsum\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_job_saves_before_it_is_done_and_a_failed_save_is_reported() {
    let stage = Stage::with(&["a"]).await;
    let job = "agent run --name job --set checkpoint.directory=true -- cd $QUORATE_STATE_DIR; printf x >>runs; cat runs";
    assert_eq!(stage.ok(job).await, "x");
    assert!(latest_version(&stage, "job").await > 0);
    assert_eq!(stage.ok(job).await, "xx");

    let script = format!("truncate -s 11G $QUORATE_STATE_DIR/huge; {IDLE}");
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
            "not saved: the files exceed the limit of 10 GiB",
        )
        .await;
    // The next process has another user, and must be able to write to the directory that it takes over.
    stage.ok("agent update big --user 1234 --wait").await;
    stage
        .ok("agent exec big -- echo x >>$QUORATE_STATE_DIR/huge")
        .await;
    let failing = stage.reaches("big", AgentState::Running, "not saved").await;
    let why = failing.replicas[0].save_failure.as_deref();
    assert!(
        why.is_some_and(|why| why.starts_with("the files exceed")),
        "{why:?}"
    );
    stage.inside("a", "rm /data/agents/replicas/*/state/huge");
    stage
        .until("big", |agent| !agent.reason.contains("not saved"))
        .await;
    assert_eq!(stage.running("big").await.restarts, 0);
}

/// The state directory of the running process of `app`.
async fn directory(stage: &Stage) -> PathBuf {
    stage.running("app").await;
    let path = stage.ok("agent exec app -- printf %s $QUORATE_STATE_DIR").await;
    stage.on_disk("app", &path).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_saved_outlasts_a_move_and_an_update() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let every = |seconds: u32| json!({"checkpoint": {"directory": true, "every_seconds": seconds}});
    stage.deploy("app", IDLE, every(3600)).await;
    let path = directory(&stage).await;
    fs::write(path.join("notes"), "friday").unwrap();
    fs::File::create(path.join("huge"))
        .unwrap()
        .set_len(11 << 30)
        .unwrap();

    stage.fails("agent migrate app", 1, "could not be saved").await;
    stage
        .needs_attention("state_not_saved", "exists only in container")
        .await;
    stage.deploy("app", IDLE, every(1)).await;
    stage.ok("agent update app --env A=1 --wait").await;
    assert_eq!(directory(&stage).await, path);
    stage.reaches("app", AgentState::Running, "not saved").await;
    assert!(!stage.fed("cluster health", b"").await.status.success());

    fs::remove_file(path.join("huge")).unwrap();
    let is_healthy = async || stage.fed("cluster health", b"").await.status.success();
    stage.cluster.eventually("a save succeeds", is_healthy).await;
    stage.ok("agent migrate app").await;
    assert_eq!(
        fs::read(directory(&stage).await.join("notes")).unwrap(),
        b"friday"
    );
    stage.ok("agent rm app --yes").await;
    let is_deleted = async || !path.exists();
    stage
        .cluster
        .eventually("the old copy is deleted", is_deleted)
        .await;
}

/// Changes the boot id that is recorded for a directory.
fn pretend_reboot(directory: &Path) {
    let marker = directory.with_extension("json");
    let text = fs::read_to_string(&marker).unwrap();
    fs::write(marker, text.replace(r#""boot":""#, r#""boot":"before "#)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_from_before_a_reboot_is_used() {
    let stage = Stage::with_processes(&["a"]).await;
    pretend_reboot(&deploy_with_notes(&stage).await);
    stage.ok("agent restart app --wait").await;
    assert_eq!(notes(&stage).await, "friday");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_reboot_an_unsynced_directory_is_set_aside_until_its_agent_is_deleted() {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    stage
        .add_process_with("a", |command| {
            command.env("QUORATE_ASSESS_EVERY", "1s");
        })
        .await;
    stage
        .deploy(
            "app",
            IDLE,
            json!({"checkpoint": {"directory": true, "every_seconds": 3600}}),
        )
        .await;
    let path = directory(&stage).await;
    fs::write(path.join("notes"), "torn").unwrap();
    pretend_reboot(&path);
    // As after a disk error.
    let marker = path.with_extension("json");
    let text = fs::read_to_string(&marker).unwrap();
    fs::write(marker, text.replace(r#""synced":true"#, r#""synced":false"#)).unwrap();

    stage.ok("agent restart app --wait").await;
    assert!(!directory(&stage).await.join("notes").exists());
    stage.needs_attention("state_set_aside", "set-aside").await;
    let aside = fs::read_dir(stage.cluster.dir.path().join("a/agents/set-aside"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    assert_eq!(fs::read(aside.join("state/notes")).unwrap(), b"torn");
    stage.ok("agent rm app --wait").await;
    stage
        .cluster
        .eventually("it is deleted", async || !aside.exists())
        .await;
}

/// Deploys `app` without periodic saves, and writes `notes` into its directory.
async fn deploy_with_notes(stage: &Stage) -> PathBuf {
    let fields = json!({"checkpoint": {"directory": true, "every_seconds": 3600, "keep": 1}, "update": {"settle_seconds": 1}});
    let script =
        format!(r#"[ -z "$BROKEN" ] || {{ echo damaged >$QUORATE_STATE_DIR/notes; exit 1; }}; {IDLE}"#);
    stage.deploy("app", &script, fields).await;
    let path = directory(stage).await;
    fs::write(path.join("notes"), "friday").unwrap();
    path
}

async fn notes(stage: &Stage) -> String {
    fs::read_to_string(directory(stage).await.join("notes")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_restores_the_files_that_a_crashing_version_has_damaged() {
    let stage = Stage::with_processes(&["a"]).await;
    deploy_with_notes(&stage).await;
    stage
        .fails("agent update app --env BROKEN=1 --wait", 1, "generation 2 failed")
        .await;
    stage
        .until("app", |app| {
            app.rollout.as_ref().is_some_and(|one| one.state.is_complete())
        })
        .await;
    assert_eq!(notes(&stage).await, "damaged\n");
    assert!(stage.ok("agent checkpoint ls app").await.contains("generation 1"));
    stage.ok("agent rollback app --to 1 --restore-data --wait").await;
    assert_eq!(notes(&stage).await, "friday");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_goes_back_with_a_restored_cluster_and_its_later_files_are_set_aside() {
    let mut stage = Stage::with_processes(&["a"]).await;
    let path = deploy_with_notes(&stage).await;
    stage.ok("agent restart app --wait").await;
    restores::save(&stage).await;
    fs::write(path.join("notes"), "saturday").unwrap();
    restores::restore(&mut stage, "").await;
    assert_eq!(notes(&stage).await, "friday");
    let aside = fs::read_dir(stage.cluster.dir.path().join("a/agents/set-aside")).unwrap();
    let mut files = aside.map(|entry| fs::read(entry.unwrap().path().join("state/notes")).unwrap());
    assert!(files.any(|notes| notes == b"saturday"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_that_health_names_gives_up_an_unsaved_directory() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let path = deploy_with_notes(&stage).await;
    fs::File::create(path.join("huge"))
        .unwrap()
        .set_len(11 << 30)
        .unwrap();
    stage
        .fails("agent migrate app", 1, "quorate cluster health")
        .await;
    let before = stage.running("app").await.container;
    let mut advice = None;
    let has_advice = async || {
        let checks = stage.client.cluster_health().await.unwrap().checks;
        advice = checks.into_iter().find(|check| check.name == "saves");
        advice.is_some()
    };
    stage
        .cluster
        .eventually("health reports the directory", has_advice)
        .await;
    let detail = advice.unwrap().detail;
    stage
        .ok(detail.rsplit_once("`quorate ").unwrap().1.trim_end_matches('`'))
        .await;
    stage
        .until("app", |app| {
            app.state == AgentState::Running && app.container != before
        })
        .await;
}
