//! Tells a scoped token when the advice in an error needs an admin.

use axum::{
    body::{Body, HttpBody, to_bytes},
    http::header,
    response::Response,
};
use serde_json::Value;

use crate::{api_types::mark_admin_advice, http::Code};

/// A problem is far smaller, because its detail is abridged.
const MAX_BYTES: usize = 1 << 20;

/// Whether a response is an error whose body is in memory.
pub(super) fn is_problem(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let size = response.body().size_hint().exact();
    kind.is_some_and(|kind| kind == "application/problem+json")
        && size.is_some_and(|size| size <= MAX_BYTES as u64)
}

/// Adds the note to the detail of a response for which [`is_problem`] holds.
pub(super) async fn for_scoped_token(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let bytes = to_bytes(body, MAX_BYTES).await.unwrap_or_default();
    let mut problem: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    // The detail of these is an agent's own text.
    let is_of_agent = [Code::RequestRejected, Code::RequestFailed]
        .iter()
        .any(|code| problem["code"] == code.as_str());
    if let Some(Value::String(detail)) = problem.get_mut("detail")
        && !is_of_agent
        && mark_admin_advice(detail)
    {
        head.headers.remove(header::CONTENT_LENGTH);
        return Response::from_parts(head, Body::from(problem.to_string()));
    }
    Response::from_parts(head, Body::from(bytes))
}
