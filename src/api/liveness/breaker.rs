//! `/api/v1/cluster/breaker`: whether silence means anything just now, and an operator's word that it does.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    api::{
        App, Routes,
        openapi::parameters::{Expecting, Fresh, Keyed, UnlessKnown},
        request::freshness::READ,
    },
    api_types::{BreakerView, Changed},
    command::{ClusterCommand, Command},
    http::{Problem, precondition},
    model::ContainerState,
    security::Action,
    state,
};

pub(in crate::api) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, lift)
}

fn shown(state: &state::State) -> BreakerView {
    let suspects = state
        .containers(None)
        .filter(|container| container.state == ContainerState::Suspect);
    BreakerView::new(state.breaker(), suspects.count())
}

/// Shows the breaker. It opens when many containers fall silent together: they are then cut off rather than dead,
/// and none of them is lost by silence until they are back or it is lifted.
#[utoipa::path(get, path = "/api/v1/cluster/breaker", tag = "cluster",
    operation_id = "breaker.get",
    params(
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = BreakerView), (status = 304, description = "The version is the one of `If-None-Match`")))]
pub(in crate::api) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let breaker = shown(&view.state);
    Ok(view.object(&unless, breaker.version, &breaker))
}

/// Lifts the breaker: those who are silent now are judged as usual, so that their agents move. They do not open it
/// again; others who fall silent later do.
#[utoipa::path(post, path = "/api/v1/cluster/breaker/lift", tag = "cluster",
    operation_id = "breaker.lift",
    params(
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: it is closed"),
        (status = 412, description = "`precondition_failed`: it is not at the expected version; `current` has it"),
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
    tracing::warn!(token = %call.caller.token, revision, "the breaker was lifted by an operator");
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
