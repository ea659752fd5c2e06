//! State directories on a machine that loses power.
//!
//! The runner's data is on ext4 in an image file. A copy of that file has only what the kernel has written to the device, so a
//! machine that boots from the copy has lost its page cache.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{IDLE, QUORATE, Stage},
    support::{Cluster, runner::Runner, tools::require_root},
};

/// Runs the runner with its own processes, mounts and boot id. The mount options keep ext4 from writing more than it has to.
const BOOT: &str = r#"#!/bin/sh
exec unshare --pid --fork --mount-proc --kill-child sh -ec '
    mount -t tmpfs tmpfs /dev/shm
    mount -t tmpfs tmpfs /sys/fs/cgroup
    cat /proc/sys/kernel/random/uuid >/dev/shm/boot_id
    mount --bind /dev/shm/boot_id /proc/sys/kernel/random/boot_id
    mount -o loop,commit=600,noauto_da_alloc disk a
    exec "$PROGRAM" "$@"' boot "$@"
"#;

struct Machine {
    runner: Option<Runner>,
    stage: Stage,
}

impl Machine {
    async fn new() -> Self {
        require_root();
        let stage = Stage::without_docker(Cluster::of(3)).await;
        let mut machine = Self { runner: None, stage };
        let boot = machine.dir().join("boot");
        fs::write(&boot, BOOT).unwrap();
        fs::set_permissions(boot, fs::Permissions::from_mode(0o755)).unwrap();
        machine.on_host("mkdir a; truncate -s 512M disk; mkfs.ext4 -q -E lazy_itable_init=0 disk");
        machine.boot();
        machine.stage.cluster.ready("a").await;
        machine
    }

    fn dir(&self) -> &Path {
        self.stage.cluster.dir.path()
    }

