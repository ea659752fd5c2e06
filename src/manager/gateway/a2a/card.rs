//! Rewrites an agent card, so that it describes the agent as the gateway serves it.

use axum::http::Uri;
use serde_json::{Map, Value, json};

use crate::http::json_text;

/// A larger card is left as it is, because parsing takes many times its size in memory.
const MAX_CARD_BYTES: usize = 1 << 20;

/// The name of the security scheme that the gateway adds.
const SCHEME: &str = "quorateToken";

/// The URL of an agent's root, the agent's name, and its `expose.adds_prefix`.
type Base<'a> = (&'a str, &'a str, Option<bool>);

/// Returns `message` with its card rewritten for the agent's root at `base`.
pub(super) fn publish(message: &str, is_rpc: bool, base: Base<'_>, is_public: bool) -> Option<String> {
    let path: &[&str] = if is_rpc { &["result"] } else { &[] };
    let text = json_text::find(message, path).filter(|text| text.len() <= MAX_CARD_BYTES)?;
    let original: Map<String, Value> = serde_json::from_str(text).ok()?;
    let mut card = original.clone();
    // `url` and `additionalInterfaces` are the fields of version 0.3.
    card.get_mut("url").into_iter().for_each(|url| rebase(url, base));
    for list in ["supportedInterfaces", "additionalInterfaces"] {
        let Some(Value::Array(interfaces)) = card.get_mut(list) else {
            continue;
        };
        interfaces.retain(|one| one["protocolBinding"] != "GRPC" && one["transport"] != "GRPC");
        let urls = interfaces.iter_mut().filter_map(|one| one.get_mut("url"));
        urls.for_each(|url| rebase(url, base));
    }
    for field in ["iconUrl", "documentationUrl"] {
        card.get_mut(field)
            .filter(|url| is_local(url))
            .into_iter()
            .for_each(|url| rebase(url, base));
    }
    if !is_public {
        require_token(&mut card);
    }
    if card == original {
        return None;
    }
    card.remove("signatures");
    json_text::replace(message, path, &Value::Object(card).to_string())
}

fn is_local(url: &Value) -> bool {
    let url = url.as_str().and_then(|url| url.parse::<Uri>().ok());
    url.is_some_and(|url| {
        matches!(
            url.host(),
            None | Some("localhost" | "127.0.0.1" | "0.0.0.0" | "[::1]")
        )
    })
}

/// Moves a URL below `base`, unless it is there already.
fn rebase(url: &mut Value, (base, name, adds_prefix): Base<'_>) {
    let Some(text) = url.as_str() else { return };
    if text
        .strip_prefix(base)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    {
        return;
    }
    let parsed = text.parse::<Uri>().ok();
    let path = parsed
        .as_ref()
        .and_then(Uri::path_and_query)
        .map_or("", |path| path.as_str());
    // Clients of HTTP+JSON append paths, so a trailing slash is kept but never added.
    let path = if path == "/" && !text.ends_with('/') {
        ""
    } else {
        path
    };
    // The card may name another address of the gateway, with the agent's prefix.
    let host = parsed.as_ref().and_then(Uri::host).filter(|_| !is_local(url));
    let is_own = |host: &str| host.split('.').next() == Some(name);
    let is_shared = adds_prefix.unwrap_or_else(|| host.is_some_and(|host| !is_own(host)));
    let below = path.strip_prefix(&format!("/{name}"));
    let below = below.filter(|rest| is_shared && (rest.is_empty() || rest.starts_with('/')));
    *url = format!("{base}{}", below.unwrap_or(path)).into();
}

/// Declares the gateway's bearer token, unless the agent declares requirements of its own.
fn require_token(card: &mut Map<String, Value>) {
    let is_set = |field| {
        card.get(field)
            .and_then(Value::as_array)
            .is_some_and(|list| !list.is_empty())
    };
    if is_set("securityRequirements") || is_set("security") {
        return;
    }
    let (scheme, field, requirement) = if card.contains_key("supportedInterfaces") {
        let scheme = json!({"httpAuthSecurityScheme": {"scheme": "Bearer"}});
        (
            scheme,
            "securityRequirements",
            json!({"schemes": {SCHEME: {"list": []}}}),
        )
    } else {
        (
            json!({"type": "http", "scheme": "Bearer"}),
            "security",
            json!({SCHEME: []}),
        )
    };
    if let Value::Object(schemes) = card.entry("securitySchemes").or_insert_with(|| json!({})) {
        schemes.insert(SCHEME.into(), scheme);
        card.insert(field.into(), json!([requirement]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str = "https://gw.example/bot";

    #[test]
    fn a_card_names_the_gateway_and_loses_what_no_longer_holds() {
        let card = json!({
            "supportedInterfaces": [
                {"url": "http://127.0.0.1:9999/rpc", "protocolBinding": "JSONRPC"},
                {"url": "http://localhost", "protocolBinding": "HTTP+JSON"},
                {"url": "https://other.example/bot/v2"},
                {"url": "localhost:50051", "protocolBinding": "GRPC"},
            ],
            "iconUrl": "/icon.png",
            "documentationUrl": "https://docs.example/",
            "signatures": [{}],
        });
        let reply = json!({"id": 7, "result": card}).to_string();
        let reply: Value =
            serde_json::from_str(&publish(&reply, true, (BASE, "bot", None), true).unwrap()).unwrap();
        let expected = json!({
            "supportedInterfaces": [
                {"url": "https://gw.example/bot/rpc", "protocolBinding": "JSONRPC"},
                {"url": BASE, "protocolBinding": "HTTP+JSON"},
                {"url": "https://gw.example/bot/v2"},
            ],
            "iconUrl": "https://gw.example/bot/icon.png",
            "documentationUrl": "https://docs.example/",
        });
        assert_eq!(reply, json!({"id": 7, "result": expected}));
    }

    #[test]
    fn a_path_that_begins_with_the_agents_name_is_kept_unless_it_is_the_prefix() {
        for (given, adds_prefix, expected) in [
            ("http://localhost/bot", None, "/bot"),
            ("http://bot:8000/bot", None, "/bot"),
            ("https://old.example/bot/rpc", Some(false), "/bot/rpc"),
            ("http://localhost/bot/rpc", Some(true), "/rpc"),
        ] {
            let mut url = json!(given);
            rebase(&mut url, (BASE, "bot", adds_prefix));
            assert_eq!(url, format!("{BASE}{expected}"));
        }
    }

    #[test]
    fn a_signed_card_that_is_correct_already_is_not_touched() {
        let card = json!({"supportedInterfaces": [{"url": BASE}], "signatures": [{}]}).to_string();
        assert_eq!(publish(&card, false, (BASE, "bot", None), true), None);
        assert!(
            publish(&card, false, (BASE, "bot", None), false)
                .unwrap()
                .contains("httpAuthSecurityScheme")
        );
    }
}
