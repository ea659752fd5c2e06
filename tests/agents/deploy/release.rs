//! How often a release command runs, and where its files end up.

use std::fs;

use super::{Project, deploy, prints};
use crate::stage::Stage;

/// Counts its starts in a kept file, so that each process prints another line.
const COUNT: &str = "echo >> starts; start=$(wc -l < starts)";

#[tokio::test(flavor = "multi_thread")]
async fn a_release_command_changes_a_kept_database_once_for_each_deploy() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "shop");
    project.write(
        "run.sh",
        &format!("{COUNT}; echo start $start has $(cat app.db); [ $start = 2 ] || exec sleep 1000"),
    );
    let release = |version: &str| {
        let settings = format!("update.settle = '1s'\nrelease = 'echo {version} >> app.db'");
        project.write("quorate.toml", &settings);
    };
    release("one");
    deploy(&stage, "shop").await;
    prints(&stage, "shop", "start 1 has one").await;
    // The second process exits at once, and is started again.
    stage.ok("agent stop shop --wait").await;
    stage.ok("agent start shop").await;
    prints(&stage, "shop", "start 3 has one").await;
    stage.running("shop").await;
    stage.ok("agent migrate shop").await;
    prints(&stage, "shop", "start 4 has one").await;
    assert_eq!(deploy(&stage, "shop").await.0["changed"], false);

    release("two");
    deploy(&stage, "shop").await;
    prints(&stage, "shop", "start 5 has one two").await;
    stage.ok("agent rollback shop --wait").await;
    prints(&stage, "shop", "start 6 has one two").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_command_that_is_killed_in_a_replica_runs_again_before_the_agent() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write("Procfile", "worker: sh run.sh\nrelease: sh release.sh\n");
    project.write("run.sh", "echo has $(cat app.db); exec sleep 1000");
    project.write(
        "release.sh",
        "echo begun >> app.db
if [ $QUORATE_AGENT = shop ] && [ $(wc -l < app.db) = 1 ]; then kill -9 $PPID; exit; fi
echo ended >> app.db",
    );
    deploy(&stage, "shop --no-wait").await;
    prints(&stage, "shop", "has begun begun ended").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_release_command_reach_every_replica_without_another_run() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "site");
    let runs = stage.cluster.bundle().join("runs");
    project.write("Procfile", "worker: sh run.sh\nrelease: sh release.sh\n");
    project.write("run.sh", "echo $(cat static/page) $(ls); exec sleep 1000");
    project.write("draft", "");
    let release = format!(
        "echo ran | tee release.log >> {}; mkdir static; tr a-z A-Z < page > static/page; rm draft",
        runs.display()
    );
    project.write("release.sh", &release);
    let line = "site --replicas 2 --at-least-once";
    for page in ["one", "two"] {
        project.write("page", page);
        deploy(&stage, line).await;
        let log = stage.ok("agent logs site").await;
        let printed = log.lines().filter(|line| line.contains(&page.to_uppercase()));
        let printed = Vec::from_iter(printed);
        assert_eq!(printed.len(), 2, "{log}");
        assert!(
            !printed[0].contains("draft") && !printed[0].contains(".log"),
            "{log}"
        );
        assert_eq!(deploy(&stage, line).await.0["changed"], false);
    }
    stage.ok("agent rollback site --wait").await;
    assert_eq!(
        stage.ok("agent exec site --replica 1 -- cat static/page").await,
        "ONE"
    );
    assert_eq!(fs::read_to_string(runs).unwrap(), "ran\nran\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_command_neither_removes_another_job_nor_bundles_a_token() {
    let stage = Stage::with_processes(&["a"]).await;
    let other = Project::new(&stage, "shop-release");
    other.write("run.sh", "echo reported");
    other.write("quorate.toml", "kind = 'job'");
    deploy(&stage, "shop-release").await;

    let project = Project::new(&stage, "shop");
    project.write("run.sh", "exec sleep 1000");
    let token = stage.cluster.bundle().join("admin.token");
    project.write(
        "quorate.toml",
        &format!("release = 'cp {} config.js'", token.display()),
    );
    stage.fails("deploy shop", 1, "another agent has that name").await;
    stage.ok("agent rm shop-release --yes --wait").await;
    stage
        .fails("deploy shop", 2, "output config.js contains a Quorate token")
        .await;
}
