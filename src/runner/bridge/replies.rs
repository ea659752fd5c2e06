//! The bridge's HTTP responses: JSON-RPC errors, single messages and event streams.

use std::{convert::Infallible, time::Duration};

use futures::{Stream, StreamExt, stream};
use serde_json::json;
use tokio::time::timeout;

use super::routes::is_response;
use crate::http::{Body, IntoResponse, Lasting, Response, StatusCode, header, json_text};

pub(super) const PARSE_ERROR: i32 = -32700;
pub(super) const INVALID_REQUEST: i32 = -32600;
pub(super) const INVALID_PARAMS: i32 = -32602;
pub(super) const HEADER_MISMATCH: i32 = -32020;
const INTERNAL_ERROR: i32 = -32603;

/// The longest silence on a response, so that no proxy or client takes it for dead.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// An error of the bridge itself.
#[derive(Debug)]
pub(super) struct Rejection {
    status: StatusCode,
    code: i32,
    message: String,
    /// The JSON text of the request's id.
    id: Option<String>,
}

impl Rejection {
    pub fn new(status: StatusCode, code: i32, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
            id: None,
        }
    }

    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, INTERNAL_ERROR, message)
    }

    pub fn exited() -> Self {
        Self::failed("the request got no response: it was cancelled, or the MCP server exited")
    }

    /// Makes it the response to this request.
    pub fn of(self, request: &str) -> Self {
        let id = json_text::find(request, &["id"]).map(str::to_owned);
        Self { id, ..self }
    }

    fn text(&self) -> String {
        let (id, error) = (
            self.id.as_deref().unwrap_or("null"),
            json!({"code": self.code, "message": self.message}),
        );
        format!(r#"{{"jsonrpc":"2.0","id":{id},"error":{error}}}"#)
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let allowed =
            (self.status == StatusCode::METHOD_NOT_ALLOWED).then_some([(header::ALLOW, "GET, POST, DELETE")]);
        (allowed, single(self.status, self.text())).into_response()
    }
}

fn single(status: StatusCode, message: String) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], message).into_response()
}

/// Responds with the messages for `request`: as JSON if the response comes first and soon, and otherwise as an event stream.
pub(super) async fn respond(
    request: &str,
    messages: impl Stream<Item = String> + Send + 'static,
    status_of: fn(&str) -> StatusCode,
) -> Response {
    // A client would wait forever for the response of a server that has exited.
    let exited = stream::iter([Rejection::exited().of(request).text()]);
    let mut messages = Box::pin(stream::unfold(
        Some(messages.chain(exited).boxed()),
        async |messages| {
            let mut messages = messages?;
            let message = messages.next().await?;
            let rest = (!is_response(&message)).then_some(messages);
            Some((message, rest))
        },
    ));
    match timeout(KEEP_ALIVE, messages.next()).await.ok().flatten() {
        Some(response) if is_response(&response) => single(status_of(&response), response),
        first => events(stream::iter(first).chain(messages)),
    }
}

/// An event stream of these messages.
pub(super) fn events(messages: impl Stream<Item = String> + Send + 'static) -> Response {
    let events = stream::unfold(messages.boxed(), async |mut messages| {
        let event = match timeout(KEEP_ALIVE, messages.next()).await {
            Ok(message) => format!("event: message\ndata: {}\n\n", message?),
            Err(_) => ":\n\n".to_owned(),
        };
        Some((Ok::<_, Infallible>(event), messages))
    });
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    let mut response = (headers, Body::from_stream(events)).into_response();
    response.extensions_mut().insert(Lasting);
    response
}
