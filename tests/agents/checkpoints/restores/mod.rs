//! What a restore does to messages and epochs, and checkpoint saves whose answers are lost.

mod saves;

use std::fs;

use quorate_client::types::AgentView;
use quorate_model::AgentState;
use serde_json::{Value, json};

use crate::{
    processes::local_api::LocalApi,
    stage::{IDLE, Stage},
};

/// A cluster whose runner is not given up while it looks for the restored manager, with an `at_least_once` agent `shop`.
async fn shop() -> (Stage, LocalApi) {
    let stage = Stage::with_processes(&["a"]).await;
    stage.ok("cluster liveness set --lost 15s --fence 15s").await;
    let fields =
        json!({"on_disconnect": "at_least_once", "local_api": "loopback", "mailbox": {"ack_seconds": 600}});
    stage.deploy("shop", IDLE, fields).await;
    stage.running("shop").await;
    let api = LocalApi::of(&stage, "shop").await;
    (stage, api)
}

pub async fn save(stage: &Stage) {
    fs::write(stage.cluster.bundle().join("passphrase"), "correct horse").unwrap();
    stage
        .ok("cluster snapshot save backup --passphrase-file passphrase")
        .await;
}

pub async fn restore(stage: &mut Stage, options: &str) {
    (0..3).for_each(|at| stage.cluster.kill(at));
    fs::remove_dir_all(stage.cluster.data_dir(0)).unwrap();
    let line =
        "cluster snapshot restore backup --passphrase-file passphrase --config ../manager-1/manager.toml";
    stage.ok(&format!("{line} {options}")).await;
    stage.cluster.restart(0);
}

/// Receives one message, and checks its text and its mark. No attempt of it has failed.
async fn receives(api: &LocalApi, text: &str, duplicate: bool) -> Value {
    let answer = api.ok("receive", json!({"wait_seconds": 30})).await;
    let message = &answer["messages"][0];
    assert_eq!(
        json!([message["text"], message["duplicate"], message["attempt"]]),
        json!([text, duplicate, 1])
    );
    json!({"numbers": [message["number"]]})
}

#[tokio::test(flavor = "multi_thread")]
async fn state_and_mailbox_go_back_together_and_repeats_are_marked() {
    let (mut stage, api) = shop().await;
    stage.ok("hub send shop held").await;
    stage.ok("hub send shop waiting").await;
    let held = receives(&api, "held", false).await;
    assert_eq!(api.call("PUT /v1/checkpoint", "", b"0 sold").await.0, 200);
    save(&stage).await;
    api.ok("ack", held).await;
    api.ok("ack", receives(&api, "waiting", false).await).await;
    assert_eq!(api.call("PUT /v1/checkpoint", "", b"2 sold").await.0, 200);
    let before = stage.running("shop").await;

    restore(&mut stage, "").await;
    assert!(stage.running("shop").await.epoch > before.epoch);
    let api = LocalApi::of(&stage, "shop").await;
    assert_eq!(api.call("GET /v1/checkpoint", "", b"").await.1, "0 sold");
    stage.ok("hub send shop new").await;
    for (text, duplicate) in [("held", true), ("waiting", true), ("new", false)] {
        api.ok("ack", receives(&api, text, duplicate).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_running_keeps_processes_but_never_revives_an_old_epoch() {
    let (mut stage, api) = shop().await;
    stage
        .deploy("other", IDLE, json!({"on_disconnect": "at_least_once"}))
        .await;
    let first = stage.running("other").await;
    stage.ok("hub send shop held").await;
    receives(&api, "held", false).await;
    save(&stage).await;
    stage.ok("agent restart other").await;
    let second = stage
        .until("other", |now| {
            now.state == AgentState::Running && now.epoch > first.epoch
        })
        .await;

    restore(&mut stage, "--keep-running").await;
    assert!(stage.running("other").await.epoch > second.epoch);
    // The token of the local API belongs to one process.
    receives(&api, "held", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_joins_again_with_a_new_token_after_a_backup_with_an_earlier_ca() {
    let (mut stage, _) = shop().await;
    save(&stage).await;
    let before = stage.running("shop").await.container;
    let identity = stage.cluster.dir.path().join("a/identity.json");
    let ca = || serde_json::from_slice::<Value>(&fs::read(&identity).unwrap()).unwrap()["ca"].clone();
    let first = ca();
    stage.client.rotate_ca().await.unwrap();
    stage
        .cluster
        .eventually("the runner trusts the new CA", async || ca() != first)
        .await;
    let second = ca();

    restore(&mut stage, "").await;
    // Its token is for the first CA, whose key a removed manager would have.
    let complains = async || stage.processes[0].log().contains("join-token create");
    stage
        .cluster
        .eventually("the runner asks for a token", complains)
        .await;
    assert_eq!(ca(), second);
    let token = stage.ok("cluster join-token create").await;
    fs::write(stage.cluster.bundle().join("join.token"), token).unwrap();
    stage
        .cluster
        .eventually("the runner has joined", async || ca() != second)
        .await;
    let has_moved = |shop: &AgentView| shop.state == AgentState::Running && shop.container != before;
    stage.until("shop", has_moved).await;
}
