//! `/api/v1/secrets`: put, list, delete. A value is sealed before it is proposed, and is never given back.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{
    App, Routes,
    api_types::{Changed, ConfigBytes, List, SecretView},
    command::{Command, SecretCommand},
    http::{Code, Problem, params::Paging, precondition},
    model::{MAX_SECRET_BYTES, Name, Sealed, error_chain},
    openapi::parameters::{Excluding, Expecting, Fresh, InNamespace, Keyed, Paged},
    request::{context::Origin, freshness::NAMESPACED_LIST, write::Accepted},
    security::Action,
    views,
};

const AT: &str = "/api/v1/secrets/";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, put, delete)
}

/// List secrets
///
/// Returns names and versions, never values.
#[utoipa::path(get, path = "/api/v1/secrets", tag = "secrets",
    operation_id = "secrets.list",
    params(InNamespace, Fresh, Paged),
    responses((status = 200, body = List<SecretView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(NAMESPACED_LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<Name>()?;
    let view = app.view(&params).await?;
    Ok(view.list(
        &paging,
        view.state.secrets_in(&view.scope, after.as_ref()),
        |_, _| None,
        |secret| secret.name.to_string(),
        |secret| views::secret(secret, &view.state, &call.caller.scope),
    ))
}

/// Create or replace a secret
///
/// Agents that reference the secret receive a changed value as their specs specify.
#[utoipa::path(put, path = "/api/v1/secrets/{name}", tag = "secrets",
    operation_id = "secrets.put",
    params(("name" = Name, Path), Expecting, Excluding, Keyed),
    request_body(content = ConfigBytes, content_type = "application/octet-stream", description = "The value"),
    responses(
        (status = 200, body = Changed, description = "The returned revision is the secret's version"),
        (status = 409, description = "`quota_exceeded`: there are too many secrets; `busy`: the encryption keys were just rotated"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
        (status = 413, description = "`too_large`: the value exceeds 64 KiB"),
    ))]
pub(crate) async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let condition = match precondition::excluded(call.headers())? {
        Some(versions) => {
            let state = app.consensus().read().await?;
            precondition::none_of(&versions, state.secret(&name).map(|known| known.version))
        }
        None => precondition::for_write(call.headers())?,
    };
    let value = call.bytes(MAX_SECRET_BYTES).await?;
    // The request's fingerprint stands in the log. With the caller's token in it, nobody can try guesses against it.
    // A browser token counts as its parent, so that a retry after a renewal is the same request.
    let token = Zeroizing::new(format!("Bearer {}", app.credential(call.headers())?.token));
    let origin = call.origin(&Zeroizing::new([token.as_bytes(), &value].concat()))?;
    let sealed = seal(&app, &name, &value).await?;
    let accepted = write(
        &app,
        origin,
        &name,
        SecretCommand::Put {
            name: name.clone(),
            sealed,
            condition,
        },
    )
    .await?;
    let revision = accepted.revision;
    Ok(accepted.object(StatusCode::OK, &Changed { revision }))
}

/// Reuses the stored ciphertext for an unchanged value. That is how the state, which has no key, recognises one.
async fn seal(app: &App, name: &Name, value: &[u8]) -> Result<Sealed, Problem> {
    let state = app.consensus().read().await?;
    if let Some(stored) = state.secret(name)
        && let Ok(known) = app.keyring().unseal(name, &stored.sealed)
        && bool::from(value.ct_eq(&known[..]))
    {
        return Ok(stored.sealed.clone());
    }
    let sealed = app.keyring().seal(name, value);
    sealed.map_err(|error| Problem::new(Code::Internal, error_chain(&error)))
}

/// Delete a secret
///
/// No agent may reference the secret.
#[utoipa::path(delete, path = "/api/v1/secrets/{name}", tag = "secrets",
    operation_id = "secrets.delete",
    params(("name" = Name, Path), Expecting, Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such secret"),
        (status = 409, description = "`busy`: an agent references the secret"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let accepted = write(
        &app,
        origin,
        &name,
        SecretCommand::Delete {
            name: name.clone(),
            condition,
        },
    )
    .await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

async fn write(app: &App, origin: Origin, name: &Name, command: SecretCommand) -> Result<Accepted, Problem> {
    let scope = origin.by.scope().cloned().unwrap_or_default();
    let written = app.write(origin, Command::Secret(command), |state| {
        let secret = state.secret(name).filter(|_| scope.covers(name))?;
        let shown = views::secret(secret, state, &scope);
        Some((secret.version, serde_json::json!(shown)))
    });
    written.await
}
