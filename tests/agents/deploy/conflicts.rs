//! Deploys that change a file which the replica has changed too.

use std::fs;

use super::{Project, deploy};
use crate::stage::Stage;

/// It builds a bundled asset at each start, and is ready once it has.
fn shop(stage: &Stage) -> Project {
    let project = Project::new(stage, "shop");
    project.write(
        "quorate.toml",
        "update.settle = '1s'\nhealth = { kind = 'exec', command = ['sh', '-c', 'grep -qx $QUORATE_EPOCH ready'] }",
    );
    project.write(
        "run.sh",
        "echo built $(cat source) > asset; echo $QUORATE_EPOCH > ready; exec sleep 1000",
    );
    project
}

fn write_all(project: &Project, names: &str, text: &str) {
    names.split(' ').for_each(|name| project.write(name, text));
}

async fn read(stage: &Stage, names: &str) -> String {
    stage.ok(&format!("agent exec shop -- cat {names}")).await
}

/// Empties some of the replica's files after its start, and waits for the save.
async fn empty(stage: &Stage, names: &str) {
    stage
        .ok(&format!("agent exec shop -- truncate -s 0 {names}"))
        .await;
    let is_saved = async || {
        let listed = stage.ok("agent files shop").await;
        names
            .split(' ')
            .all(|name| listed.contains(&format!("./{name} ")))
    };
    stage.cluster.eventually("the files are saved", is_saved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_fails_the_deploy_first_and_the_choice_is_remembered() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = shop(&stage);
    let runs = stage.cluster.bundle().join("runs");
    project.write(
        "Procfile",
        &format!("worker: sh run.sh\nrelease: echo ran >> {}", runs.display()),
    );
    write_all(&project, "source orders prices", "1");
    deploy(&stage, "shop").await;
    empty(&stage, "orders prices").await;

    write_all(&project, "source orders prices", "2");
    for text in [
        "shop/1 has changed too: orders, prices",
        "--prefer-replica orders --prefer-replica prices",
        "--prefer-bundle orders --prefer-bundle prices",
    ] {
        let output = stage.fed("deploy shop --yes", b"").await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(text), "{said}");
    }
    assert_eq!(stage.running("shop").await.generation, 1);
    assert_eq!(fs::read_to_string(runs).unwrap(), "ran\n");

    deploy(&stage, "shop --prefer-replica orders --prefer-bundle ./prices").await;
    assert_eq!(read(&stage, "source orders prices").await, "22");
    deploy(&stage, "shop --prefer-bundle other.json").await;
    empty(&stage, "prices").await;
    write_all(&project, "orders prices", "3");
    deploy(&stage, "shop").await;
    assert_eq!(read(&stage, "orders prices").await, "3");
    assert_eq!(deploy(&stage, "shop").await.0["changed"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regenerated_file_needs_one_choice_and_a_rollback_keeps_data() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = shop(&stage);
    for version in ["1", "2", "3"] {
        write_all(&project, "source asset package-lock.json orders", version);
        if version == "2" {
            // The start may as well have edited the file, and would then never see the new version.
            stage.fails("deploy shop", 4, "has changed too: asset").await;
            deploy(&stage, "shop --prefer-bundle asset").await;
        } else {
            deploy(&stage, "shop").await;
        }
        let found = read(&stage, "asset package-lock.json orders").await;
        assert_eq!(found, format!("built {version}\n{version}{version}"));
        empty(&stage, "package-lock.json").await;
    }
    empty(&stage, "orders").await;
    stage.ok("agent rollback shop --wait").await;
    assert_eq!(read(&stage, "asset orders").await, "built 2\n");
}
