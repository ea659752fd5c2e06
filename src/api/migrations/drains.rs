//! Drains: of one container, and of all that an engine has or a selector matches.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use serde::de::DeserializeOwned;

use crate::{
    App, Routes,
    api_types::{Changed, ContainerSelection, DrainManyRequest, DrainRequest, Selected},
    command::{Command, MigrationCommand, Outcome, Selection},
    http::{Code, Problem, precondition},
    model::{Container, Engine, Name},
    openapi::parameters::{Expecting, Keyed},
    request::resource,
    security::Action,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: drain, undrain, drain_many, undrain_many)
}

fn draining(containers: Selection, asked: DrainRequest) -> Command {
    Command::Migration(MigrationCommand::Drain {
        containers,
        within: asked
            .deadline_seconds
            .map(|seconds| Duration::from_secs(seconds.into())),
        on_deadline: asked.on_deadline,
    })
}

/// Drain a container
///
/// Moves all replicas out of the container, within their disruption budgets, and places no new ones there. The container's
/// `drain` field shows the progress.
#[utoipa::path(post, path = "/api/v1/containers/{name}/drain", tag = "containers",
    operation_id = "containers.drain",
    params(("name" = Name, Path, description = "name or id"), Expecting, Keyed),
    request_body = Option<DrainRequest>,
    responses(
        (status = 202, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn drain(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let drain = |id, condition, asked| draining(Selection::One(id, condition), asked);
    resource::change_to::<Container, DrainRequest>(&app, request, StatusCode::ACCEPTED, drain).await
}

/// Stop draining a container
///
/// The container accepts agents again. Replicas that have moved are not moved back.
#[utoipa::path(post, path = "/api/v1/containers/{name}/undrain", tag = "containers",
    operation_id = "containers.undrain",
    params(("name" = Name, Path, description = "name or id"), Expecting, Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn undrain(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let undrain =
        |id, condition| Command::Migration(MigrationCommand::Undrain(Selection::One(id, condition)));
    resource::change::<Container>(&app, request, StatusCode::OK, undrain).await
}

/// Drain containers by engine or selector
///
/// All matching containers are marked in one change, so no replica is moved from one of them to another.
#[utoipa::path(post, path = "/api/v1/cluster/drain", tag = "cluster",
    operation_id = "cluster.drain",
    params(Keyed),
    request_body = DrainManyRequest,
    responses(
        (status = 200, body = Selected),
        (status = 404, description = "`not_found`: there is no such engine"),
        (status = 422, description = "`invalid_spec`: the request has neither an engine nor a selector"),
    ))]
pub(super) async fn drain_many(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let drain = |containers, asked: DrainManyRequest| draining(containers, asked.drain);
    change_many(&app, request, |asked: &DrainManyRequest| &asked.containers, drain).await
}

/// Stop draining containers by engine or selector
#[utoipa::path(post, path = "/api/v1/cluster/undrain", tag = "cluster",
    operation_id = "cluster.undrain",
    params(Keyed),
    request_body = ContainerSelection,
    responses(
        (status = 200, body = Selected),
        (status = 404, description = "`not_found`: there is no such engine"),
        (status = 422, description = "`invalid_spec`: the request has neither an engine nor a selector"),
    ))]
pub(super) async fn undrain_many(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let undrain = |containers, _| Command::Migration(MigrationCommand::Undrain(containers));
    change_many(&app, request, |asked: &ContainerSelection| asked, undrain).await
}

async fn change_many<T: DeserializeOwned>(
    app: &App,
    request: Request,
    which: impl FnOnce(&T) -> &ContainerSelection,
    command: impl FnOnce(Selection, T) -> Command,
) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    let (asked, body) = call.json::<T>().await?;
    let ContainerSelection { engine, selector } = which(&asked).clone();
    // An empty variable in a script must not drain everything.
    if engine.is_none() && selector.is_empty() {
        return Err(Problem::new(
            Code::InvalidSpec,
            "no containers were specified: set `engine`, `selector` or both",
        ));
    }
    let (origin, view) = (call.origin(&body)?, app.view(&params).await?);
    let engine = engine.map(|name| resource::named::<Engine>(&view, &name).map(|engine| engine.id));
    let containers = Selection::Matching {
        engine: engine.transpose()?,
        selector,
    };
    let accepted = app.write(origin, command(containers, asked), |_| None).await?;
    let Outcome::Selected(containers) = accepted.outcome.clone() else {
        return Err(accepted.unexpected());
    };
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Selected { containers, revision }))
}
