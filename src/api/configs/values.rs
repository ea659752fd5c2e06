//! The `/api/v1/configs` endpoints. A config is a named value that acts as a compare-and-swap register.

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use serde_json::Value;

use crate::{
    App, Routes,
    api_types::{Changed, ConfigBytes, ConfigPut, ConfigValue, ConfigView, List, StreamMessage},
    command::{Command, ConfigCommand, Outcome},
    http::{
        Code, Problem,
        params::{Paging, Params},
        precondition::{self, Unless},
        semantics,
    },
    model::{Config, MAX_CONFIG_BYTES, MAX_CONTENT_TYPE_BYTES, Name, Revision, Scope},
    openapi::parameters::{Excluding, Expecting, Fresh, InNamespace, Keyed, LastValue, Paged, UnlessKnown},
    request::{freshness::NAMESPACED_LIST, headers::QUORATE_REVISION, watch},
    security::Action,
    state,
};

/// What stands before a config's name in its path.
const AT: &str = "/api/v1/configs/";

/// The parameters of a read of one config.
const GET: &[&str] = &["consistency", "min_revision", "watch"];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete)
}

/// The calls of this API that programs make most, answered without looking for their route.
///
/// Each request allocates and copies its future, which is as large as the largest way through it. So the ways that are seldom
/// taken are boxed.
///
/// # Errors
/// The request, when it is another call.
#[expect(
    clippy::result_large_err,
    reason = "boxing the request would allocate for every other call"
)]
pub(crate) async fn at_once(app: &App, request: Request) -> Result<Response, Request> {
    let path = request.uri().path();
    let is_ours = path
        .strip_prefix(AT)
        .is_some_and(|name| !name.is_empty() && !name.contains('/'));
    let answer = match *request.method() {
        Method::GET if is_ours => get(State(app.clone()), request).await,
        Method::PUT if is_ours => put(State(app.clone()), request).await,
        _ => return Err(request),
    };
    Ok(answer.into_response())
}

fn absent(name: &Name) -> Problem {
    Problem::new(Code::NotFound, format!("there is no config `{name}`"))
}

/// List configs
///
/// Sorted by name. Values are not included.
#[utoipa::path(get, path = "/api/v1/configs", tag = "configs",
    operation_id = "configs.list",
    params(
        InNamespace, Fresh,
        Paged,
    ),
    responses((status = 200, body = List<ConfigView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(NAMESPACED_LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<Name>()?;
    let view = app.view(&params).await?;
    let configs = view.state.configs_in(&view.scope, after.as_ref());
    let key = |config: &Config| config.name.to_string();
    Ok(view.list(
        &paging,
        configs,
        |_, _| None,
        key,
        |config| ConfigView::from(config),
    ))
}

/// Get or watch a config
///
/// Returns the raw value with its Content-Type, and its version as the ETag. Viewers are denied, because the value may be
/// sensitive. With `watch=true`, returns a stream of server-sent events: the current value, then each newer one, in order and
/// without duplicates. When changes occur in quick succession, only the last is sent.
#[utoipa::path(get, path = "/api/v1/configs/{name}", tag = "configs",
    operation_id = "configs.get", security(("token" = ["operator"])),
    params(
        ("name" = Name, Path),
        Fresh,
        ("watch" = Option<bool>, Query, description = "stream `put` and `delete` events instead of returning the value; \
            resumable with `Last-Event-ID`"),
        LastValue,
        UnlessKnown,
    ),
    responses(
        (status = 200, description = "The exact value, with the Content-Type it was stored with; with `watch`, an event stream",
            content((ConfigBytes = "application/octet-stream"), (StreamMessage = "text/event-stream"))),
        (status = 304, description = "The version matches `If-None-Match`"),
        (status = 404, description = "`not_found`: there is no such config"),
    ))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    // Who may change a value may see it.
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(AT)?;
    let params = call.params(GET)?;
    let (told, unless) = (
        watch::last_event(call.headers())?,
        precondition::for_read(call.headers())?,
    );
    if params.flag("watch")? {
        return Box::pin(watch::config(app, call.caller.clone(), told, name, &params)).await;
    }
    read(&app, &unless, &name, &params).await
}

async fn read(app: &App, unless: &Unless, name: &Name, params: &Params) -> Result<Response, Problem> {
    let view = app.view(params).await?;
    let Some(config) = view.state.config(name).filter(|_| view.scope.covers(name)) else {
        return Err(absent(name).header(QUORATE_REVISION, view.state.revision().into()));
    };
    unless.check(config.version)?;
    let mut response = if unless.has(config.version) {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        let mut response = Response::new(Body::from(config.value.clone()));
        let headers = response.headers_mut();
        headers.reserve(8);
        headers.insert(header::CONTENT_TYPE, kind(&config.content_type));
        semantics::sandbox(headers);
        response
    };
    let etag = precondition::etag(config.version);
    response.headers_mut().insert(header::ETAG, etag);
    view.note(&mut response);
    Ok(response)
}