    fn on_host(&self, script: &str) {
        let status = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.dir())
            .status();
        assert!(status.unwrap().success(), "{script}");
    }

    fn boot(&mut self) {
        let (cluster, dir) = (&self.stage.cluster, self.dir());
        let managers = [0, 1, 2].map(|at| format!("127.0.0.1:{}", cluster.session_port(at)));
        self.runner = Some(Runner::of_program(&dir.join("boot"), dir, "a", |command| {
            command
                .args(["--managers", &managers.join(","), "--join-token-file"])
                .arg(cluster.bundle().join("join.token"))
                .env("QUORATE_AGENTS_SEPARATION", "privileges")
                .env("PROGRAM", QUORATE)
                .current_dir(dir);
        }));
    }

    /// Repeats the copy until no write has overlapped with it.
    fn copy_disk(&self) {
        self.on_host("until cmp -s disk copy; do cp --sparse=always disk copy; done");
    }

    /// Kills the machine, boots it from the copy of its disk, and waits for the agent's next process.
    async fn boot_from_copy(&mut self) {
        let epoch = self.stage.running("app").await.replicas[0].epoch;
        self.runner = None;
        self.on_host("mv copy disk");
        self.boot();
        self.stage
            .until("app", |app| {
                app.state == AgentState::Running && app.replicas[0].epoch > epoch
            })
            .await;
    }

    async fn cut_power(&mut self) {
        self.copy_disk();
        self.boot_from_copy().await;
    }

    /// Deploys the agent, or changes its interval without a restart.
    async fn save_every(&self, seconds: u32) {
        let checkpoint = json!({"directory": true, "every_seconds": seconds});
        let fields = json!({"checkpoint": checkpoint, "update": {"settle_seconds": 1}});
        self.stage.deploy("app", IDLE, fields).await;
        self.stage.running("app").await;
    }

    /// Enables periodic saves until the managers have one that contains `text`.
    async fn save_until(&self, text: &str) {
        self.save_every(1).await;
        let is_saved = async || {
            let archive = self.stage.fed("agent checkpoint get app --out -", b"").await;
            String::from_utf8_lossy(&archive.stdout).contains(text)
        };
        self.stage.cluster.eventually("a periodic save", is_saved).await;
        self.save_every(3600).await;
    }

    async fn in_directory(&self, script: &str) -> String {
        self.stage
            .ok(&format!("agent exec app -- cd $QUORATE_STATE_DIR; {script}"))
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn a_power_cut_keeps_restored_files_and_synced_writes() {
    let mut machine = Machine::new().await;
    machine.save_every(3600).await;
    machine.stage.ok("agent pause app --wait").await;
    machine.on_host("mkdir sub; echo restored >sub/old; tar -cf state.tar sub");
    let put = format!("agent checkpoint put app {}/state.tar", machine.dir().display());
    machine.stage.ok(&put).await;
    machine.stage.ok("agent resume app --wait").await;
    machine.in_directory("echo synced >new; sync new .").await;
    machine.cut_power().await;
    assert_eq!(
        machine.in_directory("cat sub/old new").await,
        "restored\nsynced\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn a_power_cut_keeps_saved_writes_that_the_program_did_not_sync() {
    let mut machine = Machine::new().await;
    machine.save_every(3600).await;
    // Small and large directories are flushed in different ways.
    for files in [3, 100] {
        let line = format!("one-of-{files}");
        let write = format!(
            "mkdir {files}; for n in $(seq {files}); do echo {line} >{files}/$n; done; echo end-of-{files} >end"
        );
        machine.in_directory(&write).await;
        machine.save_until(&format!("end-of-{files}")).await;
        machine
            .in_directory(&format!("echo {line} >new; sync new ."))
            .await;
        machine.cut_power().await;
        let found = machine.in_directory(&format!("cat {files}/* new")).await;
        assert_eq!(found, format!("{line}\n").repeat(files + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn a_power_cut_keeps_a_file_that_was_copied_from_the_bundle() {
    for (keeps_files, dir) in [
        (false, "$QUORATE_STATE_DIR"),
        (true, "$QUORATE_STATE_DIR"),
        (true, "$QUORATE_CODE_DIR"),
    ] {
        let mut machine = Machine::new().await;
        machine.on_host(
            r#"mkdir app; echo bundled >app/notes; echo 'keep_files = ["notes"]' >app/quorate.toml"#,
        );
        let project = machine.dir().join("app");
        let deploy = format!(
            "deploy {} --name app --keep-files={keeps_files} -- {IDLE}",
            project.display()
        );
        machine.stage.ok(&deploy).await;
        machine
            .in_directory(&format!("cd {dir}; echo synced >new; sync new ."))
            .await;
        machine.cut_power().await;
        let found = machine.in_directory(&format!("cd {dir}; cat notes new")).await;
        assert_eq!(found, "bundled\nsynced\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn a_power_cut_keeps_the_code_of_a_second_deploy() {
    let mut machine = Machine::new().await;
    let deploy = format!(
        "deploy {} --name app -- {IDLE}",
        machine.dir().join("app").display()
    );
    machine.on_host("mkdir -p app/lib; echo old >app/lib/changed; echo old >app/removed");
    machine.stage.ok(&deploy).await;
    machine.on_host("echo new >app/lib/changed; echo new >app/lib/added; rm app/removed");
    machine.stage.ok(&deploy).await;
    machine.cut_power().await;
    assert_eq!(machine.stage.exec("app", "cat lib/*; ls").await, "new\nnew\nlib");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn an_older_disk_does_not_replace_a_newer_save() {
    let mut machine = Machine::new().await;
    machine.save_every(3600).await;
    machine.in_directory("echo friday >notes").await;
    machine.save_until("friday").await;
    machine.copy_disk();
    machine.in_directory("echo saturday >notes").await;
    machine.save_until("saturday").await;
    machine.boot_from_copy().await;
    let found = machine
        .in_directory("cat notes ../../../set-aside/*/state/notes")
        .await;
    assert_eq!(found, "saturday\nfriday\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, loop devices"]
async fn with_sync_a_file_that_a_power_cut_tears_comes_from_its_save() {
    let mut machine = Machine::new().await;
    let fields = json!({"sync": true, "checkpoint": {"directory": true}});
    machine.stage.deploy("app", IDLE, fields).await;
    machine.stage.running("app").await;
    machine.in_directory("echo first >notes").await;
    machine.save_until("first").await;
    // The disk gets the truncation, but not the new content.
    machine
        .in_directory(": >notes; sync notes; echo second >>notes")
        .await;
    machine.cut_power().await;
    assert_eq!(machine.in_directory("cat notes").await, "first\n");
    let app = machine.stage.running("app").await;
    assert!(app.replicas[0].went_back.is_some_and(|one| one.sync));
}
