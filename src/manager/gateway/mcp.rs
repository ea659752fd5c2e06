//! Routes the Model Context Protocol over streamable HTTP.
//!
//! Two opaque values tie a client to a process: the session id of the revisions up to 2025-11-25, and the `requestState` of a call
//! with several round trips in revision 2026-07-28. The gateway prefixes each with its replica and a signature on the way out, and
//! removes the prefix on the way back. The signature covers the agent and the caller, so no other caller can use the value.
//!
//! The ids of the [tasks extension](https://github.com/modelcontextprotocol/ext-tasks) are not changed, because clients store them,
//! and a task may outlive its process. As for A2A, the managers remember who created a task, and otherwise ask the replicas.

use std::sync::Arc;

use axum::{
    Json,
    extract::Request,
    http::{HeaderValue, Method, StatusCode},
    response::{IntoResponse, Response},
};
use data_encoding::BASE64;
use serde_json::json;

use super::{
    Call,
    a2a::{MAX_ID_BYTES, Probe, Subject, finishing_owner, locate},
    balancer::{Pin, finishing},
    forward::{AnsweredBy, ForwardError, OnStop, UNCHANGED},
    rewrite,
};
use crate::{
    http::{Problem, json_text, proxy::PublicRequest},
    security::Keyring,
};

const SESSION: &str = "mcp-session-id";

/// The methods whose result can ask for input, with a `requestState` that the client sends back.
const RESUMABLE: [&str; 3] = ["tools/call", "prompts/get", "resources/read"];

const LISTEN: &str = "subscriptions/listen";

/// The methods whose parameters can name a task.
const ABOUT_TASK: [&str; 4] = ["tasks/get", "tasks/update", "tasks/cancel", LISTEN];

/// The code and the message of a JSON-RPC error.
type RpcError = (i32, &'static str);

const UNREADABLE: RpcError = (
    -32700,
    "the body must be one JSON-RPC request with `params`, in UTF-8",
);
const FOREIGN_STATE: RpcError = (
    -32602,
    "this `requestState` was not issued to this caller: repeat the call without it",
);

/// Adds and removes the prefix of the values that belong to one caller of one agent.
struct Tags {
    keyring: Arc<Keyring>,
    /// The agent and the caller, each on a line.
    scope: String,
}

impl Tags {
    const PURPOSE: &str = "binding of MCP sessions";

    fn of(call: &Call) -> Self {
        Self {
            keyring: call.gateway.deps.keyring.clone(),
            scope: format!("{}\n{}\n", call.agent.id, call.caller.label().unwrap_or_default()),
        }
    }

    fn add(&self, AnsweredBy(ordinal, epoch): AnsweredBy, value: &str) -> String {
        let signed = format!("{}r{ordinal}e{epoch}.{value}", self.scope);
        let signature = self.keyring.sign_text(Self::PURPOSE, &signed);
        format!("r{ordinal}e{epoch}.{signature}.{value}")
    }

    /// Returns the process and its own value, unless this caller did not get the value from the gateway.
    fn remove<'a>(&self, tagged: &'a str) -> Option<(AnsweredBy, &'a str)> {
        let (process, rest) = tagged.split_once('.')?;
        let (signature, value) = rest.split_once('.')?;
        let (ordinal, epoch) = process.strip_prefix('r')?.split_once('e')?;
        let by = AnsweredBy(ordinal.parse().ok()?, epoch.parse().ok()?);
        let signed = format!("{}{process}.{value}", self.scope);
        let is_own = self.keyring.has_signed(Self::PURPOSE, &signed, signature);
        is_own.then_some((by, value))
    }
}

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    let mut request = call.validate(request)?;
    request.make_local();
    let tags = Tags::of(call);
    let mut pin = call.keyed_replica(&request).unwrap_or_default();
    let method = request.header("mcp-method").unwrap_or_default();
    let is_resumable = RESUMABLE.contains(&method);
    let is_about_task = ABOUT_TASK.contains(&method);
    let on_stop = match request.method == Method::GET || method == LISTEN {
        true => OnStop::Cut,
        false => OnStop::Finish,
    };
    if request.headers.contains_key(SESSION) {
        let Some(process) = enter_session(&tags, &mut request) else {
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
        let resumed = match resume(&tags, &body) {
            Ok(resumed) => resumed,
            Err(error) => return Ok(rejection(StatusCode::BAD_REQUEST, error)),
        };
        if let (Some((ordinal, _)), Pin::Any) = (&resumed, pin) {
            pin = Pin::Prefer(*ordinal);
        }
        request.set_body(resumed.map_or(body, |(_, body)| body.into()));
        rewrite::prepare(&mut request.headers);
        _buffered = Some(permit);
    }
    if is_about_task && !request.headers.contains_key(SESSION) {
        let body = request.take_body();
        let (body, permit) = call.read_body(&request.headers, body).await?;
        let search = TaskSearch::of(&request, str::from_utf8(&body).unwrap_or_default());
        if let Some(search) = search {
            pin = Box::pin(search.run(call, pin, on_stop)).await?;
        }
        request.set_body(body);
        _buffered = Some(permit);
    }
    match call.forward_with(request, pin, on_stop, UNCHANGED).await {
        Ok(response) => Ok(tag_response(call, tags, response, is_resumable)),
        Err(ForwardError::Gone) => Ok(session_gone()),
        Err(ForwardError::Failed(problem)) => Err(problem),
    }
}

