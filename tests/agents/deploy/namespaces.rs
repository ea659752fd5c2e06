//! One project in two namespaces, deployed with their own tokens.

use std::fs;

use super::{Project, deploy, prints};
use crate::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
async fn one_project_runs_in_two_namespaces_with_their_own_secrets() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "web");
    let settings = "secrets = [{ name = 'db', env = 'DB' }, 'key']\nrelease = 'test -n \"$DB\"'\n";
    project.write("quorate.toml", settings);
    project.write(
        "run.sh",
        "echo $QUORATE_AGENT $DB $(cat $QUORATE_SECRETS/key $QUORATE_CONFIGS/mode); exec sleep 1000\n",
    );
    for name in ["staging", "prod"] {
        stage.ok(&format!("namespace create {name}")).await;
        let create = format!("token create {name} --role operator --namespace {name}");
        fs::write(stage.cluster.bundle().join(name), stage.ok(&create).await).unwrap();
        let own = format!("--token-file {name} --namespace {name}");
        for (line, value) in [
            ("secret put db", "db"),
            ("secret put key", "key"),
            ("config put mode", "mode"),
        ] {
            let value = format!("{name}/{value}\n");
            let stored = stage.fed(&format!("{line} - {own}"), value.as_bytes()).await;
            assert!(stored.status.success(), "{stored:?}");
        }
        let (result, said) = deploy(&stage, &format!("web --name web --config mode --save {own}")).await;
        assert_eq!(result["name"], format!("{name}-web"));
        assert!(said.contains(&format!("as job {name}-web-release")), "{said}");
        let saved = fs::read_to_string(project.0.join("quorate.toml")).unwrap();
        assert!(saved.contains("mode") && !saved.contains(name), "{saved}");
        assert_eq!(deploy(&stage, &format!("web {own}")).await.0["changed"], false);
    }
    for name in ["staging", "prod"] {
        let line = format!("{name}-web {name}/db {name}/key {name}/mode");
        prints(&stage, &format!("{name}-web"), &line).await;
        let listed = stage.ok(&format!("agent ls -q --token-file {name}")).await;
        assert_eq!(listed, format!("{name}-web\n"));
    }
    let theft = "deploy web --secret /prod-db=DB --token-file staging --namespace staging";
    stage.fails(theft, 7, "outside namespace `staging`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_and_its_files_leave_a_container_that_the_namespace_excludes() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    for name in ["a", "b"] {
        stage
            .ok(&format!("container label {name} --label id={name}"))
            .await;
    }
    stage.ok("namespace create shop --containers id=a").await;
    stage
        .ok("agent deploy --name shop-db --state-dir --wait -- sleep 1000")
        .await;
    let exec = "agent exec shop-db -- cd $QUORATE_STATE_DIR;";
    stage.ok(&format!("{exec} echo kept >notes")).await;

    stage.ok("namespace update shop --containers id=b").await;
    let has_moved = async || {
        let agent = stage.running("shop-db").await;
        agent.replicas[0].container_name.as_deref() == Some("b")
    };
    stage.cluster.eventually("the move", has_moved).await;
    assert_eq!(stage.ok(&format!("{exec} cat notes")).await, "kept\n");
}
