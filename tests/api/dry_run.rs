//! `POST /api/v1/dry-run`.

use serde_json::{Value, json};

use crate::{
    manager::{Answer, Http, Manager},
    support::Cluster,
};

const PATH: &str = "/api/v1/dry-run";

async fn send(http: &Http, method: &str, path: &str, body: &Value) -> Answer {
    http.send(
        method,
        path,
        &[("content-type", "application/json")],
        body.to_string(),
    )
    .await
}

fn spec(name: &str, replicas: u32) -> Value {
    json!({"name": name, "command": "sleep", "replicas": replicas})
}

#[tokio::test(flavor = "multi_thread")]
async fn every_manager_orders_the_changes_and_makes_none() {
    let cluster = Cluster::of(3).start().await;
    let http = Http::of(&cluster, 0);
    let quota = json!({"quota": {"replicas": 4}});
    assert!(send(&http, "PUT", "/api/v1/namespaces/shop", &quota).await.status < 300);
    assert_eq!(
        send(&http, "POST", "/api/v1/agents", &spec("shop-web", 4))
            .await
            .status,
        201
    );
    let values = json!([{"kind": "secret", "name": "shop-key", "bytes": 9}, {"kind": "config", "name": "shop-motd", "bytes": 9}]);
    let job = |replicas: u32| json!({"name": "shop-web-release", "command": "true", "kind": "job", "replicas": replicas});
    for at in 0..3 {
        let http = Http::of(&cluster, at);
        let agents = [spec("shop-db", 2), spec("shop-web", 2)];
        let fits = json!({"values": values, "agents": agents, "release_job": job(1)});
        let answer = send(&http, "POST", PATH, &fits).await;
        assert_eq!(answer.json(), json!({"values": [0, 1], "agents": [1, 0]}));

        for (body, name) in [
            (
                json!({"agents": [spec("shop-db", 2), spec("shop-web", 3)]}),
                "shop-db",
            ),
            (
                json!({"agents": agents, "release_job": job(2)}),
                "shop-web-release",
            ),
        ] {
            let problem = send(&http, "POST", PATH, &body).await.json();
            let found = ["code", "kind", "name", "quota"].map(|member| problem[member].clone());
            assert_eq!(found, ["quota_exceeded", "agent", name, "replicas"], "{problem}");
        }
    }
    assert_eq!(http.get("/api/v1/agents/shop-web").await.json()["generation"], 1);
    for path in ["agents/shop-db", "agents/shop-web-release", "configs/shop-motd"] {
        assert_eq!(http.get(&format!("/api/v1/{path}")).await.status, 404, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_and_viewers_are_rejected() {
    let manager = Manager::start().await;
    let http = manager.http();
    let value = |kind: &str, bytes: i64| json!({"values": [{"kind": kind, "name": "a", "bytes": bytes}]});
    let most = Vec::from_iter((0..4096).map(|number| spec(&format!("a{number}"), 1)));
    assert_eq!(
        send(&http, "POST", PATH, &json!({"agents": most})).await.status,
        200
    );
    assert_eq!(
        send(&http, "POST", PATH, &value("secret", 64 << 10)).await.status,
        200
    );
    for (body, code) in [
        (json!({"specs": []}), "unknown_field"),
        (json!({"agents": {}}), "invalid_field"),
        (value("token", 1), "invalid_field"),
        (value("config", -1), "invalid_field"),
        (value("config", i64::MAX), "too_large"),
        (value("secret", (64 << 10) + 1), "too_large"),
        (json!({"agents": vec![spec("a", 1); 4097]}), "too_large"),
        // The entries are counted before they are parsed.
        (json!({"agents": vec![0; 4097]}), "too_large"),
        (json!({"agents": [spec("a", 0)]}), "invalid_spec"),
        (json!({"release_job": {"name": "a"}}), "invalid_spec"),
    ] {
        assert_eq!(
            send(&http, "POST", PATH, &body).await.code(),
            code,
            "{:.200}",
            body.to_string()
        );
    }
    let created = send(
        &http,
        "POST",
        "/api/v1/tokens",
        &json!({"name": "eyes", "role": "viewer"}),
    )
    .await;
    let bearer = format!("Bearer {}", created.json()["token"].as_str().unwrap());
    let headers = [("content-type", "application/json"), ("authorization", &bearer)];
    assert_eq!(http.send("POST", PATH, &headers, "{}").await.code(), "forbidden");
    manager.stop().await;
}
