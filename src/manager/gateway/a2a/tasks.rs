//! Keeps callers from reaching or listing each other's tasks.
//!
//! A task belongs to the caller in whose [context](super::contexts) it is. The SDKs keep all tasks under one owner unless they are
//! told otherwise, so the gateway reads a task before it lets a request name it, and filters lists. An agent that keeps its callers
//! apart itself declares that with `Vary: Quorate-Caller`.

use axum::{
    Json,
    body::{Body, Bytes},
    http::{HeaderMap, StatusCode, header, response::Parts},
    response::{IntoResponse, Response},
};
use serde_json::{json, value::RawValue};

use super::{
    contexts::Contexts,
    replica_of,
    search::{finishing_owner, question},
    subject::{Probe, Subject},
};
use crate::{
    gateway::{Call, forward::ForwardError, limits::MAX_BODY_BYTES, recent::fingerprint},
    http::{
        Code, Problem,
        json_text::{find, replace, string},
        proxy::PublicRequest,
        quota::QuotaPermit,
    },
};

/// The JSON-RPC error code of `TaskNotFoundError`.
const TASK_NOT_FOUND: i32 = -32001;

/// A body that counts against the limits on buffered bodies until it was sent.
struct Buffered {
    data: String,
    _permit: QuotaPermit,
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        self.data.as_bytes()
    }
}

/// A response that was read completely.
struct Answer {
    head: Parts,
    body: Buffered,
}

impl Answer {
    async fn read(call: &Call, response: Response) -> Result<Self, Problem> {
        let (head, body) = response.into_parts();
        let (data, permit) = call.read_body(&head.headers, body).await.map_err(|problem| {
            if problem.is(Code::TooLarge) {
                unchecked(&format!("it is larger than {} MiB", MAX_BODY_BYTES >> 20))
            } else {
                unchecked("it could not be read completely")
            }
        })?;
        let data = String::from_utf8(data.into()).map_err(|_| unchecked("it is compressed, or not UTF-8"))?;
        let body = Buffered {
            data,
            _permit: permit,
        };
        Ok(Self { head, body })
    }

    fn is_error(&self) -> bool {
        !self.head.status.is_success() || find(&self.body.data, &["error", "code"]).is_some()
    }

    fn into_response(mut self) -> Response {
        for name in [header::CONTENT_LENGTH, header::ETAG] {
            self.head.headers.remove(name);
        }
        Response::from_parts(self.head, Body::from(Bytes::from_owner(self.body)))
    }
}

fn unchecked(why: &str) -> Problem {
    let detail = format!(
        "the gateway cannot check the agent's response for the tasks of other callers, because {why}"
    );
    Problem::new(Code::RequestFailed, detail)
}

fn varies_by_caller(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::VARY).iter();
    let mut names = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
    names.any(|name| name.trim().eq_ignore_ascii_case("quorate-caller"))
}

fn context_of(task: &str) -> String {
    let id = string(task, &["contextId"]).or_else(|| string(task, &["context_id"]));
    id.unwrap_or_default()
}

/// Returns the response to a request that names a task which is not its caller's. It is the same as if the task did not exist.
///
/// `rpc_id` is the JSON text of the request's id, if it is a JSON-RPC call.
pub(super) async fn refusal(
    call: &Call,
    contexts: &Contexts,
    request: &mut PublicRequest,
    (id, probe): &(String, Probe),
    rpc_id: Option<&str>,
) -> Result<Option<Response>, Problem> {
    // A task never changes its context. A label has no line break.
    let caller = call.caller.label().unwrap_or_default();
    let key = fingerprint(call.agent.id, 2, &format!("{caller}\n{id}"));
    if call.gateway.own_tasks.get(key).is_some() {
        return Ok(None);
    }
    let mut answer = Answer::read(call, read_task(call, request, id, probe).await?).await?;
    let text = answer.body.data.as_str();
    if !answer.is_error() {
        let task = find(text, &["result"]).unwrap_or(text);
        // The caller chose the path, so this may be the response to something else.
        let is_named = string(task, &["id"]).as_ref() == Some(id);
        if is_named && (contexts.contains(&context_of(task)) || varies_by_caller(&answer.head.headers)) {
            call.gateway.own_tasks.put(key, ());
            return Ok(None);
        }
        return Ok(Some(not_found(rpc_id)));
    }
    let code = find(text, &["error", "code"]).and_then(|code| code.parse::<i32>().ok());
    if answer.head.status == StatusCode::NOT_FOUND || code == Some(TASK_NOT_FOUND) {
        return Ok(Some(not_found(rpc_id)));
    }
    // The caller needs to see any other error, such as the agent's own demand for a credential.
    if let Some(own) = rpc_id.and_then(|rpc_id| replace(text, &["id"], rpc_id)) {
        answer.body.data = own;
    }
    Ok(Some(answer.into_response()))
}

