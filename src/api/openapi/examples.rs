//! An example of each JSON body that is sent, for the description and the page that shows it.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, path::Operation};

/// The body of a call, by its id.
fn example(id: &str) -> Option<Value> {
    let web = |greeting: &str| {
        json!({
            "name": "web",
            "command": "python3",
            "args": ["-m", "http.server", "8000"],
            "env": {"GREETING": greeting},
            "replicas": 2,
            "constraints": "interpreter/python3",
            "ports": [8000],
        })
    };
    Some(match id {
        "agents.deploy" => web("hello"),
        "agents.update" => web("bonjour"),
        "agents.dry_run" => json!({
            "values": [{"kind": "config", "name": "motd", "bytes": 120}],
            "agents": [web("hello")],
        }),
        "agents.migrate" => json!({"replica": 1, "to": "box"}),
        "agents.scale" => json!({"replicas": 3}),
        "agents.restore" => json!({"to": "10m ago"}),
        "agents.rollback" => json!({"generation": 1}),
        "cluster.drain" => json!({"containers": {"selector": "zone=a"}, "drain": {"deadline_seconds": 600}}),
        "cluster.undrain" => json!({"selector": "zone=a"}),
        "cluster.rebalance" => json!({"max_moves": 5}),
        "containers.drain" => json!({"deadline_seconds": 600, "on_deadline": "force"}),
        "settings.change" => json!({"set": {"gateway.max_rate": "500"}, "unset": ["gateway.wait"]}),
        "cluster.transfer" => json!({"to": 2}),
        "containers.approve" => json!({"fingerprint": "3f".repeat(32)}),
        "containers.cordon" => json!({"reason": "the disk is failing"}),
        "containers.echo" => json!({"bytes": 1 << 20}),
        "containers.label" => json!({"labels": {"zone": "a"}}),
        "containers.limit" => json!({"cpu_millis": 2000, "memory_bytes": 1 << 30}),
        "containers.register" => json!({"name": "box", "labels": {"zone": "a"}}),
        "discovery.scan" => json!({"cidrs": ["10.1.0.0/30"]}),
        "emergency_stops.create" => json!({"selector": "team=billing", "reason": "runaway spending"}),
        "engines.add" => json!({"name": "edge", "url": "tcp://docker.example:2375"}),
        "dead_letters.purge" => json!({"numbers": [4711]}),
        "dead_letters.resend" => json!({"all": true, "name": "shop-worker"}),
        "gateway.create_token" => json!({"name": "website", "agents": ["shop-*"], "rate": 100}),
        "gateway.set_policy" => json!({"public": ["shop-web"]}),
        "hub.batch" => {
            json!({"messages": [{"to": "topic:shop.sold", "id": "order-17", "json": {"order": 17}}]})
        }
        "hub.request" => json!({"to": "shop-pricer", "text": "EUR?"}),
        "hub.send" => json!({"to": "shop-worker", "id": "ship-17", "json": {"order": 17}}),
        "keys.put" => json!({"state": {"balance": 100}}),
        "image_policy.set" => json!({"engines": ["local"], "max": 20, "allow": ["python:*"]}),
        "projects.move" => json!({"engine": "worker-2"}),
        "inboxes.ack" | "inboxes.extend" => json!({"numbers": [4711]}),
        "inboxes.nack" => {
            json!({"numbers": [4711], "delay_seconds": 10, "reason": "the database is unavailable"})
        }
        "inboxes.put" => json!({"subscribe": ["shop.>"], "mailbox": {"ack_seconds": 60}}),
        "inboxes.receive" => json!({"after": 0, "max": 10}),
        "join_tokens.create" => json!({"role": "runner", "expires_in_seconds": 3600, "uses": 1}),
        "liveness.set" => json!({
            "suspect_millis": 3000,
            "lost_millis": 6000,
            "self_stop_millis": 8000,
            "fence_millis": 10_000,
            "breaker_share": 20,
            "breaker_least": 3,
            "breaker_within_millis": 10_000,
        }),
        "mailboxes.purge" => json!({"address": "shop-worker"}),
        "namespaces.put" => json!({"quota": {"agents": 20, "cpu_millis": 8000}, "hosts": ["*.shop.example"]}),
        "networks.connect" => json!({"container": "box", "aliases": ["db"]}),
        "networks.create" => json!({"name": "backend", "internal": true}),
        "networks.disconnect" => json!({"container": "box"}),
        "pools.create" | "pools.update" => json!({
            "name": "web",
            "engines": ["local"],
            "image": "python:3.13",
            "command": ["sleep", "infinity"],
            "max": 10,
            "resources": {"cpu_millis": 1000, "memory_bytes": 1 << 30},
        }),
        "sign_in.create_token" => json!({"expires_in_seconds": 3600}),
        "sign_in.redeem" => json!({"code": format!("qsc_aaaaaaaaaaaac_{}", "a".repeat(52))}),
        "sso.put_rule" => json!({
            "issuer": "https://sso.example",
            "audience": "quorate",
            "browser": true,
            "claims": {"groups": ["shop-team"]},
            "role": "operator",
            "namespaces": ["shop"],
        }),
        "sso.sign_in" => json!({"jwt": "HEADER.CLAIMS.SIGNATURE"}),
        "tokens.create" => json!({"name": "dashboard", "role": "viewer", "expires_in_seconds": 86_400}),
        _ => return None,
    })
}

/// Gives a call that takes JSON its example.
pub(crate) fn add(operation: &mut Operation) {
    if let Some(RefOr::T(body)) = &mut operation.request_body
        && let Some(RefOr::T(content)) = body.content.get_mut("application/json")
    {
        content.example = operation.operation_id.as_deref().and_then(example);
    }
}
