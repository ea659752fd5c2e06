//! The stateless requests of MCP revision 2026-07-28. The clients of one caller share a process.
//!
//! Clients choose their ids and progress tokens independently. The process sees a unique number in place of both.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use data_encoding::BASE64;
use futures::stream;
use serde_json::json;
use tokio::sync::mpsc;

use super::{
    lock,
    replies::{HEADER_MISMATCH, INVALID_PARAMS, Rejection, respond},
    routes::{CANCELLED_ID, NOTIFIED_TOKEN, PROGRESS_TOKEN, SUBSCRIPTION, is_response},
    server::Server,
};
use crate::http::{
    IntoResponse, Response, StatusCode,
    header::HeaderMap,
    json_text::{find, replace, string},
};

const VERSION: [&str; 3] = ["params", "_meta", "io.modelcontextprotocol/protocolVersion"];
const CAPABILITIES: [&str; 3] = ["params", "_meta", "io.modelcontextprotocol/clientCapabilities"];
const ENDED_SUBSCRIPTION: [&str; 3] = ["result", "_meta", SUBSCRIPTION[2]];

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A request in flight. Dropping it before its response cancels it, as closing the HTTP response must.
struct Exchange {
    server: Arc<Server>,
    messages: mpsc::Receiver<String>,
    number: u64,
    /// The JSON text of the client's own id and progress token.
    id: String,
    progress_token: Option<String>,
}

impl Exchange {
    /// Gives a message of the server the client's own id and progress token.
    fn restore(&self, mut message: String) -> String {
        let ids =
            [&["id"][..], &SUBSCRIPTION, &ENDED_SUBSCRIPTION, &CANCELLED_ID].map(|path| (path, &self.id));
        let token = self
            .progress_token
            .as_ref()
            .map(|token| (&NOTIFIED_TOKEN[..], token));
        for (path, own) in ids.into_iter().chain(token) {
            message = replace(&message, path, own).unwrap_or(message);
        }
        message
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if !self.messages.is_closed() {
            let params = json!({"requestId": self.number});
            let cancel = json!({"jsonrpc": "2.0", "method": "notifications/cancelled", "params": params});
            self.server.send_soon(&cancel.to_string());
        }
    }
}

pub(super) async fn post(
    server: impl FnOnce() -> Result<Arc<Server>, Rejection>,
    headers: &HeaderMap,
    request: &str,
) -> Result<Response, Rejection> {
    let has_meta = [VERSION, CAPABILITIES]
        .iter()
        .all(|path| find(request, path).is_some());
    if is_response(request) || !has_meta && find(request, &["id"]).is_some() {
        let why = "the request needs `Mcp-Session-Id`, or the protocol version and the client's capabilities in `params._meta`";
        return Err(Rejection::new(StatusCode::BAD_REQUEST, INVALID_PARAMS, why));
    }
    let Some(id) = find(request, &["id"]) else {
        // This revision defines no notification over HTTP, and one that names an id could cancel another client's request.
        return Ok(StatusCode::ACCEPTED.into_response());
    };
    check_headers(headers, request)?;
    let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let renamed = [&["id"][..], &PROGRESS_TOKEN]
        .iter()
        .fold(request.to_owned(), |request, path| {
            replace(&request, path, &number.to_string()).unwrap_or(request)
        });
    let server = server()?;
    let messages = lock(&server.routes).expect(&renamed);
    server.send(&renamed).await?;
    let mut exchange = Exchange {
        server,
        messages,
        number,
        id: id.to_owned(),
        progress_token: find(request, &PROGRESS_TOKEN).map(str::to_owned),
    };
    let messages = stream::poll_fn(move |context| {
        exchange
            .messages
            .poll_recv(context)
            .map(|message| Some(exchange.restore(message?)))
    });
    let is_probe = string(request, &["method"]).as_deref() == Some("server/discover");
    Ok(respond(
        request,
        messages,
        if is_probe { status_of_probe } else { status_of },
    )
    .await)
}

/// Validates the headers that mirror the body, because a proxy may have acted on them.
fn check_headers(headers: &HeaderMap, request: &str) -> Result<(), Rejection> {
    let method = string(request, &["method"]);
    let name = match method.as_deref() {
        Some("tools/call" | "prompts/get") => string(request, &["params", "name"]),
        Some("resources/read") => string(request, &["params", "uri"]),
        _ => None,
    };
    let mirrored = [
        ("MCP-Protocol-Version", string(request, &VERSION)),
        ("Mcp-Method", method),
        ("Mcp-Name", name),
    ];
    for (header, expected) in mirrored {
        let given = headers
            .get(header)
            .map(|value| value.as_bytes())
            .unwrap_or_default();
        let encoded = given
            .strip_prefix(b"=?base64?")
            .and_then(|rest| rest.strip_suffix(b"?="));
        let decoded = encoded.and_then(|encoded| BASE64.decode(encoded).ok());
        if expected.is_some_and(|expected| expected.as_bytes() != decoded.as_deref().unwrap_or(given)) {
            let why = format!("the header `{header}` is missing or does not match the body");
            return Err(Rejection::new(StatusCode::BAD_REQUEST, HEADER_MISMATCH, why));
        }
    }
    Ok(())
}

/// The HTTP status that the specification assigns to a response.
fn status_of(response: &str) -> StatusCode {
    match find(response, &["error", "code"]) {
        Some("-32601") => StatusCode::NOT_FOUND,
        Some("-32020" | "-32021" | "-32022") => StatusCode::BAD_REQUEST,
        _ => StatusCode::OK,
    }
}

/// A server with sessions answers `server/discover` with any error. A 400 tells the client to fall back to `initialize`.
fn status_of_probe(response: &str) -> StatusCode {
    match status_of(response) {
        StatusCode::OK if find(response, &["error"]).is_some() => StatusCode::BAD_REQUEST,
        status => status,
    }
}
