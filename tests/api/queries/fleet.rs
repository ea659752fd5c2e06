//! Sets up containers and agents for the query tests, and reads JSON responses.

use std::collections::BTreeMap;

use quorate_model::{Labels, Resources};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    manager::Http,
    support::{
        Cluster,
        played::{ManagerAccess, Runner, about},
    },
};

/// Starts a simulated runner with one core for each name and zone. They run until the guard is dropped.
pub async fn runners(cluster: &Cluster, zones: &[(&str, &str)]) -> DropGuard {
    let (access, stop) = (
        ManagerAccess::of(cluster, cluster.size()),
        CancellationToken::new(),
    );
    for (index, (name, zone)) in zones.iter().enumerate() {
        let mut hello = about(name);
        hello.labels = Labels::new(BTreeMap::from([("zone".into(), (*zone).into())])).unwrap();
        hello.resources = Resources {
            cpu_millis: 1000,
            memory_bytes: 1 << 30,
            gpus: 0,
        };
        let runner = Runner::join_as(access.clone(), index % cluster.size(), hello).await;
        tokio::spawn(runner.live(stop.clone()));
        cluster.ready(name).await;
    }
    stop.drop_guard()
}

/// Makes a change below `/api/v1/`, which must succeed.
pub async fn change(http: &Http, method: &str, path: &str, body: Value) -> Value {
    let json = [("content-type", "application/json")];
    let response = http
        .send(method, &format!("/api/v1/{path}"), &json, body.to_string())
        .await;
    assert!(response.status < 300, "{method} {path}: {}", response.json());
    response.json()
}

/// Reads a path below `/api/v1/` as the admin.
pub async fn read(http: &Http, path: &str) -> Value {
    read_as(http, &http.token, path).await
}

pub async fn read_as(http: &Http, token: &str, path: &str) -> Value {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    let response = http.send("GET", &format!("/api/v1/{path}"), &headers, "").await;
    assert_eq!(response.status, 200, "{path}: {}", response.json());
    response.json()
}

/// Creates a token named `watcher` with the role viewer.
pub async fn viewer(http: &Http) -> String {
    let created = change(
        http,
        "POST",
        "tokens",
        json!({"name": "watcher", "role": "viewer"}),
    )
    .await;
    created["token"].as_str().unwrap().to_owned()
}

/// One field of each element of an array.
pub fn column(array: &Value, field: &str) -> Value {
    array
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

/// One field of each item that a path returns.
pub async fn items(http: &Http, path: &str, field: &str) -> Value {
    column(&read(http, path).await["items"], field)
}
