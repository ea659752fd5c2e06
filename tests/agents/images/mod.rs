//! Agents that name an `image`, and pools with volumes and changing specs, on the real engine.

mod dockerfile;
mod kept;
mod namespaces;
mod tags;
mod volumes;

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use quorate::dev::docker::docker;
use quorate_client::{Page, types::PoolState};
use quorate_model::AgentState;
use serde_json::json;

use crate::{stage::Stage, support::Cluster};

/// A cluster that adopts the containers with `label`, and an image with an entry point.
struct Fixture {
    stage: Stage,
    label: String,
    image: String,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // The pools would replace their containers.
        (0..3).for_each(|at| self.stage.cluster.kill(at));
        for id in self.containers() {
            let _ = docker(&["rm", "--force", "--volumes", &id]);
        }
        let built = docker(&["images", "--quiet", "--filter", &format!("label={}", self.label)]);
        for id in built.unwrap_or_default().lines() {
            let _ = docker(&["rmi", "--force", id]);
        }
        let _ = docker(&["volume", "rm", "--force", &self.image]);
        let _ = docker(&["rmi", "--force", &self.image]);
    }
}

/// The engine's images of a repository, each with its tag and its id.
fn tags(repository: &str) -> String {
    let list = || {
        docker(&[
            "images",
            "--format",
            "{{.Repository}}:{{.Tag}} {{.ID}}",
            repository,
        ])
    };
    // The containerd image store fails a list if an image is removed meanwhile.
    (0..5)
        .find_map(|_| list().ok())
        .unwrap_or_else(|| list().unwrap())
}

impl Fixture {
    async fn new() -> Self {
        let label = format!("test={:016x}", rand::random::<u64>());
        let binary = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/static/quorate");
        let managers = Cluster::of(3)
            .with_gateways()
            .set("adoption.enabled", true)
            .set("adoption.binary", binary.display())
            .set("adoption.selector", &label)
            .set("adoption.grace", "1s");
        let stage = Stage::of(managers).await;
        let image = format!("{}-app", stage.image());
        // It has no `sleep` on its PATH, and its health check never passes.
        let import = format!(
            r#"tar --owner=0 --group=0 -C image -c . | docker import \
               -c 'ENTRYPOINT ["/bin/sh", "-c", "echo $GREETING $0 in $PWD as $(busybox id -u); exec busybox sleep 1000"]' \
               -c 'CMD ["default"]' -c 'ENV GREETING=hello' -c 'WORKDIR /tmp' \
               -c 'HEALTHCHECK --interval=1s --retries=1 CMD exit 1' - {image}"#
        );
        let mut command = Command::new("sh");
        let made = command
            .args(["-ec", &import])
            .current_dir(stage.cluster.dir.path());
        let made = made.output().unwrap();
        assert!(made.status.success(), "{made:?}");
        stage.ok("engine add local unix:///var/run/docker.sock").await;
        Self { stage, label, image }
    }

    fn containers(&self) -> Vec<String> {
        let filter = format!("label={}", self.label);
        let listed = docker(&["ps", "--all", "--format", "{{.Names}}", "--filter", &filter]);
        listed.unwrap_or_default().lines().map(String::from).collect()
    }

    async fn prints(&self, agent: &str, words: &str) {
        let printed = async || {
            let output = self.stage.fed(&format!("agent logs {agent}"), b"").await;
            String::from_utf8_lossy(&output.stdout).contains(words)
        };
        let what = format!("{agent} prints `{words}`");
        self.stage.cluster.eventually(&what, printed).await;
    }

