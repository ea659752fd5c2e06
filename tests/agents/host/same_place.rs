//! A program sees the same paths, user and metadata in every kind of container, and its neighbours see none of its files.

use std::{fs, os::unix::fs::PermissionsExt};

use quorate::dev::docker::docker;
use serde_json::json;

use crate::{
    stage::Stage,
    support::{runner::Runner, tools::require_root},
};

/// Creates files with unusual metadata at its first start.
const PROGRAM: &str = r#"[ -e data ] || {
    mkdir -p data/shared; echo one > data/a; ln data/a data/b; ln -s "$(pwd -P)/data/a" link; echo two > ~/note
    chmod 3770 data/shared; chmod 4750 data/a; touch -t 200102030405 data/shared data/a
}
exec sleep 1000"#;

const DESCRIBE: &str = r#"echo $(whoami) $(id -gn) $USER $(pwd -P) $(cd; pwd -P) $(eval echo ~$USER) $TMPDIR $(umask)
cat link ~/note; stat -c '%n %a %h %y %U' . run.sh data data/* link ~/note"#;

async fn deploy(stage: &Stage, name: &str) {
    let dir = stage.cluster.bundle().join(name);
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("run.sh"), PROGRAM).unwrap();
    stage.ok(&format!("deploy {name}")).await;
}

/// Starts a root runner on this machine, with a data directory of its own.
async fn add_machine(stage: &Stage, name: &str) -> Runner {
    fs::set_permissions(stage.cluster.dir.path(), fs::Permissions::from_mode(0o711)).unwrap();
    let runner = Runner::start(&stage.cluster, name);
    stage.cluster.ready(name).await;
    runner
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, Docker, nss-systemd"]
async fn a_program_sees_the_same_after_each_kind_of_move() {
    require_root();
    let mut stage = Stage::with(&["a"]).await;
    deploy(&stage, "site").await;
    let first = stage.exec("site", DESCRIBE).await;
    assert!(
        first.contains("/var/lib/quorate/runner/agents/replicas/") && first.contains("data/b 4750 2 2001"),
        "{first}"
    );
    stage.add("b", "").await;
    let _machine = add_machine(&stage, "machine").await;
    // The second move returns to a cached copy.
    for change in [
        "restart site --wait",
        "migrate site --to machine",
        "migrate site --to a",
        "update site --env A=1 --wait",
        "migrate site --to b",
    ] {
        stage.ok(&format!("agent {change}")).await;
        assert_eq!(stage.exec("site", DESCRIBE).await, first, "after {change}");
    }
    // Its runner finds the link that it has left in its data directory.
    docker(&["restart", &stage.on_engine("a")]).unwrap();
    stage.cluster.ready("a").await;
    let epoch = stage.running("site").await.replicas[0].epoch;
    docker(&["rm", "--force", &stage.on_engine("b")]).unwrap();
    stage.until("site", |agent| agent.replicas[0].epoch > epoch).await;
    stage.running("site").await;
    assert_eq!(
        stage.exec("site", DESCRIBE).await,
        first,
        "after the loss of its container"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_container_with_another_path_is_avoided_and_named() {
    let mut stage = Stage::with(&[]).await;
    stage.add("odd", "--tmpfs /data:exec,mode=755").await;
    stage.add("plain", "").await;
    let says = async |name: &str, text: &str| stage.ok(&format!("container get {name}")).await.contains(text);
    let is_inspected =
        async || says("odd", "in /data/agents, so a move").await && says("plain", "at the same paths").await;
    stage.cluster.eventually("both are inspected", is_inspected).await;
    for name in ["one", "two"] {
        deploy(&stage, name).await;
        assert!(stage.exec(name, "pwd").await.starts_with("/var/lib/quorate/"));
    }
    let moved = stage.fed("agent migrate one", b"").await;
    let said = String::from_utf8_lossy(&moved.stderr);
    assert!(
        said.contains("its files move from /var/lib/quorate/runner/agents to /data/agents"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root"]
async fn a_neighbour_reads_neither_temporary_files_nor_code() {
    require_root();
    let stage = Stage::with_processes(&[]).await;
    let _machine = add_machine(&stage, "a").await;
    let shared = tempfile::tempdir().unwrap();
    fs::set_permissions(shared.path(), fs::Permissions::from_mode(0o1777)).unwrap();
    deploy(&stage, "site").await;
    stage.deploy("neighbour", "exec sleep 1000", json!({})).await;
    stage.running("neighbour").await;
    let bundle = stage.running("site").await.spec.bundles.as_ref().unwrap().code;
    let files = format!("$TMPDIR/x {}/x", shared.path().display());
    let list = format!(
        "echo 1 | tee {files} >/dev/null; ls {files} /var/lib/quorate/runner/agents/bundles/{bundle}/run.sh"
    );
    let paths = stage.exec("site", &list).await;
    let readable = format!(
        "for path in {}; do cat $path >/dev/null 2>&1 && echo $path; done; true",
        paths.replace('\n', " ")
    );
    assert_eq!(stage.exec("site", &readable).await.lines().count(), 3);
    assert_eq!(stage.exec("neighbour", &readable).await, "");
}
