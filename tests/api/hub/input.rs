//! What the hub's calls refuse. `messages.rs` has the cluster, with the inbox `ops` in it.

use quorate_client::{Client, Page};
use quorate_model::hub::MAX_PAYLOAD_BYTES;
use serde_json::{Value, json};

use super::messages::JSON;
use crate::manager::Http;

pub async fn bad_input_is_refused_and_has_no_effect(client: &Client, http: &Http) {
    let before = client.hub_stats(&Page::default()).await.unwrap();
    let with = |field: &str, value: Value| json!({"to": "inbox:ops", field: value});
    let many: Vec<_> = (0..257).map(|at| format!("t{at}")).collect();
    for (call, body, status, words) in [
        (
            "POST send",
            with("text", "x".repeat(MAX_PAYLOAD_BYTES + 1).into()),
            413,
            "never",
        ),
        (
            "POST send",
            json!({"to": "all", "transient": true, "text": "x".repeat(65 << 10)}),
            413,
            "transient",
        ),
        ("POST send", with("ttl_seconds", 0.into()), 400, "`ttl_seconds`"),
        (
            "POST send",
            with("ttl_seconds", 1_000_000_000_000_u64.into()),
            400,
            "`ttl_seconds`",
        ),
        (
            "POST send",
            with("headers", json!({"a": "\u{1b}[2J"})),
            400,
            "control characters",
        ),
        ("POST send", with("id", "a\nb".into()), 400, "`id`"),
        ("POST send", with("txet", "x".into()), 400, "txet"),
        ("POST send", json!({"to": "nobody"}), 404, "no agent"),
        (
            "POST send",
            json!({"to": "container:nowhere"}),
            404,
            "no container",
        ),
        ("POST send", json!({"to": "inbox:nobody"}), 404, "no inbox"),
        ("POST send?inbox=ops", json!({"to": "reply:999999"}), 404, ""),
        ("POST send", json!({"to": "topic:shop.*"}), 400, "wildcard"),
        ("POST send", json!({"to": "web-*"}), 400, "wildcard"),
        (
            "POST send",
            json!({"to": "topic:cluster.agent.running"}),
            403,
            "reserved for the cluster",
        ),
        ("POST batch", json!({"messages": []}), 400, "1 to 1000"),
        (
            "POST request?timeout=61",
            json!({"to": "inbox:ops"}),
            400,
            "`timeout`",
        ),
        (
            "POST request",
            json!({"to": "topic:nobody.listens"}),
            409,
            "has no recipients",
        ),
        ("PUT inboxes/ops", json!({"subscribe": many}), 409, "256"),
        (
            "PUT inboxes/ops",
            json!({"subscribe": ["a.>.b"]}),
            400,
            "has tokens after `>`",
        ),
        (
            "PUT inboxes/ops",
            json!({"mailbox": {"ack_seconds": 0}}),
            422,
            "ack_seconds",
        ),
        (
            "POST inboxes/ops/receive",
            json!({"wait_seconds": 31}),
            400,
            "`wait_seconds`",
        ),
        ("POST inboxes/ops/receive", json!({"max": 0}), 400, "`max`"),
        (
            "POST inboxes/ops/ack",
            json!({"numbers": vec![1; 1001]}),
            400,
            "1000",
        ),
        ("POST inboxes/nobody/receive", json!({}), 404, "no inbox"),
        (
            "POST dead-letters/purge",
            json!({"all": true, "numbers": [1]}),
            400,
            "`numbers`",
        ),
        ("DELETE inboxes/nobody", Value::Null, 404, "nobody"),
        ("GET dead-letters/1", Value::Null, 404, "no dead letter"),
        ("GET dead-letters/x", Value::Null, 400, "number"),
        ("GET watch", Value::Null, 400, "topic"),
        ("GET mailboxes?continue=AXg", Value::Null, 400, "`continue`"),
    ] {
        let (method, path) = call.split_once(' ').unwrap();
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let answer = http
            .send(method, &format!("/api/v1/hub/{path}"), &[JSON], body)
            .await;
        let problem = answer.json();
        let is_clear = problem["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains(words));
        assert!(
            answer.status == status && is_clear,
            "{call}: {status} with `{words}`, and not {problem}"
        );
    }
    assert_eq!(client.hub_stats(&Page::default()).await.unwrap(), before);
}
