//! Routes the Model Context Protocol over streamable HTTP.
//!
//! Two opaque values tie a client to a process: the session id of the revisions up to 2025-11-25, and the `requestState` of a call
//! with several round trips in revision 2026-07-28. The gateway prefixes each with its replica on the way out, and removes the prefix
//! on the way back. A forged prefix can only select another replica of the same agent.

use axum::{
    Json,
    extract::Request,
    http::{HeaderValue, Method, StatusCode},
    response::{IntoResponse, Response},
};
use serde_json::json;

use super::{
    Call,
    balancer::{Pin, finishing},
    forward::{AnsweredBy, ForwardError, OnStop},
    rewrite,
};
use crate::http::{Problem, json_text, proxy::PublicRequest};

const SESSION: &str = "mcp-session-id";

/// The methods whose result can ask for input, with a `requestState` that the client sends back.
const RESUMABLE: [&str; 3] = ["tools/call", "prompts/get", "resources/read"];

fn tagged(AnsweredBy(ordinal, epoch): AnsweredBy, value: &str) -> String {
    format!("r{ordinal}e{epoch}.{value}")
}

fn untagged(value: &str) -> Option<(AnsweredBy, &str)> {
    let (tag, value) = value.strip_prefix('r')?.split_once('.')?;
    let (ordinal, epoch) = tag.split_once('e')?;
    Some((AnsweredBy(ordinal.parse().ok()?, epoch.parse().ok()?), value))
}

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    let mut request = call.validate(request)?;
    request.make_local();
    let mut pin = call.keyed_replica(&request).unwrap_or_default();
    let method = request.header("mcp-method").unwrap_or_default();
    let is_resumable = RESUMABLE.contains(&method);
    let on_stop = match request.method == Method::GET || method == "subscriptions/listen" {
        true => OnStop::Cut,
        false => OnStop::Finish,
    };
    if request.headers.contains_key(SESSION) {
        let Some(process) = enter_session(&mut request) else {
            return Ok(session_gone());
        };
        pin = process;
    }
    let mut _buffered = None;
    if let (Some(process), &Method::POST, false) =
        (finishing_process(call, pin), &request.method, is_resumable)
    {
        let body = request.take_body();
        let (body, permit) = call.read_body(&request.headers, body).await?;
        // A response or a notification, such as a cancellation, is about a call in flight.
        let method = json_text::string(str::from_utf8(&body).unwrap_or_default(), &["method"]);
        if method.is_none_or(|method| method.starts_with("notifications/")) {
            pin = process;
        }
        request.set_body(body);
        _buffered = Some(permit);
    }
    if is_resumable {
        let body = request.take_body();
        let (body, permit) = call.read_body(&request.headers, body).await?;
        let resumed = str::from_utf8(&body).ok().and_then(resume);
        if let (Some((ordinal, _)), Pin::Any) = (&resumed, pin) {
            pin = Pin::Prefer(*ordinal);
        }
        request.set_body(resumed.map_or(body, |(_, body)| body.into()));
        rewrite::prepare(&mut request.headers);
        _buffered = Some(permit);
    }
    match call.forward_with(request, pin, on_stop).await {
        Ok(response) => Ok(tag_response(call, response, is_resumable)),
        Err(ForwardError::Gone) => Ok(session_gone()),
        Err(ForwardError::Failed(problem)) => Err(problem),
    }
}

/// The pin for a session's process, if that process is stopping.
fn finishing_process(call: &Call, pin: Pin) -> Option<Pin> {
    let state = call.gateway.deps.consensus.objects();
    let mut stopping = finishing(&state, state.agent(call.agent.id)?);
    let found = stopping.find(|one| pin == Pin::Process(one.replica.ordinal, one.epoch))?;
    Some(Pin::Finishing(found.replica.ordinal, found.epoch))
}

/// Restores the server's own session id, and returns the process that has the session.
fn enter_session(request: &mut PublicRequest) -> Option<Pin> {
    let (AnsweredBy(ordinal, epoch), id) = untagged(request.header(SESSION)?)?;
    let id = HeaderValue::from_str(id).ok()?;
    request.headers.insert(SESSION, id);
    Some(Pin::Process(ordinal, epoch))
}

/// Returns the replica that issued a request's `requestState`, and the request with that replica's own value.
fn resume(request: &str) -> Option<(u32, String)> {
    let path = ["params", "requestState"];
    let given = json_text::string(request, &path)?;
    let (AnsweredBy(ordinal, _), state) = untagged(&given)?;
    Some((
        ordinal,
        json_text::replace(request, &path, &json!(state).to_string())?,
    ))
}

fn tag_response(call: &Call, mut response: Response, is_resumable: bool) -> Response {
    let Some(&replica) = response.extensions().get::<AnsweredBy>() else {
        return response;
    };
    let session = response.headers().get(SESSION).and_then(|id| id.to_str().ok());
    if let Some(id) = session.and_then(|id| HeaderValue::try_from(tagged(replica, id)).ok()) {
        response.headers_mut().insert(SESSION, id);
    }
    if !is_resumable {
        return response;
    }
    let tag_state = move |message: &str| {
        let path = ["result", "requestState"];
        let state = json_text::string(message, &path)?;
        json_text::replace(message, &path, &json!(tagged(replica, &state)).to_string())
    };
    rewrite::messages(response, call.buffer_share(), Box::new(tag_state))
}

/// The response after which a client must start a new session.
fn session_gone() -> Response {
    let error = json!({"code": -32600, "message": "Session not found: its replica has stopped, so start a new session"});
    (
        StatusCode::NOT_FOUND,
        Json(json!({"jsonrpc": "2.0", "id": null, "error": error})),
    )
        .into_response()
}