/// A `tasks/get` with the caller's headers and metadata, for the task that a request names.
struct TaskSearch {
    task: Subject,
    request: PublicRequest,
    probe: Probe,
}

impl TaskSearch {
    fn of(request: &PublicRequest, body: &str) -> Option<Self> {
        let params = json_text::find(body, &["params"])?;
        let first_subscribed = || {
            let ids = json_text::find(params, &["notifications", "taskIds"])?.strip_prefix('[')?;
            serde_json::Deserializer::from_str(ids)
                .into_iter::<String>()
                .next()?
                .ok()
        };
        let id = json_text::string(params, &["taskId"]).or_else(first_subscribed);
        let id = id.filter(|id| id.len() <= MAX_ID_BYTES)?;
        let get = json!({"jsonrpc": "2.0", "id": "quorate-gateway", "method": "tasks/get", "params": {"taskId": id, "_meta": {}}});
        let meta = json_text::find(params, &["_meta"]).unwrap_or("{}");
        let get = json_text::replace(&get.to_string(), &["params", "_meta"], meta)?;
        let probe = Probe::of_mcp(request.uri.clone(), get.into());

        // A server rejects a request whose headers do not match its body.
        let name = match id.bytes().all(|byte| byte.is_ascii_graphic()) && !id.starts_with("=?") {
            true => id.clone(),
            false => format!("=?base64?{}?=", BASE64.encode(id.as_bytes())),
        };
        let mut request = request.sibling(Method::POST, probe.uri.clone(), probe.body.clone());
        request
            .headers
            .insert("mcp-method", HeaderValue::from_static("tasks/get"));
        request
            .headers
            .insert("mcp-name", HeaderValue::from_bytes(name.as_bytes()).ok()?);
        Some(Self {
            task: Subject::Task(id),
            request,
            probe,
        })
    }

    /// Returns the pin for the task's process. `keyed` is the pin that `Quorate-Key` selects.
    async fn run(mut self, call: &Call, keyed: Pin, on_stop: OnStop) -> Result<Pin, Problem> {
        if on_stop == OnStop::Finish
            && let Some(Pin::Finishing(ordinal, epoch)) =
                finishing_owner(call, &mut self.request, &self.probe).await
        {
            return Ok(Pin::Follow(ordinal, epoch));
        }
        if keyed != Pin::Any || call.agent.spec.replicas <= 1 {
            return Ok(keyed);
        }
        locate(call, &mut self.request, &self.task, &self.probe).await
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
fn enter_session(tags: &Tags, request: &mut PublicRequest) -> Option<Pin> {
    let (AnsweredBy(ordinal, epoch), id) = tags.remove(request.header(SESSION)?)?;
    let id = HeaderValue::from_str(id).ok()?;
    request.headers.insert(SESSION, id);
    Some(Pin::Process(ordinal, epoch))
}

/// Returns the replica that issued a request's `requestState`, and the request with that replica's own value.
fn resume(tags: &Tags, body: &[u8]) -> Result<Option<(u32, String)>, RpcError> {
    // A server might find a state in a body that the gateway cannot read.
    let request = str::from_utf8(body).ok();
    let request = request.filter(|request| json_text::find(request, &["params"]).is_some());
    let request = request.ok_or(UNREADABLE)?;
    let path = ["params", "requestState"];
    let Some(given) = json_text::string(request, &path) else {
        return Ok(None);
    };
    let (AnsweredBy(ordinal, _), state) = tags.remove(&given).ok_or(FOREIGN_STATE)?;
    let restored = json_text::replace(request, &path, &json!(state).to_string());
    Ok(restored.map(|request| (ordinal, request)))
}

fn tag_response(call: &Call, tags: Tags, mut response: Response, is_resumable: bool) -> Response {
    let Some(&replica) = response.extensions().get::<AnsweredBy>() else {
        return response;
    };
    let session = response.headers().get(SESSION).and_then(|id| id.to_str().ok());
    if let Some(id) = session.and_then(|id| HeaderValue::try_from(tags.add(replica, id)).ok()) {
        response.headers_mut().insert(SESSION, id);
    }
    if !is_resumable {
        return response;
    }
    let (gateway, agent) = (call.gateway.clone(), call.agent.id);
    let tag_state = move |message: &str| {
        let result = json_text::find(message, &["result"])?;
        // With a shared store every replica finds a task, but only its creator may be able to cancel it.
        if let Some(id) = json_text::string(result, &["taskId"]) {
            gateway.learn_owner(Subject::Task(id).fingerprint(agent), (replica.0, replica.1));
        }
        let state = json_text::string(result, &["requestState"])?;
        let path = ["result", "requestState"];
        json_text::replace(message, &path, &json!(tags.add(replica, &state)).to_string())
    };
    rewrite::messages(response, call.buffer_share(), Box::new(tag_state))
}

/// The response after which a client must start a new session.
fn session_gone() -> Response {
    let message =
        "Session not found: its replica has stopped, or it is another caller's, so start a new session";
    rejection(StatusCode::NOT_FOUND, (-32600, message))
}

fn rejection(status: StatusCode, (code, message): RpcError) -> Response {
    let error = json!({"code": code, "message": message});
    (
        status,
        Json(json!({"jsonrpc": "2.0", "id": null, "error": error})),
    )
        .into_response()
}
