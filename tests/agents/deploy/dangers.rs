//! A change that would widen access, drop data or replace another project is refused, unless its command line allows it.

use std::fs;

use quorate_client::{AgentAction, Condition};
use quorate_model::{AgentSpec, ExposeAuth};
use serde_json::json;

use super::{Project, deploy, platforms::on_terminal, prints};
use crate::stage::Stage;

/// Waits until the latest save of a replica has a file.
pub(super) async fn saved(stage: &Stage, agent: &str, replica: u32, path: &str) {
    let line = format!("agent files {agent} {path} --replica {replica}");
    let is_saved = async || stage.fed(&line, b"").await.status.success();
    stage.cluster.eventually(&line, is_saved).await;
}

async fn auth(stage: &Stage, agent: &str) -> ExposeAuth {
    let spec = stage.client.agent(agent).await.unwrap().spec;
    spec.expose.as_ref().unwrap().auth
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_command_line_makes_a_private_agent_public() {
    let stage = Stage::with_processes(&["a"]).await;
    stage.ok("gateway allow hook").await;
    let project = Project::new(&stage, "hook");
    let released = stage.cluster.bundle().join("released");
    project.says("one");
    project.write("quorate.toml", "expose = 'webhook'");
    deploy(&stage, "hook --no-wait").await;

    let public = "expose = { protocol = 'webhook', auth = 'none' }";
    project.says("two");
    project.write(
        "quorate.toml",
        &format!("{public}\nrelease = 'touch {}'", released.display()),
    );
    stage.fails("deploy hook --yes", 4, "pass --allow-public").await;
    assert!(!on_terminal(&stage, "deploy hook", "y\n").await.0);
    assert!(!released.exists());

    let agents = format!(
        "[[agents]]\nname = 'first'\ncommand = 'true'\n[[agents]]\nname = 'hook'\ncommand = 'true'\n{public}"
    );
    fs::write(stage.cluster.bundle().join("all.toml"), agents).unwrap();
    stage.fails("apply -f all.toml", 4, "would need no token").await;
    assert_eq!(stage.ok("agent ls -q").await, "hook\n");
    assert_eq!(auth(&stage, "hook").await, ExposeAuth::Token);

    project.write("quorate.toml", public);
    deploy(&stage, "hook --no-wait --allow-public").await;
    assert_eq!(auth(&stage, "hook").await, ExposeAuth::None);
    stage.ok("agent update hook --set expose.auth=token").await;
    stage.ok("agent rollback hook --to 2").await;
    assert_eq!(auth(&stage, "hook").await, ExposeAuth::Token);
    stage.ok("agent update hook --public").await;
    assert_eq!(auth(&stage, "hook").await, ExposeAuth::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_concurrent_update_does_not_undo_a_restriction() {
    let stage = Stage::with_processes(&[]).await;
    stage.ok("gateway allow hook").await;
    let spec = |auth: &str, round: u32| {
        let expose = json!({"protocol": "webhook", "auth": auth});
        let fields =
            json!({"name": "hook", "command": "true", "args": [round.to_string()], "expose": expose});
        serde_json::from_value::<AgentSpec>(fields).unwrap()
    };
    stage.client.deploy_agent(&spec("none", 0)).await.unwrap();
    let update = async |spec: AgentSpec| {
        let spec = json!(spec);
        let action = AgentAction::UpdateJson(&spec);
        stage.client.change_agent("hook", action, Condition::Any).await
    };
    for round in 1..20 {
        let (private, public) = tokio::join!(update(spec("token", round)), update(spec("none", round)));
        private.unwrap();
        if let Err(error) = public {
            assert_eq!(error.dangers()[0].fields, ["expose.auth"], "{error}");
        }
        assert_eq!(auth(&stage, "hook").await, ExposeAuth::Token, "round {round}");
        stage.ok("agent update hook --public").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn written_data_is_neither_split_nor_dropped_but_logs_are() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write("quorate.toml", "update.settle = '1s'");
    project.write("run.sh", "echo started | tee -a server.log; exec sleep 1000");
    deploy(&stage, "shop").await;
    saved(&stage, "shop", 1, "server.log").await;
    stage.ok("agent scale shop 2 --wait").await;
    saved(&stage, "shop", 2, "server.log").await;
    stage.ok("agent scale shop 1 --wait").await;

    let write = r#"echo order > "$QUORATE_CODE_DIR/orders.json""#;
    stage.ok(&format!("agent exec shop -- {write}")).await;
    saved(&stage, "shop", 1, "orders.json").await;
    // The data is older than the next process, and must still count.
    project.says("second");
    deploy(&stage, "shop").await;
    prints(&stage, "shop", "second").await;
    for line in [
        "agent scale shop 2",
        "agent scale shop 2 --dry-run --discard-data",
        "agent update shop --min-replicas 1 --replicas 3",
        "agent update shop --at-least-once",
        "deploy shop --replicas 2",
    ] {
        stage
            .fails(line, 4, "that shop/1 has written: orders.json\n")
            .await;
    }
    for line in [
        "deploy shop --keep-files=false",
        "agent deploy --name shop -- sleep 1000",
    ] {
        stage.fails(line, 4, "that shop/1 has kept: orders.json\n").await;
    }

    stage.ok("agent scale shop 2 --separate-files --wait").await;
    stage
        .ok(&format!(
            "agent exec shop --replica 2 -- {}",
            write.replace(".json", ".db")
        ))
        .await;
    saved(&stage, "shop", 2, "orders.db").await;
    stage
        .fails(
            "agent scale shop 1",
            4,
            "remove shop/2, which has files of its own: orders.db\n",
        )
        .await;
    stage.ok("agent scale shop 1 --discard-data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_is_recognised_in_another_directory_and_not_replaced_by_another() {
    let stage = Stage::with_processes(&[]).await;
    let script = |word: &str, last: &str| {
        let lines = Vec::from_iter((0..20).map(|line| format!("echo {word} {line}\n")));
        lines.concat() + last
    };
    for (owner, text) in [
        ("ann", script("ann", "")),
        ("ci", script("ann", "date")),
        ("bob", script("bob", "")),
    ] {
        Project::new(&stage, owner);
        Project::new(&stage, &format!("{owner}/bot")).write("run.sh", &text);
    }
    stage.ok("deploy ann/bot --no-wait").await;
    stage.ok("deploy ci/bot --no-wait").await;
    stage
        .fails(
            "deploy bob/bot --no-wait",
            4,
            "agent bot of another project, ci/bot,",
        )
        .await;
    stage.ok("deploy bob/bot --no-wait --replace").await;
    stage.fails("deploy ann/bot --no-wait", 4, "pass --replace").await;
    stage.ok("deploy ann/bot --no-wait --name bot").await;
}
