//! Pools, on the real engine.

use quorate::dev::docker::docker;
use quorate_client::{
    Condition,
    types::{PoolState, PoolView},
};
use quorate_model::{AgentState, PoolSpec};
use serde_json::{Value, json};

use super::yard::{SLEEP, Yard};
use crate::support::figures::measuring;

fn spec(yard: &Yard, mut fields: Value) -> PoolSpec {
    let (key, value) = yard.label.split_once('=').unwrap();
    (fields["name"], fields["engines"], fields["network"]) =
        (json!("workers"), json!(["local"]), json!("host"));
    (fields["labels"], fields["command"]) = (json!({key: value}), json!(SLEEP));
    serde_json::from_value(fields).unwrap()
}

/// All containers that the engine has of this test's pool, whether they run or not.
fn on_engine(yard: &Yard) -> Vec<String> {
    let listed = docker(&[
        "ps",
        "--all",
        "--format",
        "{{.Names}}",
        "--filter",
        &format!("label={}", yard.label),
    ]);
    listed.unwrap().lines().map(String::from).collect()
}

async fn until(yard: &Yard, what: &str, is: impl Fn(&PoolView) -> bool) -> PoolView {
    let holds = async || yard.client.pool("workers").await.is_ok_and(|pool| is(&pool));
    yard.cluster.eventually(what, holds).await;
    yard.client.pool("workers").await.unwrap()
}

async fn has(yard: &Yard, size: usize) {
    until(yard, &format!("it has {size}"), |pool| {
        (pool.state, pool.size) == (PoolState::Steady, size)
    })
    .await;
    yard.cluster
        .eventually("the engine has as many", async || on_engine(yard).len() == size)
        .await;
}

async fn deploy(yard: &Yard, replicas: usize, keeps_files: bool) {
    let spec = json!({
        "name": "work", "command": SLEEP[0], "args": SLEEP[1..], "replicas": replicas, "resources": {"cpu_millis": 250},
        "files": {"keep": keeps_files},
    });
    yard.client
        .deploy_agent(&serde_json::from_value(spec).unwrap())
        .await
        .unwrap();
}

async fn all_run(yard: &Yard) {
    let run = async || {
        let agent = yard.client.agent("work").await.unwrap();
        agent.replicas.iter().all(|one| one.state == AgentState::Running)
    };
    yard.cluster.eventually("all replicas run", run).await;
}

async fn lose_leader(yard: &mut Yard) {
    let leader = yard.cluster.leader().await;
    yard.cluster.kill(leader);
    yard.cluster.restart(leader);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_grows_for_agents_and_shrinks_to_nothing_while_leaders_die() {
    let mut yard = Yard::new(3).await;
    let size = if measuring() { 10 } else { 3 };
    yard.watch().await;
    let fields =
        json!({"image": yard.scratch(), "max": 12, "idle_seconds": 1, "resources": {"cpu_millis": 1000}});
    yard.client.create_pool(&spec(&yard, fields)).await.unwrap();
    for _ in 0..2 {
        deploy(&yard, 4 * size, true).await;
        let growing = until(&yard, "it grows", |pool| pool.size > 0).await;
        assert!(growing.reason.contains("more cannot be placed"), "{growing:?}");
        lose_leader(&mut yard).await;
        all_run(&yard).await;
        has(&yard, size).await;
        yard.client.delete_agent("work", Condition::Any).await.unwrap();
        until(&yard, "it shrinks", |pool| {
            pool.state == PoolState::Shrinking || pool.size < size
        })
        .await;
        lose_leader(&mut yard).await;
        has(&yard, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_says_what_it_lacks_replaces_what_dies_and_leaves_other_clusters_alone() {
    let (yard, other) = (Yard::new(1).await, Yard::new(1).await);
    tokio::join!(yard.watch(), other.watch());
    let image = yard.scratch();
    other
        .client
        .create_pool(&spec(&other, json!({"image": image, "min": 1, "max": 1})))
        .await
        .unwrap();
    let upside_down = spec(&yard, json!({"image": image, "min": 2, "max": 1}));
    assert_eq!(
        yard.client.create_pool(&upside_down).await.unwrap_err().status(),
        Some(422)
    );
    let mut wanted = spec(&yard, json!({"image": "127.0.0.1:1/none", "min": 1, "max": 2}));
    yard.client.create_pool(&wanted).await.unwrap();
    until(&yard, "it fails", |pool| {
        pool.state == PoolState::Failing && pool.reason.contains("image")
    })
    .await;
    wanted.image = image;
    yard.client.update_pool(&wanted, Condition::Any).await.unwrap();
    tokio::join!(has(&yard, 1), has(&other, 1));
    let (first, theirs) = (on_engine(&yard), on_engine(&other));
    assert!(yard.find(&theirs[0]).await.is_none());

    // A dead container with kept files would be started again.
    deploy(&yard, 1, false).await;
    all_run(&yard).await;
    docker(&["kill", &first[0]]).unwrap();
    yard.cluster
        .eventually("the dead one is removed", async || {
            !on_engine(&yard).contains(&first[0])
        })
        .await;
    has(&yard, 1).await;
    all_run(&yard).await;
    // A drain that has nowhere to go makes it grow.
    let second = on_engine(&yard);
    yard.client
        .drain_container(&second[0], Default::default())
        .await
        .unwrap();
    has(&yard, 2).await;

    yard.client.delete_agent("work", Condition::Any).await.unwrap();
    yard.client.delete_pool("workers", Condition::Any).await.unwrap();
    yard.cluster
        .eventually("it is gone", async || yard.client.pool("workers").await.is_err())
        .await;
    assert_eq!((on_engine(&yard), on_engine(&other)), (vec![], theirs));
}
