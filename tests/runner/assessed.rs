//! What real runner processes find in their containers, and managers keep of it.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate::dev::docker;
use quorate_client::types::{ContainerView, SampleView};
use quorate_model::{ContainerState, HostInfo, Timestamp};

use crate::{
    manager::Manager,
    scripted::{eventually, pid_in},
    support::{QUORATE, process::lives, runner::Runner},
};

/// A runner process with this `PATH`.
fn start(manager: &Manager, path: &Path, settings: &[&str]) -> Runner {
    Runner::start_with(&manager.cluster, "box-1", |command| {
        command.env("PATH", path);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
    })
}

/// Puts a program into a directory, all at once.
fn program(bin: &Path, name: &str, script: &str) -> PathBuf {
    let (file, draft) = (bin.join(name), bin.join(".draft"));
    fs::write(&draft, format!("#!/bin/bash\n{script}\n")).unwrap();
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(&draft, &file).unwrap();
    file
}

async fn assessed(manager: &Manager, what: &str, wanted: impl Fn(&HostInfo) -> bool) -> Arc<HostInfo> {
    let wanted = |found: &ContainerView| found.assessment.as_ref().is_some_and(|found| wanted(found));
    manager.until(what, wanted).await.assessment.unwrap()
}

/// Waits until so many samples were taken in the last hour.
async fn samples(manager: &Manager, at_least: usize) -> Vec<SampleView> {
    let mut taken = Vec::new();
    manager
        .cluster
        .eventually(&format!("{at_least} samples are there"), async || {
            let stats = manager.client.container_stats("box-1", Timestamp(0)).await;
            taken = stats.map(|stats| stats.samples).unwrap_or_default();
            taken.len() >= at_least
        })
        .await;
    taken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_shows_what_its_runner_finds_and_what_changes() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    program(&bin, "python3", "echo Python 3.99.1");
    program(&bin, "java", r#"echo 'openjdk version "17.0.9" 2023-10-17' >&2"#);
    // Whoever answers with a flood, with control characters or with a failure has no version.
    program(&bin, "node", "while :; do echo v20.0.0 v20.0.0 v20.0.0; done");
    program(&bin, "php", r"printf '1.\033[2J\n'");
    program(&bin, "perl", "echo 5.36.0; exit 3");
    let settings = ["assess_every=1s", r#"capabilities=["camera"]"#];
    let runner = start(&manager, &bin, &settings);
    let found = assessed(&manager, "a first look", |_| true).await;
    let versions: Vec<_> = found
        .interpreters
        .iter()
        .map(|(k, v)| (k.as_str(), v.as_str()))
        .collect();
    let expected = [
        ("java", "17.0.9"),
        ("node", ""),
        ("perl", ""),
        ("php", ""),
        ("python3", "3.99.1"),
    ];
    assert_eq!(versions, expected);
    assert_eq!(found.declared, ["camera"]);
    assert!(found.cpus > 0 && found.memory_bytes > 0 && found.disk_bytes > 0 && !found.kernel.is_empty());

    program(&bin, "python3", "echo Python 3.99.2");
    program(&bin, "ruby", "echo ruby 3.1.2p20");
    let ruby = |found: &HostInfo| {
        found
            .interpreters
            .get("ruby")
            .is_some_and(|version| version == "3.1.2p20")
    };
    let later = assessed(&manager, "a look that finds ruby", ruby).await;
    assert!(later.number > found.number);
    assert_eq!(later.interpreters["python3"], "3.99.2");
    drop(runner);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interpreter_that_hangs_costs_a_version_and_leaves_nothing() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    // Any user may leave it there.
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let mark = dir.path().join("left");
    let hang = format!(
        "trap '' TERM; (while :; do read -t 1 <> <(:); done) & echo $! > {}; wait",
        mark.display()
    );
    program(&bin, "python3", &hang);
    let runner = start(&manager, &bin, &[]);
    // The session does not wait for it.
    manager.container(ContainerState::Ready).await;
    let left = pid_in(&mark).await;
    let found = assessed(&manager, "a look", |_| true).await;
    assert_eq!(found.interpreters["python3"], "");
    eventually("the end of what it started", || (!lives(left)).then_some(())).await;
    drop(runner);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_in_use_is_measured_and_stays_out_of_the_log() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let runner = start(&manager, dir.path(), &[]);
    let id = manager.container(ContainerState::Ready).await.id;
    assessed(&manager, "a look", |_| true).await;
    let before = manager.revision().await;
    let [first, second] = samples(&manager, 2).await[..2] else {
        panic!()
    };
    let apart = second.at.since(first.at).as_secs();
    assert!(second.sample.memory_bytes > 0 && second.sample.disk_used_bytes > 0 && apart >= 4);
    assert_eq!(manager.revision().await, before);
    let shown = async || {
        let metrics = manager.client.get("/metrics").await.unwrap();
        String::from_utf8_lossy(&metrics.body).contains(r#"container="box-1""#)
    };
    assert!(shown().await);
    let seen = manager.client.topology().await.unwrap().containers;
    assert_eq!((seen.len(), seen[0].id), (1, id));
    let trip = seen[0].round_trip_micros.expect("its round trip is known");
    assert!(trip.0 > 0);
    drop(runner);
    let ended = async || !shown().await;
    manager.cluster.eventually("the session has ended", ended).await;
    // They stay for their hour.
    samples(&manager, 2).await;
    manager.stop().await;
}

/// A container of this machine's Docker Engine; it goes with this.
struct Docker {
    name: String,
    image: String,
}

impl Drop for Docker {
    fn drop(&mut self) {
        let _ = docker::docker(&["rm", "--force", "--volumes", &self.name]);
        let _ = docker::docker(&["rmi", "--force", &self.image]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-system: needs Docker"]
async fn a_docker_containers_limits_are_seen() {
    assert_eq!(docker::missing(), None, "this test needs a Docker Engine");
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let id = format!("quorate-assessed-{:08x}", rand::random::<u32>());
    let container = Docker {
        image: format!("{id}:latest"),
        name: id,
    };
    docker::make_image(Path::new(QUORATE), &container.image, dir.path()).unwrap();
    docker::docker_with(
        ("QUORATE_JOIN_TOKEN", &manager.token.to_string()),
        &[
            "run",
            "--detach",
            "--network",
            "host",
            "--name",
            &container.name,
            "--cpus",
            "0.5",
            "--memory",
            "128m",
            "--env",
            "QUORATE_JOIN_TOKEN",
            &container.image,
            "runner",
            "--name",
            "box-1",
            "--data-dir",
            "/data",
            "--managers",
            &manager.address.to_string(),
        ],
    )
    .unwrap();
    let ready = manager.container(ContainerState::Ready).await;
    assert_eq!(
        (ready.resources.cpu_millis, ready.resources.memory_bytes),
        (500, 128 << 20)
    );
    let found = assessed(&manager, "a look", |_| true).await;
    assert_eq!(
        (found.cpu_limit_millis, found.memory_limit_bytes),
        (Some(500), Some(128 << 20))
    );
    assert!(found.memory_bytes > 128 << 20, "of the machine");
    assert!(found.interpreters.is_empty(), "there is nothing but the binary");
    let sample = samples(&manager, 1).await[0].sample;
    assert!((1..=128 << 20).contains(&sample.memory_bytes), "{sample:?}");
    assert!(sample.cpu_millis <= 600, "{sample:?}");
    drop(container);
    manager.stop().await;
}
