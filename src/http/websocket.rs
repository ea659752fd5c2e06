//! The upgrade of an HTTP/1.1 request to a WebSocket (RFC 6455).
//!
//! An upgraded connection is no longer counted or watched as one of HTTP: whoever takes it bounds how many there are, and
//! how long one may be silent.

use axum::{
    body::Body,
    http::{Request, request::Parts},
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
    let response = create_response_with_body(&Request::from_parts(request.clone(), ()), Body::empty)
        .map_err(|_| refused())?;
    let config = WebSocketConfig::default()
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit));
    let socket = async move {
        let connection = TokioIo::new(upgrade.await.ok()?);
        Some(WebSocket::from_raw_socket(connection, Role::Server, Some(config)).await)
    };
    Ok((response, socket))
}
