//! Output that a reason quotes reaches only those who may read logs.

use quorate_client::{Client, types::TokenRequest};
use quorate_model::{AgentState, Role};
use serde_json::json;

use super::local_api::LocalApi;
use crate::{
    stage::{IDLE, Stage},
    support::{Cluster, redis::RedisServer},
};

/// Prints the secret, which is not in the spec.
const FAIL: &str = "echo 'cannot run it; starts again in a second with' sword''fish >&2; exit 127";
const SECRET: &str = "swordfish";

async fn read(client: &Client, path: &str) -> String {
    let answer = client.get(&format!("/api/v1/{path}")).await.unwrap();
    String::from_utf8_lossy(&answer.body).into_owned()
}

#[track_caller]
fn assert_hidden(text: &str) {
    assert!(
        text.contains("last words: (hidden)") && !text.contains(SECRET),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, Redis"]
async fn only_operators_see_the_output_in_a_reason() {
    let redis = RedisServer::start();
    let mut stage = Stage::of(Cluster::of(3).set("redis.url", redis.url())).await;
    stage
        .add_running("a", "", "exec quorate runner >/tmp/runner.log 2>&1")
        .await;
    let topics = ["cluster.agent.failed"];
    let fields = json!({"subscribe": topics, "allow": {"read": topics}, "local_api": "loopback"});
    stage.deploy("listener", IDLE, fields).await;
    stage.running("listener").await;

    stage.deploy("job", FAIL, json!({"kind": "job"})).await;
    let check =
        json!({"kind": "exec", "command": ["sh", "-c", FAIL], "grace_seconds": 0, "interval_seconds": 1});
    stage
        .deploy("sick", IDLE, json!({"health": check, "restart": "never"}))
        .await;
    for name in ["job", "sick"] {
        stage.reaches(name, AgentState::Failed, SECRET).await;
    }
    // A failed standby puts the output into the reasons of a migration and a roll-out.
    stage.deploy("web", IDLE, json!({"handover": "standby"})).await;
    stage.running("web").await;
    stage
        .fails(&format!("agent update web --wait -- {FAIL}"), 1, SECRET)
        .await;

    let asked = TokenRequest {
        name: "eye".parse().unwrap(),
        role: Role::Viewer,
        expires_in_seconds: None,
    };
    let token = stage.client.create_token(&asked).await.unwrap().token;
    let viewer = stage.cluster.client_as(0, &token);
    for path in ["agents", "agents/job", "agents/sick", "agents/web", "migrations"] {
        assert_hidden(&read(&viewer, path).await);
        assert!(read(&stage.client, path).await.contains(SECRET), "{path}");
    }
    assert_hidden(&read(&stage.client, "events").await);
    let listener = LocalApi::of(&stage, "listener").await;
    assert_hidden(
        &listener
            .ok("receive", json!({"wait_seconds": 30}))
            .await
            .to_string(),
    );
    assert_hidden(&stage.inside("a", "cat /tmp/runner.log"));
    assert!((0..3).all(|at| !stage.cluster.log(at).contains(SECRET)));

    redis
        .command::<()>(&["CONFIG", "SET", "rdbcompression", "no"])
        .await;
    let mut cached = String::new();
    let has_reason = async || {
        for key in redis.command::<Vec<String>>(&["KEYS", "*"]).await {
            cached.push_str(&String::from_utf8_lossy(
                &redis.command::<Vec<u8>>(&["DUMP", &key]).await,
            ));
        }
        cached.contains("last words")
    };
    stage.cluster.eventually("Redis has a reason", has_reason).await;
    assert_hidden(&cached);
}