    /// Deploys with `--wait`, and returns the exit code and standard error.
    async fn deploy(&self, spec: serde_json::Value) -> (Option<i32>, String) {
        let output = self
            .stage
            .fed("agent deploy --wait -f -", spec.to_string().as_bytes())
            .await;
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stderr).into(),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_agent_runs_its_image_in_a_container_that_comes_and_goes_with_it() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, image } = &fixture;
    let (code, said) = fixture.deploy(json!({"name": "web", "image": image})).await;
    assert!(code != Some(0) && said.contains("no image policy"), "{said}");
    // Nothing listens on that port, and no registry is contacted.
    let missing = "127.0.0.1:1/none";
    let policy =
        format!("--engine local --max 2 --network host --label {label} --allow {image} --allow {missing}");
    stage.ok(&format!("pool images {policy}")).await;
    assert!(stage.ok("pool images").await.contains(missing));
    let (code, said) = fixture.deploy(json!({"name": "web", "image": "other"})).await;
    assert!(
        code != Some(0) && said.contains("`other` is not allowed"),
        "{said}"
    );

    for spec in [
        json!({"name": "web", "image": image}),
        json!({"name": "args", "image": image, "args": ["given"], "user": "app"}),
        json!({"name": "own", "image": image, "command": "sh", "args": ["-c", "echo own command"], "kind": "job"}),
    ] {
        let (code, said) = fixture.deploy(spec).await;
        assert_eq!(code, Some(0), "{said}");
    }
    fixture.prints("web", "hello default in /tmp as ").await;
    fixture.prints("args", "hello given in /tmp as 1234").await;
    fixture.prints("own", "own command").await;
    let [container] = &fixture.containers()[..] else {
        panic!(
            "the agents of one image share a container: {:?}",
            fixture.containers()
        );
    };
    let processes = docker(&["top", container]).unwrap();
    let sleeping = processes
        .lines()
        .filter(|line| line.ends_with(" busybox sleep 1000"));
    assert_eq!(sleeping.count(), 2, "{processes}");
    stage.deploy("plain", "true", json!({})).await;
    stage.reaches("plain", AgentState::Pending, "reserved").await;
    let (code, said) = fixture.deploy(json!({"name": "lost", "image": missing})).await;
    assert!(code == Some(1) && said.contains("cannot be pulled"), "{said}");

    stage.ok("agent rm args own plain lost --yes").await;
    stage.ok("pool images --as-image-user true").await;
    fixture.prints("web", "hello default in /tmp as 0").await;
    stage.ok("agent rm web --yes").await;
    let is_clean = async || {
        let pools = stage.client.pools(&Page::default()).await;
        pools.is_ok_and(|pools| pools.items.is_empty()) && fixture.containers().is_empty()
    };
    stage
        .cluster
        .eventually("pools and containers are removed", is_clean)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_mounts_volumes_and_replaces_its_container_only_with_one_that_works() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, image } = &fixture;
    let models = tempfile::tempdir().unwrap();
    fs::write(models.path().join("name"), "large\n").unwrap();
    fs::set_permissions(models.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(models.path().join("name"), fs::Permissions::from_mode(0o644)).unwrap();
    stage
        .ok(&format!(
            "pool create workers --engine local --image {} --max 1 --network host --label {label} --env ROUND=1 \
             --volume {image}:/tmp --volume {}:/models:ro -- exec busybox sleep 1000",
            stage.image(),
            models.path().display()
        ))
        .await;
    stage
        .fails("pool update workers --volume v:/.quorate", 2, "`target`")
        .await;
    let script =
        "echo $ROUND > /tmp/$ROUND; echo $(busybox cat /models/name /tmp/[12]); exec busybox sleep 1000";
    stage.deploy("work", script, json!({})).await;
    stage.running("work").await;
    fixture.prints("work", "large 1").await;
    let first = fixture.containers();
    assert!(docker(&["exec", &first[0], "busybox", "touch", "/models/x"]).is_err());

    let epoch = stage.running("work").await.replicas[0].epoch;
    stage.ok("pool update workers --network no-such-network").await;
    let is = async |state| {
        stage
            .client
            .pool("workers")
            .await
            .is_ok_and(|pool| pool.state == state)
    };
    stage
        .cluster
        .eventually("the pool fails", async || is(PoolState::Failing).await)
        .await;
    assert_eq!(stage.running("work").await.replicas[0].epoch, epoch);

    stage.ok("pool update workers --network host --env ROUND=2").await;
    fixture.prints("work", "large 1 2").await;
    let is_replaced = async || {
        let now = fixture.containers();
        now.len() == 1 && now != first && is(PoolState::Steady).await
    };
    stage
        .cluster
        .eventually("the old container is removed", is_replaced)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_shrinks_to_zero_while_its_agent_sleeps_and_grows_for_a_message() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, .. } = &fixture;
    let pool = format!(
        "--engine local --image {} --max 1 --network host --label {label}",
        stage.image()
    );
    stage
        .ok(&format!(
            "pool create workers {pool} --idle 1s -- exec busybox sleep 1000"
        ))
        .await;
    stage
        .deploy("work", "exec busybox sleep 1000", json!({"sleep_after": "1s"}))
        .await;
    stage.until("work", |agent| agent.sleeping).await;
    let is_empty = async || fixture.containers().is_empty();
    stage.cluster.eventually("the pool is empty", is_empty).await;
    stage.ok("hub send work hello").await;
    stage.running("work").await;
    assert_eq!(fixture.containers().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_keeps_a_dead_container_whose_state_directory_was_not_saved() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, image } = &fixture;
    let policy = format!("--engine local --max 1 --network host --label {label} --allow {image}");
    stage.ok(&format!("pool images {policy}")).await;
    let script = "cd $QUORATE_STATE_DIR; echo only copy > note; busybox truncate -s 11G big; echo $PWD; exec busybox sleep 1000";
    let checkpoint = json!({"directory": true, "every_seconds": 1});
    let spec = json!({"name": "notes", "image": image, "command": "sh", "args": ["-c", script], "checkpoint": checkpoint});
    let (code, said) = fixture.deploy(spec).await;
    assert_eq!(code, Some(0), "{said}");
    let is_failing = async || {
        let health = stage.fed("cluster health", b"").await;
        String::from_utf8_lossy(&health.stdout).contains("exists only in container")
    };
    stage.cluster.eventually("the saves fail", is_failing).await;
    let (logs, name) = (stage.ok("agent logs notes").await, fixture.containers().remove(0));
    let directory = logs.lines().find(|line| line.starts_with('/')).unwrap();

    docker(&["kill", &name]).unwrap();
    let kept = format!("{name}-unsaved");
    let is_replaced = async || {
        let all = fixture.containers();
        all.len() == 2 && all.contains(&kept)
    };
    stage
        .cluster
        .eventually("the container is kept", is_replaced)
        .await;
    let copy = stage.cluster.dir.path().join("note");
    docker(&["cp", &format!("{kept}:{directory}/note"), copy.to_str().unwrap()]).unwrap();
    assert_eq!(fs::read_to_string(copy).unwrap(), "only copy\n");
    assert!(stage.ok("events").await.contains(&kept));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_starts_a_dead_container_again_for_the_writes_since_its_last_save() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, image } = &fixture;
    stage
        .ok(&format!(
            "pool images --engine local --max 2 --network host --label {label} --allow {image}"
        ))
        .await;
    let script =
        "cd $QUORATE_STATE_DIR; echo row >> note; echo has $(busybox cat note).; exec busybox sleep 1000";
    let checkpoint = json!({"directory": true, "every_seconds": 3600});
    let spec = json!({"name": "notes", "image": image, "command": "sh", "args": ["-c", script], "checkpoint": checkpoint});
    let (code, said) = fixture.deploy(spec).await;
    assert_eq!(code, Some(0), "{said}");
    fixture.prints("notes", "has row.").await;
    let name = fixture.containers().remove(0);

    docker(&["kill", &name]).unwrap();
    fixture.prints("notes", "has row row.").await;
    assert_eq!(fixture.containers(), [&*name]);
    assert!(stage.running("notes").await.replicas[0].went_back.is_none());

    // With fuse-overlayfs, Docker sometimes fails to delete the root file system, and a second call finishes the removal.
    let remove = || docker(&["rm", "--force", &name]);
    match remove() {
        Err(error) if error.to_string().contains("failed to remove root filesystem") => remove(),
        removed => removed,
    }
    .unwrap();
    stage
        .until("notes", |agent| agent.replicas[0].went_back.is_some())
        .await;
}