/// Requests a task from the process that has it.
async fn read_task(
    call: &Call,
    request: &mut PublicRequest,
    id: &str,
    probe: &Probe,
) -> Result<Response, Problem> {
    if let Some(process) = finishing_owner(call, request, probe).await {
        let asked = question(request, probe);
        match call.forward(asked, process).await {
            Err(ForwardError::Gone) => {}
            answered => return Ok(answered?),
        }
    }
    let pin = replica_of(call, request, &Subject::Task(id.to_owned()), probe).await?;
    let asked = question(request, probe);
    Ok(call.forward(asked, pin).await?)
}

fn not_found(rpc_id: Option<&str>) -> Response {
    let details = json!([{
        "@type": "type.googleapis.com/google.rpc.ErrorInfo",
        "reason": "TASK_NOT_FOUND",
        "domain": "a2a-protocol.org",
    }]);
    let message = "Task not found";
    let Some(id) = rpc_id else {
        let error = json!({"code": 404, "status": "NOT_FOUND", "message": message, "details": details});
        return (StatusCode::NOT_FOUND, Json(json!({"error": error}))).into_response();
    };
    let error = json!({"code": TASK_NOT_FOUND, "message": message, "data": details});
    let body = format!(r#"{{"jsonrpc":"2.0","id":{id},"error":{error}}}"#);
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Removes the tasks of other callers from the response to `ListTasks`. `named` is the context that the request names.
pub(super) async fn filter_list(
    call: &Call,
    contexts: &Contexts,
    response: Response,
    named: Option<&str>,
) -> Result<Response, Problem> {
    if !response.status().is_success() || varies_by_caller(response.headers()) {
        return Ok(response);
    }
    if contexts.is_anonymous() && named.is_none() {
        let detail = "a caller without a token may list only the tasks of one context: send `contextId`";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let mut answer = Answer::read(call, response).await?;
    if !answer.is_error() {
        let is_shown =
            |context: &str| named.map_or_else(|| contexts.contains(context), |named| named == context);
        let shown = filtered(&answer.body.data, is_shown, named.is_some());
        answer.body.data = shown.ok_or_else(|| unchecked("it is not a list of tasks"))?;
    }
    Ok(answer.into_response())
}

/// A list with only the tasks whose context `is_shown`. Its total stays only if the agent has counted one context.
fn filtered(response: &str, is_shown: impl Fn(&str) -> bool, is_of_one_context: bool) -> Option<String> {
    let mut path = Vec::from_iter(find(response, &["result"]).map(|_| "result"));
    let result = find(response, &path)?.trim();
    // Before version 1.0, the list is the result itself. An empty one may be omitted.
    let list = if result.starts_with('[') {
        result
    } else {
        path.push("tasks");
        let is_object = result.starts_with('{');
        find(response, &path).or(is_object.then_some("null"))?
    };
    let tasks: Option<Vec<&RawValue>> = serde_json::from_str(list).ok()?;
    let all = tasks.unwrap_or_default();
    let mut shown: Vec<&str> = all.iter().map(|task| task.get()).collect();
    shown.retain(|task| is_shown(&context_of(task)));
    let list = format!("[{}]", shown.join(","));
    let mut response = replace(response, &path, &list).unwrap_or_else(|| response.to_owned());
    if path.pop() == Some("tasks") && !(is_of_one_context && shown.len() == all.len()) {
        for name in ["totalSize", "total_size"] {
            let total = [&path[..], &[name]].concat();
            response = replace(&response, &total, &shown.len().to_string()).unwrap_or(response);
        }
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_shows_and_counts_only_the_callers_tasks() {
        let own = json!({"contextId": "c"});
        let other = json!({"context_id": "d"});
        let page = |tasks, total: u32| json!({"result": {"tasks": tasks, "totalSize": total}});
        for (response, is_of_one_context, expected) in [
            (page(json!([own]), 7), true, page(json!([own]), 7)),
            (page(json!([own]), 7), false, page(json!([own]), 1)),
            (page(json!([other, own, {}]), 7), true, page(json!([own]), 1)),
            (json!({"totalSize": 7}), false, json!({"totalSize": 0})),
            (json!([other, own]), false, json!([own])),
            (json!({"result": [other]}), false, json!({"result": []})),
        ] {
            let shown = filtered(&response.to_string(), |context| context == "c", is_of_one_context);
            assert_eq!(shown, Some(expected.to_string()), "{response}");
        }
        assert_eq!(filtered("data: {}", |_| true, false), None);
    }
}