/// A Content-Type as a header. It was checked when it was put, and the usual ones are ready.
fn kind(content_type: &str) -> HeaderValue {
    match content_type {
        "text/plain" => HeaderValue::from_static("text/plain"),
        "application/json" => HeaderValue::from_static("application/json"),
        "application/octet-stream" => HeaderValue::from_static("application/octet-stream"),
        // What is none, and should not be there, is told as bytes.
        other => HeaderValue::from_bytes(other.as_bytes())
            .unwrap_or_else(|_| HeaderValue::from_static("application/octet-stream")),
    }
}

/// Create or replace a config
///
/// The body is the value, at most 256 KiB. Use `If-Match` for compare-and-swap, or `If-None-Match: *` to create only. A
/// failed precondition returns 412 with the current value.
#[utoipa::path(put, path = "/api/v1/configs/{name}", tag = "configs",
    operation_id = "configs.put",
    params(
        ("name" = Name, Path),
        Expecting,
        Excluding,
        Keyed,
    ),
    request_body(content = ConfigBytes, content_type = "application/octet-stream",
        description = "The value, with any Content-Type; the Content-Type is stored with it"),
    responses(
        (status = 200, description = "Replaced", body = ConfigPut),
        (status = 201, description = "Created", body = ConfigPut),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
        (status = 409, description = "`quota_exceeded`: the total size of all configs would exceed 1 GiB"),
        (status = 413, description = "`too_large`: the value exceeds 256 KiB"),
    ))]
pub(crate) async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let condition = match precondition::excluded(call.headers())? {
        Some(versions) => {
            let state = app.consensus().read().await?;
            precondition::none_of(&versions, state.config(&name).map(|known| known.version))
        }
        None => precondition::for_write(call.headers())?,
    };
    let content_type = content_type(call.headers())?;
    let value = call.bytes(MAX_CONFIG_BYTES).await?;
    let origin = call.origin(&value)?;
    let command = Command::Config(ConfigCommand::Put {
        name: name.clone(),
        content_type: content_type.into(),
        // What was read is a piece of the connection's buffer, which a small value would keep alive.
        value: Bytes::copy_from_slice(&value),
        condition,
    });
    let scope = &call.caller.scope;
    let accepted = app
        .write(origin, command, |state| current(state, scope, &name))
        .await?;
    let Outcome::ConfigPut { created } = accepted.outcome else {
        return Err(accepted.unexpected());
    };
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let version = accepted.revision;
    Ok(accepted.object(
        status,
        &ConfigPut {
            name,
            version,
            created,
        },
    ))
}

fn current(state: &state::State, scope: &Scope, name: &Name) -> Option<(Revision, Value)> {
    let config = state.config(name).filter(|_| scope.covers(name))?;
    let shown = serde_json::to_value(ConfigValue::from(config.as_ref())).ok()?;
    Some((config.version, shown))
}

/// The Content-Type to keep with the value.
pub(crate) fn content_type(headers: &HeaderMap) -> Result<String, Problem> {
    let Some(given) = headers.get(header::CONTENT_TYPE) else {
        return Ok("application/octet-stream".to_owned());
    };
    let refused = |why: String| Problem::new(Code::UnsupportedMediaType, why);
    let text = given
        .to_str()
        .map_err(|_| refused("`Content-Type` is not visible ASCII".into()))?;
    if text.len() > MAX_CONTENT_TYPE_BYTES {
        return Err(refused(format!(
            "`Content-Type` is longer than {MAX_CONTENT_TYPE_BYTES} bytes"
        )));
    }
    let essence = text.split(';').next().unwrap_or_default().trim();
    let token = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|b| b.is_ascii_graphic() && !b"/\"(),:;<=>?@[\\]{}".contains(&b))
    };
    match essence.split_once('/') {
        Some((kind, sub)) if token(kind) && token(sub) => Ok(text.to_owned()),
        _ => Err(refused(
            "`Content-Type` is not of the form `type/subtype`, such as `text/plain`".into(),
        )),
    }
}

/// Delete a config
#[utoipa::path(delete, path = "/api/v1/configs/{name}", tag = "configs",
    operation_id = "configs.delete",
    params(
        ("name" = Name, Path),
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such config"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let command = Command::Config(ConfigCommand::Delete {
        name: name.clone(),
        condition,
    });
    let scope = &call.caller.scope;
    let accepted = app
        .write(origin, command, |state| current(state, scope, &name))
        .await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types_are_kept_when_they_are_ones() {
        let kept = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
            content_type(&headers).map_err(|p| p.code())
        };
        for good in ["text/plain", "application/vnd.x+json; charset=utf-8"] {
            assert_eq!(kept(good).unwrap(), good);
        }
        let long = format!("text/{}", "x".repeat(MAX_CONTENT_TYPE_BYTES));
        for bad in [
            "",
            "text",
            "text/",
            "/x",
            "a b/c",
            "\u{e9}/x",
            "a/b/c",
            long.as_str(),
        ] {
            assert_eq!(kept(bad), Err(Code::UnsupportedMediaType), "{bad}");
        }
        assert_eq!(
            content_type(&HeaderMap::new()).unwrap(),
            "application/octet-stream"
        );
    }
}
