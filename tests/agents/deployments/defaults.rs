//! The defaults that the managers give a new agent: it keeps its files, however it was created.

use std::fs;

use quorate_client::Page;
use quorate_model::AgentSpec;
use serde_json::json;

use crate::stage::{IDLE, Stage};

/// The standard error of a line that works.
async fn notices(stage: &Stage, line: &str) -> String {
    let output = stage.fed(line, b"").await;
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_writes_the_defaults_and_the_same_spec_again_changes_nothing() {
    let stage = Stage::with_processes(&[]).await;
    let fields = json!({"name": "web", "command": "sleep", "replicas": 2, "sync": true});
    let spec: AgentSpec = serde_json::from_value(fields.clone()).unwrap();
    fs::write(stage.cluster.bundle().join("web.json"), fields.to_string()).unwrap();
    // Without kept files, `sync` would be rejected.
    stage.ok("apply -f web.json --dry-run").await;
    let tried = stage.client.try_deploy_agent(&spec).await.unwrap();
    assert!(tried.agent.unwrap().spec.keeps_files());
    stage.client.deploy_agent(&spec).await.unwrap();

    stage.ok("diff -f web.json").await;
    assert!(stage.ok("apply -f web.json").await.contains("unchanged"));
    stage.ok("agent deploy -f web.json").await;
    let web = stage.client.agent("web").await.unwrap();
    assert_eq!((web.generation, web.spec.keeps_files()), (1, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_starts_with_the_files_of_its_last_run() {
    let mut stage = Stage::with_processes(&["a"]).await;
    let run = |word: &str| format!("agent run --name tally -- printf {word} >>~/runs; cat runs");
    assert_eq!(stage.ok(&run("a")).await, "a");
    assert_eq!(stage.ok(&run("a")).await, "aa");
    stage.add_process("b").await;
    stage.ok("container cordon a").await;
    assert_eq!(stage.ok(&run("b")).await, "aab");
    assert_eq!(stage.ok("agent run --rm --name tally -- cat runs").await, "aab");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_is_replaced_hands_its_files_to_the_next_one() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let ledger = stage.cluster.dir.path().join("ledger");
    let script = format!("echo >>runs; wc -l <runs >>{}; {IDLE}", ledger.display());
    let schedule = json!({"cron": "*/3 * * * * *", "overlap": "replace"});
    stage
        .deploy("bill", &script, json!({"kind": "job", "schedule": schedule}))
        .await;
    let counts = || fs::read_to_string(&ledger).unwrap_or_default();
    stage
        .cluster
        .eventually("it has run three times", async || counts().lines().count() >= 3)
        .await;
    assert!(counts().starts_with("1\n2\n3\n"), "{}", counts());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_stores_no_blob_until_it_writes() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = stage.cluster.bundle().join("site");
    fs::create_dir_all(project.join("pages")).unwrap();
    fs::write(project.join("pages/index"), "bundled\n").unwrap();
    stage.ok(&format!("deploy site -- {IDLE}")).await;
    let stored = async || stage.client.cluster_status().await.unwrap().blobs.bytes;
    let saves = async || {
        stage
            .client
            .checkpoints("site", &Page::default())
            .await
            .unwrap()
            .items
    };
    stage.ok("agent migrate site").await;
    stage.ok("agent run --name idle -- true").await;
    let with_saves = stored().await;
    assert!(!saves().await.is_empty());
    stage.ok("agent pause site --wait").await;
    for save in saves().await {
        stage
            .client
            .delete_checkpoint("site", save.version)
            .await
            .unwrap();
    }
    stage.ok("agent rm idle --wait").await;
    assert_eq!(stored().await, with_saves);

    // The first write follows an empty save, so its save must also have the directories and the bundle's index.
    stage.ok("agent resume site --wait").await;
    stage
        .cluster
        .eventually("there is an empty save", async || !saves().await.is_empty())
        .await;
    stage
        .ok("agent exec site -- echo written >>pages/index; mkdir ~/empty")
        .await;
    stage.ok("agent migrate site").await;
    assert_eq!(
        stage.ok("agent exec site -- cat pages/index; ls ~").await,
        "bundled\nwritten\nempty\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn finalize_names_the_command_that_turns_the_defaults_on() {
    let stage = Stage::with_processes(&["a"]).await;
    // An update adds no default, so these end up like the agents of an earlier release.
    for (name, kind, constraints) in [("old", "service", ""), ("once", "job", "zone=none")] {
        for policy in ["at_least_once", "exclusive"] {
            stage
                .deploy(
                    name,
                    IDLE,
                    json!({"kind": kind, "constraints": constraints, "on_disconnect": policy}),
                )
                .await;
        }
    }
    stage.deploy("new", IDLE, json!({})).await;
    let said = notices(&stage, "cluster finalize").await;
    let commands = Vec::from_iter(said.lines().filter_map(|line| line.strip_prefix("  quorate ")));
    assert!(
        commands.len() == 1 && commands[0].starts_with("agent update old --keep-files"),
        "{said}"
    );
    stage.ok(commands[0]).await;
    assert!(stage.client.agent("old").await.unwrap().spec.keeps_files());
    assert!(!notices(&stage, "cluster finalize").await.contains("agent update"));
}
