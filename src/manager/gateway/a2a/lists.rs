//! Keeps a signed-in user from listing the tasks of other users.
//!
//! The SDKs keep all tasks under one owner unless they are told otherwise, so `ListTasks` would show every conversation. A caller
//! with a JWT gets a list only for the context that it names, unless the agent declares with `Vary: Quorate-Caller` that it keeps
//! its callers apart. The response is checked, because a request has many spellings that a server may read differently.

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, header},
    response::Response,
};
use serde_json::value::RawValue;

use crate::{
    gateway::{Call, limits::MAX_BODY_BYTES},
    http::{
        Code, Problem,
        json_text::{find, string},
        quota::QuotaPermit,
    },
};

/// A body that counts against the limits on buffered bodies until it was sent.
struct Buffered {
    data: Bytes,
    _permit: QuotaPermit,
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Returns the response, unless it lists tasks outside the `context` that its request names.
pub(super) async fn check(
    call: &Call,
    response: Response,
    context: Option<&str>,
) -> Result<Response, Problem> {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let is_json = kind.to_ascii_lowercase().contains("json");
    if !is_json || !response.status().is_success() || varies_by_caller(response.headers()) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let (data, permit) = call.read_body(&head.headers, body).await.map_err(|problem| {
        if problem.is(Code::TooLarge) {
            unchecked(&format!("it is larger than {} MiB", MAX_BODY_BYTES >> 20))
        } else {
            unchecked("it could not be read completely")
        }
    })?;
    let Ok(text) = str::from_utf8(&data) else {
        return Err(unchecked("it is compressed, or not UTF-8"));
    };
    // A JSON-RPC batch is answered with a list of responses.
    let is_withheld = |response: &str| lists_other_contexts(response, context);
    if is_withheld(text) || elements(text).into_iter().any(is_withheld) {
        let detail = "a signed-in user may list only the tasks of one context: send `contextId`, or have the agent keep its \
            callers apart and respond with `Vary: Quorate-Caller`";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let body = Bytes::from_owner(Buffered {
        data,
        _permit: permit,
    });
    Ok(Response::from_parts(head, Body::from(body)))
}

fn unchecked(why: &str) -> Problem {
    let detail = format!(
        "the agent responded, but the gateway cannot check its response for the tasks of other users, because {why}"
    );
    Problem::new(Code::RequestFailed, detail)
}

fn varies_by_caller(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::VARY).iter();
    let mut names = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
    names.any(|name| name.trim().eq_ignore_ascii_case("quorate-caller"))
}

/// The JSON texts of a list's elements. Any other value has none.
fn elements(json: &str) -> Vec<&str> {
    let parsed: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    parsed.into_iter().map(RawValue::get).collect()
}

fn lists_other_contexts(response: &str, context: Option<&str>) -> bool {
    let result = find(response, &["result"]).unwrap_or(response);
    let tasks = find(result, &["tasks"]);
    // Even an empty page has the number of all tasks.
    if tasks.is_some() && context.is_none() {
        return true;
    }
    // Before version 1.0, the list is the result itself.
    elements(tasks.unwrap_or(result)).into_iter().any(|task| {
        let own = string(task, &["contextId"]).or_else(|| string(task, &["context_id"]));
        own.is_some_and(|own| Some(own.as_str()) != context)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_list_of_the_named_context_passes() {
        let (own, other) = (json!({"contextId": "c"}), json!({"context_id": "d"}));
        for (response, context, is_withheld) in [
            (json!({"result": {"tasks": [own]}}), Some("c"), false),
            (json!({"result": {"tasks": [own, other]}}), Some("c"), true),
            (json!({"tasks": [], "totalSize": 7}), None, true),
            (json!([other]), None, true),
            (json!({"result": other}), None, false),
            (json!({"result": [{"taskId": "t"}]}), None, false),
        ] {
            let found = lists_other_contexts(&response.to_string(), context);
            assert_eq!(found, is_withheld, "{response}");
        }
    }
}
