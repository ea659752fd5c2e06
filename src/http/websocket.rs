//! The upgrade of an HTTP/1.1 request to a WebSocket (RFC 6455).
//!
//! An upgraded connection is no longer counted or watched as one of HTTP: whoever takes it bounds how many there are, and
//! how long one may be silent.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Request, header::SEC_WEBSOCKET_PROTOCOL, request::Parts},
    response::Response,
};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        handshake::server::create_response_with_body,
        protocol::{Role, WebSocketConfig},
    },
};

use super::{Code, Problem};

/// The server's end.
pub type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// The subprotocol that is selected if the client offers it. A browser that offers any requires the server to select one.
const PROTOCOL: &str = "quorate";

/// Returns the subprotocols that a request offers.
pub fn offered_protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    lists
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','))
        .map(str::trim)
}

/// The answer that accepts the upgrade, and the socket once that answer is sent. No message is larger than `limit` bytes.
///
/// # Errors
/// `upgrade_required` when the request does not ask for it.
pub fn accept(
    request: &Parts,
    limit: usize,
) -> Result<(Response, impl Future<Output = Option<WebSocket>> + use<>), Problem> {
    let refused = || {
        Problem::new(
            Code::UpgradeRequired,
            "this endpoint requires a WebSocket over HTTP/1.1: use `quorate agent exec`, or a WebSocket client",
        )
    };
    let upgrade = request
        .extensions
        .get::<OnUpgrade>()
        .cloned()
        .ok_or_else(refused)?;
    let mut response = create_response_with_body(&Request::from_parts(request.clone(), ()), Body::empty)
        .map_err(|_| refused())?;
    if offered_protocols(&request.headers).any(|offered| offered == PROTOCOL) {
        let selected = HeaderValue::from_static(PROTOCOL);
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, selected);
    }
    let config = WebSocketConfig::default()
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit));
    let socket = async move {
        let connection = TokioIo::new(upgrade.await.ok()?);
        Some(WebSocket::from_raw_socket(connection, Role::Server, Some(config)).await)
    };
    Ok((response, socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_plain_subprotocol_is_selected() {
        let selected = |offered: &str| {
            let request = Request::get("/")
                .header("connection", "upgrade")
                .header("upgrade", "websocket")
                .header("sec-websocket-version", "13")
                .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
                .header(SEC_WEBSOCKET_PROTOCOL, offered)
                .extension(hyper::upgrade::on(Request::new(())));
            let (parts, ()) = request.body(()).unwrap().into_parts();
            let (response, _socket) = accept(&parts, 1).unwrap();
            response.headers().get(SEC_WEBSOCKET_PROTOCOL).cloned()
        };
        assert_eq!(selected("other, quorate").unwrap(), "quorate");
        assert_eq!(selected("quorate.other"), None);
    }
}
