//! A flag or an update stays until it is unset. The unit tests of `agents::submit` cover every field.

use serde_json::json;

use super::{Project, deploy};
use crate::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
async fn a_bare_deploy_keeps_a_schedule_a_secret_and_the_values_of_an_update() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "invoices");
    let spec = async || stage.client.agent("invoices").await.unwrap().spec;
    project.says("one");
    project.write("quorate.toml", "env = { MODE = 'file' }");
    deploy(
        &stage,
        "invoices --schedule @yearly --secret a=A --state-dir --env MODE=hunter2",
    )
    .await;
    stage
        .ok("agent update invoices --secret b=B --memory 64MiB")
        .await;
    let before = spec().await;

    project.says("two");
    let (_, said) = deploy(&stage, "invoices").await;
    let line = "keeps from earlier flags and updates: checkpoint.directory, env.MODE, kind, resources.memory_bytes, \
        schedule.cron, secrets.A, secrets.B (";
    assert!(said.contains(line) && !said.contains("hunter2"), "{said}");
    let mut after = (*spec().await).clone();
    assert_ne!(after.bundles, before.bundles);
    after.bundles.clone_from(&before.bundles);
    // One label is the fingerprint of the code.
    after.labels.clone_from(&before.labels);
    assert!(after.has_settings_of(&before), "{after:?}");
    assert_eq!(deploy(&stage, "invoices").await.0["changed"], false);

    project.write("quorate.toml", "env = { MODE = 'edited' }");
    deploy(&stage, "invoices --unset secrets.a").await;
    let after = spec().await;
    assert_eq!((after.env["MODE"].as_str(), after.secrets.len()), ("edited", 1));
    stage
        .fails("deploy invoices --unset shedule", 2, "did you mean `schedule`")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_name_does_not_deploy_a_second_agent() {
    let stage = Stage::with_processes(&[]).await;
    Project::new(&stage, "invoices").says("one");
    deploy(&stage, "invoices --name billing --schedule @yearly").await;
    stage
        .fails("deploy invoices", 2, "deployed with `--name billing`")
        .await;
    assert_eq!(stage.ok("agent ls -q").await, "billing\n");
    deploy(&stage, "invoices --no-wait --name invoices").await;
    deploy(&stage, "invoices --no-wait").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_flags_shape_what_is_inferred() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "shop");
    project.write("Procfile", "web: ./serve --port $PORT\nworker: sleep 100");
    project.write("quorate.toml", "");
    deploy_all(&stage, "--expose http --constraints zone=a").await;
    stage.ok("agent update shop-worker --env QUEUE=mail").await;
    let other = Project::new(&stage, "api");
    other.says("one");
    deploy(&stage, "api --no-wait --port 9000").await;
    stage.ok("agent update api --set health.failures=9").await;

    let specs = async || {
        let mut all = Vec::new();
        for name in ["shop", "shop-worker", "api"] {
            all.push(stage.client.agent(name).await.unwrap().generation);
        }
        all
    };
    let before = specs().await;
    // An added Dockerfile does not change the kind of deployment.
    project.write("Dockerfile", "FROM scratch");
    project.write(".gitignore", "Dockerfile\n.gitignore\n");
    for _ in 0..2 {
        deploy_all(&stage, "").await;
        deploy(&stage, "api --no-wait").await;
        assert_eq!(specs().await, before);
    }
    project.write("quorate.toml", "dockerfile = true");
    stage.fails("deploy shop", 2, "pass --dockerfile to switch").await;
    deploy_all(&stage, "--no-dockerfile").await;
    deploy_all(&stage, "").await;
}

async fn deploy_all(stage: &Stage, flags: &str) {
    stage
        .ok(format!("deploy shop --no-wait {flags}").trim_end())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_agent_stays_private_through_deploys_and_rollbacks() {
    let stage = Stage::with_processes(&[]).await;
    stage.ok("gateway allow chat").await;
    let project = Project::new(&stage, "chat");
    project.write("quorate.toml", "expose = { auth = 'none' }");
    let auth = async || json!(stage.client.agent("chat").await.unwrap().spec.expose)["auth"].take();
    project.says("one");
    deploy(&stage, "chat --no-wait").await;
    assert_eq!(auth().await, "none");
    project.says("two");
    deploy(&stage, "chat --no-wait --set expose.auth=token").await;
    project.says("three");
    for line in [
        "deploy chat --no-wait",
        "agent rollback chat --to 1",
        "deploy chat --no-wait",
    ] {
        stage.ok(line).await;
        assert_eq!(auth().await, "token", "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_keeps_updates_and_fails_once_for_an_agent_without_a_record() {
    let stage = Stage::with_processes(&[]).await;
    let spec = json!({"name": "web", "command": "true", "env": {"OLD": "1"}});
    let spec = serde_json::from_value(spec).unwrap();
    stage.client.deploy_agent(&spec).await.unwrap();
    let file = stage.cluster.bundle().join("web.yaml");
    std::fs::write(file, "{name: web, command: sleep, args: ['1000']}").unwrap();
    for line in [
        "apply -f web.yaml",
        "apply --dry-run -f web.yaml",
        "agent deploy -f web.yaml",
    ] {
        stage.fails(line, 2, "would remove env.OLD from agent web").await;
    }
    stage.ok("apply -f web.yaml --unset env.OLD").await;

    stage.ok("agent update web --env NEW=1").await;
    assert_eq!(stage.ok("diff -f web.yaml").await, "");
    assert!(stage.ok("apply -f web.yaml").await.contains("is unchanged"));
    let env = async || json!(stage.client.agent("web").await.unwrap().spec.env);
    assert_eq!(env().await, json!({"NEW": "1"}));
    let history = stage.ok("agent history web").await;
    assert!(
        history.lines().count() == 4 && !history.contains("last_deploy"),
        "{history}"
    );
    assert_eq!(
        stage.fed("diff -f web.yaml --reset", b"").await.status.code(),
        Some(1)
    );
    stage.ok("apply -f web.yaml --reset").await;
    assert_eq!(env().await, json!({}));
}
