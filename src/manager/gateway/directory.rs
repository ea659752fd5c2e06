//! `GET /`: lists the exposed agents that a token or a JWT may call.

use axum::{
    Json,
    extract::Request,
    http::{HeaderValue, Method, header},
    response::{IntoResponse, Response},
};
use serde_json::json;

use super::{access::Caller, site::Site};
use crate::{
    http::{Code, Problem},
    model::{ExposeProtocol, Name},
    state::State,
};

/// The most agents on one page.
const PAGE: usize = 1000;

pub(super) fn list(
    state: &State,
    site: &Site,
    caller: &Caller,
    request: &Request,
) -> Result<Response, Problem> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let problem = Problem::new(
            Code::MethodNotAllowed,
            "name an agent in the path, or use `GET` to list the agents",
        );
        return Err(problem.header(header::ALLOW, HeaderValue::from_static("GET, HEAD")));
    }
    let after = request
        .uri()
        .query()
        .filter(|query| !query.is_empty())
        .map(|query| {
            let name = query
                .strip_prefix("continue=")
                .and_then(|name| name.parse::<Name>().ok());
            name.ok_or_else(|| {
                Problem::new(
                    Code::InvalidParameter,
                    "the only parameter is `continue`, from the previous page",
                )
            })
        });
    let specs = state
        .exposed_agents(after.transpose()?.as_ref())
        .map(|agent| &agent.spec);
    let mut allowed = specs.filter(|spec| caller.may_call(state, spec));
    let page: Vec<_> = allowed.by_ref().take(PAGE).collect();
    let next = allowed.next().and(page.last()).map(|last| &last.name);
    let items = page.iter().map(|spec| {
        let protocol = match spec.exposed_as().unwrap_or_default() {
            ExposeProtocol::McpStdio => ExposeProtocol::Mcp,
            protocol => protocol,
        };
        let url = format!("{}/{}{}", site.origin(), spec.name, protocol.entry_path());
        let mut item = json!({"name": spec.name, "protocol": protocol, "url": url});
        if protocol == ExposeProtocol::A2a {
            item["card"] = format!("{url}/.well-known/agent-card.json").into();
        }
        item
    });
    Ok(Json(json!({"items": items.collect::<Vec<_>>(), "continue": next})).into_response())
}
