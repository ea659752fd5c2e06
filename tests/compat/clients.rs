//! This client with newer managers, whose responses have unknown fields and values.

mod newer;

use std::{fs, process::Output};

use quorate_model::AgentSpec;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::{Cluster, process::without_waiting};

/// A spec with nested objects, lists and enums. No container matches it, so it never runs.
fn spec(name: &str) -> Value {
    json!({
        "name": name, "command": "sleep", "args": ["9"], "constraints": "nowhere", "replicas": 2, "kind": "job",
        "strategy": "round_robin", "resources": {"gpus": 1}, "env": {"OLD": "1"}, "checkpoint": {"keep": 2},
        "configs": [{"name": "a"}, {"name": "b"}],
    })
}

async fn deploy(cluster: &Cluster, spec: Value) {
    let spec: AgentSpec = serde_json::from_value(spec).unwrap();
    cluster.client_of_all().deploy_agent(&spec).await.unwrap();
}

fn token(cluster: &Cluster) -> String {
    let text = fs::read_to_string(cluster.bundle().join("admin.token"));
    text.unwrap().trim().to_owned()
}

/// Runs this command line against an endpoint, with the cluster's credentials.
async fn try_cli(cluster: &Cluster, endpoint: &str, line: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(without_waiting(line.split(' ')))
        .current_dir(cluster.dir.path())
        .env("QUORATE_ENDPOINT", endpoint)
        .env("QUORATE_CA", cluster.bundle().join("ca.pem"))
        .env("QUORATE_TOKEN", token(cluster))
        .output()
        .await
        .unwrap()
}

/// As [`try_cli`]; it must succeed. Returns its standard output.
async fn cli(cluster: &Cluster, endpoint: &str, line: &str) -> String {
    let output = try_cli(cluster, endpoint, line).await;
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
