//! `/api/v1/namespaces`. Admins change namespaces, and a scoped token sees only its own.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::Response,
};
use serde_json::json;

use crate::{
    App, Routes,
    api_types::{
        CapturedNames, Changed, ExceededSetting, ExceededSettings, List, NamespaceCaptures, NamespaceView,
    },
    command::{Command, NamespaceCommand, Outcome},
    http::{Code, Problem, params::Paging, precondition},
    model::{Namespace, NamespaceName, NamespaceSpec},
    openapi::parameters::{Expecting, Fresh, Keyed, OnlyCreate, Paged},
    request::{
        context::Origin,
        freshness::{LIST, READ},
        names::no_namespace,
        write::Accepted,
    },
    security::Action,
    state::{self, Captured, Captures},
};

const AT: &str = "/api/v1/namespaces/";
/// The number of names of each kind in `captures`.
const LISTED: usize = 20;
/// The number of values in `exceeded`.
const LISTED_EXCESSES: usize = 1_000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete)
}

fn view_of(state: &state::State, namespace: &Namespace) -> NamespaceView {
    NamespaceView {
        name: namespace.name.clone(),
        spec: namespace.spec.clone(),
        usage: state.namespace_usage(namespace.name.as_str()),
        captures: None,
        exceeded: None,
        created_at: namespace.created_at,
        version: namespace.version,
    }
}

fn captures_view(captures: Captures) -> NamespaceCaptures {
    let names = |Captured { count, first }: Captured| CapturedNames { count, first };
    NamespaceCaptures {
        agents: names(captures.agents),
        secrets: names(captures.secrets),
        configs: names(captures.configs),
        inboxes: names(captures.inboxes),
        topics: names(captures.topics),
    }
}

fn exceeded_view(state: &state::State, namespace: &Namespace) -> ExceededSettings {
    let mut all = state.excesses(namespace);
    all.sort_by_key(|one| !one.in_effect);
    let count = all.len() as u64;
    let first = all.into_iter().take(LISTED_EXCESSES).map(|one| ExceededSetting {
        object: one.object,
        setting: one.setting.to_owned(),
        value: one.value,
        in_effect: one.in_effect,
    });
    ExceededSettings {
        count,
        first: first.collect(),
    }
}

/// List namespaces
///
/// Sorted by name. A token that is limited to namespaces sees only those.
#[utoipa::path(get, path = "/api/v1/namespaces", tag = "namespaces", operation_id = "namespaces.list",
    params(Fresh, Paged),
    responses((status = 200, body = List<NamespaceView>)))]
async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app.admit_scoped(request, Action::Read).await?.params(LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<NamespaceName>()?;
    let view = app.view(&params).await?;
    let all = view.state.namespaces();
    Ok(view.list(
        &paging,
        all.filter(|one| Some(&one.name) > after.as_ref() && view.scope.covers(one.name.as_str())),
        |_, _| None,
        |one| one.name.to_string(),
        |one| view_of(&view.state, one),
    ))
}

/// Get a namespace
///
/// Returns its settings, its usage, the objects that have its prefix, and their values that the settings do not allow.
#[utoipa::path(get, path = "/api/v1/namespaces/{name}", tag = "namespaces", operation_id = "namespaces.get",
    params(("name" = NamespaceName, Path), Fresh),
    responses(
        (status = 200, body = NamespaceView),
        (status = 404, description = "`not_found`: there is no such namespace"),
    ))]
async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let name: NamespaceName = call.name_in(AT)?;
    let view = app.view(&call.params(READ)?).await?;
    let found = view.state.namespace(name.as_str());
    let found = found.filter(|_| view.scope.covers(name.as_str()));
    let namespace = found.ok_or_else(|| no_namespace(name.as_str()))?;
    // The usage changes without a new version, so there is no 304.
    let mut response = view.json(&NamespaceView {
        captures: Some(captures_view(view.state.captures(&name, LISTED))),
        exceeded: Some(exceeded_view(&view.state, namespace)),
        ..view_of(&view.state, namespace)
    });
    let etag = precondition::etag(namespace.version);
    response.headers_mut().insert(header::ETAG, etag);
    Ok(response)
}

/// Create a namespace or replace its settings
///
/// The namespace `shop` owns the agents, secrets, configs, inboxes and topics that are named `shop`, `shop-*` or `shop.*`, including
/// those that exist already. Use `If-None-Match: *` to create only, or `If-Match` to update only.
///
/// A prefix, host, user or priority that the new settings no longer allow ends for the agents that use it.
#[utoipa::path(put, path = "/api/v1/namespaces/{name}", tag = "namespaces", operation_id = "namespaces.put",
    security(("token" = ["admin"])),
    params(("name" = NamespaceName, Path), Expecting, OnlyCreate, Keyed),
    request_body = NamespaceSpec,
    responses(
        (status = 200, body = Changed, description = "Replaced"),
        (status = 201, body = Changed, description = "Created"),
        (status = 409, description = "`quota_exceeded`: there are too many namespaces"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
        (status = 422, description = "`invalid_spec`: the settings are not valid"),
    ))]
async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: NamespaceName = call.name_in(AT)?;
    name.check_unreserved()
        .map_err(|why| Problem::new(Code::InvalidName, why.to_string()))?;
    call.params(&[])?;
    let condition = precondition::for_write(call.headers())?;
    let (spec, body) = call.json::<NamespaceSpec>().await?;
    spec.check()?;
    let command = NamespaceCommand::Put {
        name: name.clone(),
        spec: Arc::new(spec),
        condition,
    };
    let accepted = write(&app, call.origin(&body)?, &name, command).await?;
    let status = match accepted.outcome {
        Outcome::Put { created: true } => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    let revision = accepted.revision;
    Ok(accepted.object(status, &Changed { revision }))
}

/// Delete a namespace
///
/// Its objects stay, and no longer have a quota.
#[utoipa::path(delete, path = "/api/v1/namespaces/{name}", tag = "namespaces", operation_id = "namespaces.delete",
    security(("token" = ["admin"])),
    params(("name" = NamespaceName, Path), Expecting, Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such namespace"),
        (status = 409, description = "`busy`: a token or a single sign-on rule names the namespace"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: NamespaceName = call.name_in(AT)?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let body = call.bytes(0).await?;
    let command = NamespaceCommand::Delete {
        name: name.clone(),
        condition,
    };
    let accepted = write(&app, call.origin(&body)?, &name, command).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

async fn write(
    app: &App,
    origin: Origin,
    name: &NamespaceName,
    command: NamespaceCommand,
) -> Result<Accepted, Problem> {
    let written = app.write(origin, Command::Namespace(command), |state| {
        let namespace = state.namespace(name.as_str())?;
        Some((namespace.version, json!(view_of(state, namespace))))
    });
    written.await
}
