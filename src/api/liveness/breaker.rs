//! `/api/v1/cluster/breaker`: shows and lifts the circuit breaker.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{BreakerView, Changed},
    command::{ClusterCommand, Command},
    http::{Problem, precondition},
    model::ContainerState,
    openapi::parameters::{Expecting, Fresh, Keyed, UnlessKnown},
    request::freshness::READ,
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, lift)
}

fn shown(state: &state::State) -> BreakerView {
    let suspects = state
        .containers(None)
        .filter(|container| container.state == ContainerState::Suspect);
    BreakerView::new(state.breaker(), suspects.count())
}

/// Get the circuit breaker
///
/// The circuit breaker opens when many machines miss heartbeats at once, which suggests a network partition. While it is open,
/// their failover starts after 30 s and proceeds at a limited rate. With `breaker_hold`, it waits until the breaker is lifted.
#[utoipa::path(get, path = "/api/v1/cluster/breaker", tag = "cluster",
    operation_id = "breaker.get",
    params(
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = BreakerView), (status = 304, description = "The version matches `If-None-Match`")))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let breaker = shown(&view.state);
    Ok(view.object(&unless, breaker.version, &breaker))
}

/// Lift the circuit breaker
///
/// Normal failure detection resumes for the containers that are unresponsive now, so their agents are rescheduled. These
/// containers do not reopen the circuit breaker, but others that become unresponsive later can.
#[utoipa::path(post, path = "/api/v1/cluster/breaker/lift", tag = "cluster",
    operation_id = "breaker.lift",
    params(
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: the circuit breaker is closed"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn lift(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let command = Command::Cluster(ClusterCommand::LiftBreaker { condition });
    let current = |state: &state::State| {
        let breaker = shown(state);
        Some((breaker.version, serde_json::to_value(&breaker).ok()?))
    };
    let accepted = app.write(origin, command, current).await?;
    let revision = accepted.revision;
    tracing::warn!(token = %call.caller.token, revision, "the circuit breaker was lifted by an operator");
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
