//! `/api/v1/image-policy` and `/api/v1/projects`: which images agents may name, and where their containers are created.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use serde_json::json;

use crate::{
    App, Routes,
    api_types::{Changed, ImagePolicyView, ProjectList, ProjectMove},
    command::{Command, PoolCommand},
    http::{Problem, precondition},
    model::{ImagePolicy, Name},
    openapi::parameters::{Expecting, Fresh, Keyed, UnlessKnown},
    request::freshness::READ,
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, set, projects, move_project)
}

fn policy_view(state: &state::State) -> ImagePolicyView {
    let settings = state.image_settings();
    ImagePolicyView {
        version: settings.version,
        policy: settings.policy.as_deref().cloned(),
        architecture: None,
    }
}

/// Get the image policy
///
/// Shows which images agents may name in `image`, and where their containers are created.
#[utoipa::path(get, path = "/api/v1/image-policy", tag = "pools",
    operation_id = "image_policy.get",
    params(Fresh, UnlessKnown),
    responses(
        (status = 200, body = ImagePolicyView),
        (status = 304, description = "The version matches `If-None-Match`"),
    ))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let mut policy = policy_view(&view.state);
    policy.architecture = app.peer_queries().runner_architecture().map(str::to_owned);
    if let Some(policy) = policy.policy.as_mut().filter(|_| !view.scope.is_cluster()) {
        policy.registry_secret = None;
        policy.registry_logins.clear();
    }
    Ok(view.object(&unless, policy.version, &policy))
}

/// Set the image policy
///
/// Containers that the change affects are replaced one at a time. An image that is no longer allowed keeps its containers, but
/// gets no new ones.
#[utoipa::path(put, path = "/api/v1/image-policy", tag = "pools",
    operation_id = "image_policy.set",
    security(("token" = ["admin"])),
    params(Expecting, Keyed),
    request_body = ImagePolicy,
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: there is no such engine"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current policy"),
        (status = 422, description = "`invalid_spec`: the policy is not valid"),
    ))]
pub(crate) async fn set(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let (policy, body) = call.json::<Arc<ImagePolicy>>().await?;
    policy.check()?;
    let command = Command::Pool(PoolCommand::SetImagePolicy { policy, condition });
    let current = |state: &state::State| Some((state.image_settings().version, json!(policy_view(state))));
    let accepted = app.write(call.origin(&body)?, command, current).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

/// List the engines of projects
///
/// The agents of a project that have host names or volumes run on one engine. A project with volumes stays listed after its
/// agents are removed, so that it finds its data again.
#[utoipa::path(get, path = "/api/v1/projects", tag = "pools",
    operation_id = "projects.list",
    params(Fresh, UnlessKnown),
    responses(
        (status = 200, body = ProjectList),
        (status = 304, description = "The version matches `If-None-Match`"),
    ))]
pub(crate) async fn projects(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let homes = view.state.image_settings().projects.iter();
    let projects = homes
        .map(|(name, home)| (name.to_string(), home.clone()))
        .collect();
    Ok(view.object(&unless, view.state.revision(), &ProjectList { projects }))
}

/// Move a project to another engine
///
/// Its containers are replaced by containers on that engine. No volume is copied or deleted: the project uses the volumes that
/// have its names there, and gets empty ones otherwise. A project that has no engine yet will start on this one.
#[utoipa::path(put, path = "/api/v1/projects/{name}/engine", tag = "pools",
    operation_id = "projects.move",
    security(("token" = ["admin"])),
    params(("name" = Name, Path, description = "The project's name"), Keyed),
    request_body = ProjectMove,
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: the engine is not in the image policy, or a project to forget is in use"),
    ))]
pub(crate) async fn move_project(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    let project = call.name_in("/api/v1/projects/")?;
    let (ProjectMove { engine }, body) = call.json().await?;
    let command = Command::Pool(PoolCommand::MoveProject { project, engine });
    let accepted = app.write(call.origin(&body)?, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
