//! The moves that need no operator, and the cluster settings that control them.

use std::net::TcpListener;

use quorate_model::{MigrationCause, MigrationStep};
use serde_json::json;

use crate::{
    counting::unsettled,
    stage::{IDLE, Stage},
    support::Cluster,
};

async fn moves_for(stage: &Stage, name: &str, cause: MigrationCause) {
    let has_moved = async || {
        let last = stage.migration(name).await;
        last.is_some_and(|one| one.cause == cause && one.step == MigrationStep::Done)
    };
    let what = format!("{name} has moved for {cause:?}");
    stage.cluster.eventually(&what, has_moved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_drain_brings_the_replica_back_with_the_last_writes_and_goes_on_elsewhere() {
    let mut stage = Stage::with_processes(&["a"]).await;
    let script =
        r#"echo "${BROKEN:-fine}" >> $QUORATE_STATE_DIR/starts; test $BROKEN || exec sleep 1000; exit 1"#;
    let fields = json!({"checkpoint": {"directory": true}, "restart": "never"});
    stage.deploy("web", script, fields).await;
    stage.running("web").await;
    stage
        .add_process_with("b", |runner| _ = runner.env("BROKEN", "broken"))
        .await;
    stage.fails("container drain a", 1, "so it returns to `a`").await;
    moves_for(&stage, "web", MigrationCause::Rollback).await;
    let starts = stage.exec("web", "cat $QUORATE_STATE_DIR/starts").await;
    assert_eq!(
        starts.split_whitespace().collect::<Vec<_>>(),
        ["fine", "broken", "fine"]
    );
    stage.add_process("c").await;
    stage.runs_in("web", "c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_spreads_by_itself_and_exclusive_replicas_follow_on_request() {
    let mut stage = Stage::with_processes(&["a"]).await;
    for (name, fields) in [
        ("pinned", json!({"replicas": 3, "rebalance": false})),
        ("exclusive", json!({})),
        ("web", json!({"on_disconnect": "at_least_once"})),
    ] {
        stage.deploy(name, IDLE, unsettled(fields)).await;
        stage.all_running(name).await;
    }
    stage.add_process("b").await;
    moves_for(&stage, "web", MigrationCause::AutoRebalance).await;
    let is_due = async || {
        stage
            .ok("cluster health")
            .await
            .contains("would move exclusive/1")
    };
    stage
        .cluster
        .eventually("health advises a rebalance", is_due)
        .await;
    assert!(stage.migration("exclusive").await.is_none());

    let plan = stage.client.rebalance(10).await.unwrap().plan.unwrap();
    assert_eq!(plan.summary, "1 replica moves; 3 stay in fuller containers");
    assert!(
        plan.left
            .iter()
            .all(|one| one.reason.contains("`rebalance = false`"))
    );
    moves_for(&stage, "exclusive", MigrationCause::Rebalance).await;
    let said = stage.ok("cluster rebalance").await;
    assert!(
        said.contains("no replica moves") && said.contains("pinned/3"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_turns_rebalancing_off_and_on_but_a_broken_constraint_is_always_repaired() {
    let mut stage = Stage::with_processes(&["a"]).await;
    stage.ok("cluster settings rebalance.every=0s").await;
    let fields = json!({"replicas": 3, "on_disconnect": "at_least_once"});
    stage.deploy("web", IDLE, unsettled(fields)).await;
    stage.deploy("db", IDLE, json!({"constraints": "!spot"})).await;
    stage.all_running("web").await;
    stage.running("db").await;
    stage.ok("container label a --label spot=yes").await;
    let is_told = async || {
        stage
            .ok("cluster health")
            .await
            .contains("does not match `!spot`")
    };
    stage.cluster.eventually("health names the rule", is_told).await;
    stage.add_process("b").await;
    moves_for(&stage, "db", MigrationCause::Repair).await;
    assert!(stage.migration("web").await.is_none());
    stage.ok("cluster settings --unset rebalance.every").await;
    moves_for(&stage, "web", MigrationCause::AutoRebalance).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_network_is_scanned_unless_the_manager_may_not_reach_it() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let line = format!("cluster settings discovery.cidrs=127.0.0.1/32 discovery.ports={port}");
    let closed = Stage::without_docker(Cluster::of(3).set("destinations.loopback", "false")).await;
    closed
        .fails(&line, 2, "`discovery.cidrs` contains 127.0.0.1/32")
        .await;
    let open = Stage::without_docker(Cluster::of(3).set("destinations.loopback", "true")).await;
    open.ok(&line).await;
    let is_probed = async || listener.accept().is_ok();
    open.cluster.eventually("the port is probed", is_probed).await;
}
