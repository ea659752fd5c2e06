//! The `/api/v1/engines` endpoints, which manage the Docker Engines whose containers are watched.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, Created, EngineRequest, EngineView, List},
    command::{Command, EngineCommand, Outcome},
    http::Problem,
    model::{Engine, EngineId, EngineUrl, Name, ObjectKind, Revision},
    openapi::parameters::{Expecting, Fresh, Keyed, Paged, UnlessKnown},
    request::{
        cached,
        resource::{self, Named, Resource},
    },
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, add, get, remove)
}

impl Resource for Engine {
    type Id = EngineId;
    type Key = EngineId;
    type View = EngineView;

    // Who rules an engine rules its machine, and is believed what he says of containers.
    const WRITE: Action = Action::Admin;

    fn id(number: u64) -> EngineId {
        EngineId(number)
    }

    fn made(outcome: &Outcome) -> Option<EngineId> {
        match outcome {
            Outcome::EngineAdded(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<EngineId>) -> impl Iterator<Item = &Arc<Self>> {
        // There are few engines, so those before are passed over one by one.
        let all = state.engines();
        all.filter(move |engine| after.is_none_or(|after| engine.id > after))
    }

    fn key(&self) -> EngineId {
        self.id
    }

    fn view(&self, _: &state::State) -> EngineView {
        EngineView::from(self)
    }
}

impl Named for Engine {
    const KIND: ObjectKind = ObjectKind::Engine;
    const AT: &'static str = "/api/v1/engines/";

    fn find(state: &state::State, name: &Name) -> Option<EngineId> {
        state.find_engine(name).map(|engine| engine.id)
    }

    fn of(state: &state::State, id: EngineId) -> Option<&Arc<Self>> {
        state.engine(id)
    }

    fn version(&self) -> Revision {
        self.version
    }
}

/// List engines
///
/// Sorted by id.
#[utoipa::path(get, path = "/api/v1/engines", tag = "engines",
    operation_id = "engines.list",
    params(
        Fresh,
        Paged,
    ),
    responses((status = 200, body = List<EngineView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::list::<Engine>(&app, request).await
}

/// Add an engine
///
/// The engine's containers with the label `quorate.enable=true` are discovered from now on. Requires the admin role, because
/// the cluster trusts what an engine reports about containers. A Unix socket refers to the machine of the manager that
/// receives this request; other managers reach the engine through that manager. Managers never connect to link-local
/// addresses or to their own ports, and connect to loopback only as `destinations.loopback` allows.
#[utoipa::path(post, path = "/api/v1/engines", tag = "engines",
    operation_id = "engines.add", security(("token" = ["admin"])),
    params(Keyed),
    request_body = EngineRequest,
    responses((status = 201, body = Created), (status = 409, description = "`already_exists`: the name or address is taken; \
        `quota_exceeded`: there are too many engines")))]
pub(crate) async fn add(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let me = app.consensus().id();
    resource::create::<Engine, EngineRequest>(&app, request, |asked, id| {
        let name = asked.name.clone();
        let EngineRequest { name: called, url } = asked;
        let command = match url {
            EngineUrl::Unix(_) => EngineCommand::AddSocket {
                id,
                name: called,
                url,
                manager: me,
            },
            EngineUrl::Tcp(_) | EngineUrl::Tls(_) => EngineCommand::Add {
                id,
                name: called,
                url,
            },
        };
        Ok((name, Command::Engine(command)))
    })
    .await
}

/// Get an engine
#[utoipa::path(get, path = "/api/v1/engines/{name}", tag = "engines",
    operation_id = "engines.get",
    params(
        ("name" = Name, Path, description = "name or id"),
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = EngineView), (status = 304, description = "The version matches \
        `If-None-Match`"), (status = 404, description = "`not_found`: there is no such engine")))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::get::<Engine>(&app, request).await
}

/// Remove an engine
///
/// Stops watching the engine. Its containers stay registered, and its candidates are removed. Requires the admin role. A
/// runner's engine is added again when that runner restarts with `engine.socket` set.
#[utoipa::path(delete, path = "/api/v1/engines/{name}", tag = "engines",
    operation_id = "engines.remove", security(("token" = ["admin"])),
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such engine"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn remove(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::change::<Engine>(&app, request, StatusCode::OK, |id, condition| {
        Command::Engine(EngineCommand::Remove { id, condition })
    })
    .await
}
