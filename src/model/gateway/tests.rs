//! Tests of the rules for exposed agents.

use serde_json::{Value, json};

use super::*;

fn spec(more: &Value) -> AgentSpec {
    let mut spec = json!({"name": "web", "command": "serve"});
    spec.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    serde_json::from_value(spec).unwrap()
}

#[test]
fn fields_that_do_not_fit_the_protocol_are_rejected() {
    let signed = json!({"secret": "key", "header": "X-Signature"});
    for valid in [
        json!({"expose": {}}),
        json!({"expose": {"protocol": "mcp-stdio", "origins": ["https://a.example:8443", "*"]}}),
        json!({"kind": "job", "expose": {"protocol": "webhook", "signature": signed}}),
    ] {
        assert_eq!(spec(&valid).check(), Ok(()), "{valid}");
    }
    for (invalid, named) in [
        (json!({"kind": "job", "expose": {}}), "a job"),
        (
            json!({"expose": {"origins": ["https://a.example/"]}}),
            "expose.origins",
        ),
        (json!({"expose": {"origins": ["null"]}}), "expose.origins"),
        (json!({"expose": {"signature": signed}}), "expose.signature"),
        (
            json!({"expose": {"protocol": "mcp", "affinity": "cookie"}}),
            "expose.affinity",
        ),
        (json!({"expose": {"raw_body": true}}), "expose.raw_body"),
        (
            json!({"expose": {"protocol": "webhook", "signature": {"secret": "key", "scheme": "meta"}}}),
            "verify_token",
        ),
        (
            json!({"expose": {"protocol": "webhook", "id_header": "a b"}}),
            "header name",
        ),
        (
            json!({"ports": [80], "expose": {"protocol": "mcp-stdio"}}),
            "ports",
        ),
        (
            json!({"checkpoint": {"signal": "USR1"}, "expose": {"protocol": "mcp-stdio"}}),
            "signals",
        ),
    ] {
        let error = spec(&invalid).check().unwrap_err().to_string();
        assert!(error.contains(named), "{invalid}: {error}");
    }
}

#[test]
fn only_a_change_of_what_the_process_serves_restarts_it() {
    let web = spec(&json!({"expose": {}}));
    assert!(web.runs_as(&spec(&json!({"expose": {"protocol": "a2a", "auth": "none"}}))));
    assert!(!web.runs_as(&spec(&json!({}))));
    assert!(!web.runs_as(&spec(&json!({"expose": {"protocol": "mcp-stdio"}}))));
    assert!(!web.runs_as(&spec(&json!({"expose": {"protocol": "webhook"}}))));
}

#[test]
fn an_agent_has_a_url_by_path_and_one_by_host() {
    let (name, mcp) = ("tools".parse().unwrap(), ExposeProtocol::Mcp);
    for (authority, by_host) in [
        ("gw.example", "https://tools.apps.example/mcp"),
        ("[::1]", "https://tools.apps.example/mcp"),
        ("[::1]:8443", "https://tools.apps.example:8443/mcp"),
    ] {
        let address = GatewayAddress {
            secure: true,
            authority: authority.into(),
            domain: Some("apps.example".into()),
        };
        assert_eq!(
            address.agent_url(&name, mcp),
            format!("https://{authority}/tools/mcp")
        );
        assert_eq!(address.host_url(&name, mcp).unwrap(), by_host);
    }
}
