//! The `/api/v1/cluster/liveness` endpoints, which read and set how long runners may miss heartbeats.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, LivenessView, LivenessWindows},
    command::{ClusterCommand, Command},
    http::{Code, Problem, precondition},
    model::LivenessTimeouts,
    openapi::parameters::{Expecting, Fresh, Keyed, UnlessKnown},
    request::freshness::READ,
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, set)
}

/// Get the liveness timeouts
///
/// Shows how long runners may miss heartbeats before the cluster acts.
#[utoipa::path(get, path = "/api/v1/cluster/liveness", tag = "cluster",
    operation_id = "liveness.get",
    params(
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = LivenessView), (status = 304, description = "The version matches `If-None-Match`")))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let liveness = view.state.liveness();
    Ok(view.object(&unless, liveness.version, &LivenessView::from(liveness)))
}

/// Set the liveness timeouts
///
/// Applies to all managers and runners at once. This is safe at any time: existing leases stay valid, and no agent is
/// replaced before they expire.
#[utoipa::path(put, path = "/api/v1/cluster/liveness", tag = "cluster",
    operation_id = "liveness.set", security(("token" = ["admin"])),
    params(
        Expecting,
        Keyed,
    ),
    request_body = LivenessWindows,
    responses(
        (status = 200, body = Changed),
        (status = 400, description = "`invalid_field`: the timeouts are inconsistent with each other; `detail` names them"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current timeouts"),
    ))]
pub(crate) async fn set(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let (mut asked, body) = call.json::<LivenessWindows>().await?;
    let origin = call.origin(&body)?;
    if asked.breaker_hold.is_none() {
        asked.breaker_hold = Some(app.consensus().read().await?.liveness().windows.mass.hold);
    }
    let windows = LivenessTimeouts::from(&asked);
    let problems = windows.problems().into_iter();
    let problems: Vec<_> = problems
        .map(|(key, reason)| format!("`{key}` {reason}"))
        .collect();
    if !problems.is_empty() {
        return Err(Problem::new(Code::InvalidField, problems.join("; ")));
    }
    let command = Command::Cluster(ClusterCommand::SetWindows { windows, condition });
    let current = |state: &state::State| {
        let liveness = LivenessView::from(state.liveness());
        Some((liveness.version, serde_json::to_value(&liveness).ok()?))
    };
    let accepted = app.write(origin, command, current).await?;
    let revision = accepted.revision;
    tracing::warn!(token = %call.caller.token, revision, ?windows, "an operator changed the liveness timeouts");
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
