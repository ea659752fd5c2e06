//! Tokens in WebSocket handshakes.
//!
//! A browser cannot set `Authorization` on a WebSocket, and a token in the URL would end up in logs. It therefore offers the
//! subprotocol `quorate.bearer.<token>` next to the plain one, which `http::websocket` selects.

use axum::{
    extract::Request,
    http::{
        HeaderValue,
        header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL},
    },
};

use super::is_own_api;
use crate::http::websocket::offered_protocols;

const PREFIX: &str = "quorate.bearer.";

/// Removes tokens from the offered subprotocols, so that the proxy never forwards one. On the exec routes the token becomes the
/// request's `Authorization`, unless it has one.
pub(crate) fn take_token(request: &mut Request) {
    if !request.headers().contains_key(SEC_WEBSOCKET_PROTOCOL) {
        return;
    }
    let (tokens, others): (Vec<_>, Vec<_>) =
        offered_protocols(request.headers()).partition(|protocol| protocol.starts_with(PREFIX));
    let Some(token) = tokens.first().and_then(|offered| offered.strip_prefix(PREFIX)) else {
        return;
    };
    let bearer = HeaderValue::try_from(format!("Bearer {token}"));
    let others = HeaderValue::try_from(others.join(", "));
    let path = request.uri().path();
    let is_exec = path.ends_with("/exec") && is_own_api(path);
    let headers = request.headers_mut();
    match others {
        Ok(others) if !others.is_empty() => headers.insert(SEC_WEBSOCKET_PROTOCOL, others),
        _ => headers.remove(SEC_WEBSOCKET_PROTOCOL),
    };
    if is_exec && let Ok(bearer) = bearer {
        headers.entry(AUTHORIZATION).or_insert(bearer);
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    /// The `Authorization` and the subprotocols that remain.
    fn after(path: &str, offered: &str) -> [Option<String>; 2] {
        let request = Request::builder()
            .uri(path)
            .header(SEC_WEBSOCKET_PROTOCOL, offered);
        let mut request = request.body(Body::empty()).unwrap();
        take_token(&mut request);
        [AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL].map(|name| {
            let value = request.headers().get(name);
            value.map(|value| value.to_str().unwrap().to_owned())
        })
    }

    #[test]
    fn a_token_authorizes_only_exec_and_is_never_left_for_an_agent() {
        let some = |text: &str| Some(text.to_owned());
        let (exec, proxied) = ("/api/v1/agents/a/exec", "/api/v1/agents/a/proxy/exec");
        assert_eq!(
            after(exec, "quorate, quorate.bearer.t"),
            [some("Bearer t"), some("quorate")]
        );
        assert_eq!(after(proxied, "a,quorate.bearer.t, b"), [None, some("a, b")]);
        assert_eq!(after(proxied, "quorate.bearer.t"), [None, None]);
        assert_eq!(after(proxied, "a,b"), [None, some("a,b")]);
    }
}
