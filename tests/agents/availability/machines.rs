//! `quorate machine`, and what agents get from the machine and the shell of their runner.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use serde_json::{Value, json};

use crate::{
    stage::{IDLE, QUORATE, Stage},
    support::Cluster,
};

#[tokio::test(flavor = "multi_thread")]
async fn replicas_prefer_different_machines_which_are_cordoned_and_drained_as_a_whole() {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    for name in ["a1", "a2", "a3", "b1"] {
        stage
            .add_process_with(name, |command| _ = command.args(["--machine", &name[..1]]))
            .await;
    }
    let column = async |field: &str| {
        let listed: Value = serde_json::from_str(&stage.ok("machine ls -o json").await).unwrap();
        Value::from_iter(
            listed["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one[field].clone()),
        )
    };
    stage
        .cluster
        .eventually("all report their machine", async || {
            column("name").await == json!(["a", "b"])
        })
        .await;
    stage
        .deploy(
            "web",
            IDLE,
            json!({"replicas": 2, "update": {"settle_seconds": 1}}),
        )
        .await;
    stage.until("web", |agent| agent.counts.running == 2).await;
    assert_eq!(column("replicas").await, json!([1, 1]));

    stage.ok("machine cordon a --reason repair").await;
    assert_eq!(column("closed").await, json!([3, 0]));
    stage.ok("machine uncordon a").await;
    assert_eq!(column("closed").await, json!([0, 0]));
    stage.ok("machine drain a").await;
    assert_eq!(
        (column("replicas").await, column("closed").await),
        (json!([0, 2]), json!([3, 0]))
    );
    stage.ok("machine undrain a").await;
    assert_eq!(column("closed").await, json!([0, 0]));
    stage.fails("machine drain c", 3, "there is no machine `c`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_inherits_neither_ignored_signals_nor_the_directory_of_its_runners_shell() {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    let in_shell = |runner: &mut Command| {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", "trap '' HUP QUIT; exec \"$0\" \"$@\"", QUORATE])
            .args(runner.get_args());
        shell
            .env("QUORATE_AGENTS_SEPARATION", "privileges")
            .env("OLDPWD", "/");
        *runner = shell;
    };
    stage.add_process_with("box", in_shell).await;
    for (name, command, args) in [
        ("signals", "grep", json!(["SigIgn", "/proc/self/status"])),
        ("variables", "env", json!([])),
    ] {
        let spec = json!({"name": name, "kind": "job", "command": command, "args": args});
        stage
            .client
            .deploy_agent(&serde_json::from_value(spec).unwrap())
            .await
            .unwrap();
        stage.until(name, |agent| agent.state.is_terminal()).await;
    }
    let ignored = stage.ok("agent logs signals").await;
    assert!(ignored.trim_end().ends_with("00"), "{ignored}");
    let variables = stage.ok("agent logs variables").await;
    assert!(
        variables.contains("QUORATE_AGENT=") && !variables.contains("PWD="),
        "{variables}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_waits_for_the_first_inspection_of_a_container() {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    let slow = stage.cluster.dir.path().join("python3");
    fs::write(&slow, "#!/bin/sh\nexec sleep 10\n").unwrap();
    fs::set_permissions(&slow, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:/usr/bin:/bin", stage.cluster.dir.path().display());
    stage
        .add_process_with("box", |command| _ = command.env("PATH", path))
        .await;
    stage
        .ok(&format!(
            "agent deploy --name web --constraints interpreter/python3 --wait -- {IDLE}"
        ))
        .await;
}
