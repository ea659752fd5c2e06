//! The `/api/v1/containers` endpoints for the container registry.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, ContainerRequest, ContainerView, CordonRequest, Created, LabelRequest, List},
    command::{Command, ContainerCommand, Outcome},
    http::Problem,
    model::{Container, ContainerId, Name, Networks, ObjectKind, Resources, Revision, Scope},
    openapi::parameters::{Expecting, Fresh, Keyed, Paged, Selected, UnlessKnown},
    request::{
        cached,
        freshness::LABELLED_LIST,
        resource::{self, Named, Resource},
    },
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, register, get, remove, cordon, uncordon, label, limit)
}

impl Resource for Container {
    type Id = ContainerId;
    type Key = ContainerId;
    type View = ContainerView;

    const LIST: &'static [&'static str] = LABELLED_LIST;
    const SCOPED_READS: bool = true;

    fn id(number: u64) -> ContainerId {
        ContainerId(number)
    }

    fn made(outcome: &Outcome) -> Option<ContainerId> {
        match outcome {
            Outcome::Enrolled(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<ContainerId>) -> impl Iterator<Item = &Arc<Self>> {
        state.containers(after)
    }

    /// A scope's list has only the containers in which its namespaces may place agents, so that clients build for the right ones.
    fn all_in<'a>(
        state: &'a state::State,
        scope: &'a Scope,
        after: Option<ContainerId>,
    ) -> impl Iterator<Item = &'a Arc<Self>> {
        state.containers(after).filter(move |container| {
            let mut own = scope
                .namespaces()
                .iter()
                .filter_map(|name| state.namespace(name.as_str()));
            let is_usable = own.any(|one| state.excluding_term(one, container).is_none());
            scope.is_cluster() || is_usable && container.is_in(state, scope)
        })
    }

    fn is_in(&self, state: &state::State, scope: &Scope) -> bool {
        state.shows_container(scope, self)
    }

    fn reduce(view: &mut ContainerView, state: &state::State, scope: &Scope) {
        let agents = state
            .placements_in(view.id)
            .filter_map(|one| state.agent(one.replica.agent));
        view.agents = agents.filter(|agent| scope.covers(&agent.spec.name)).count();
        view.networks = Networks::default();
        if let Some(drain) = &mut view.drain {
            Arc::make_mut(drain).obstacle = None;
        }
        if let Some(host) = &mut view.assessment {
            let host = Arc::make_mut(host);
            host.set_aside = None;
            host.other_path = host.other_path.take().map(|_| "(hidden)".into());
        }
    }

    fn key(&self) -> ContainerId {
        self.id
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key)
    }

    fn view(&self, state: &state::State) -> ContainerView {
        let placed = state.placed(self.id);
        ContainerView::new(
            self,
            placed.map(|placed| placed.used).unwrap_or_default(),
            placed.map_or(0, |placed| placed.placements.len()),
        )
    }
}

impl Named for Container {
    const KIND: ObjectKind = ObjectKind::Container;
    const AT: &'static str = "/api/v1/containers/";

    fn find(state: &state::State, name: &Name) -> Option<ContainerId> {
        state.find_container(name).map(|container| container.id)
    }

    fn of(state: &state::State, id: ContainerId) -> Option<&Arc<Self>> {
        state.container(id)
    }

    fn version(&self) -> Revision {
        self.version
    }
}

/// List containers
///
/// Sorted by id.
#[utoipa::path(get, path = "/api/v1/containers", tag = "containers",
    operation_id = "containers.list",
    params(
        Fresh,
        Paged,
        Selected,
    ),
    responses((status = 200, body = List<ContainerView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::list::<Container>(&app, request).await
}

/// Register a container
///
/// Creates the record before the container's runner connects. The runner then joins under the same name, with a join token
/// created for that container.
#[utoipa::path(post, path = "/api/v1/containers", tag = "containers",
    operation_id = "containers.register",
    params(Keyed),
    request_body = ContainerRequest,
    responses((status = 201, body = Created), (status = 409, description = "`already_exists`: the name is taken; \
        `quota_exceeded`: there are too many containers")))]
pub(super) async fn register(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::create::<Container, ContainerRequest>(&app, request, |asked, id| {
        let name = asked.name.clone();
        let command = ContainerCommand::Register {
            id,
            name: asked.name,
            labels: asked.labels,
        };
        Ok((name, Command::Container(command)))
    })
    .await
}

/// Get a container
#[utoipa::path(get, path = "/api/v1/containers/{name}", tag = "containers",
    operation_id = "containers.get",
    params(
        ("name" = Name, Path, description = "name or id"),
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = ContainerView), (status = 304, description = "The version matches \
        `If-None-Match`"), (status = 404, description = "`not_found`: there is no such container")))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::get::<Container>(&app, request).await
}

/// Remove a container from the registry
///
/// The container must have no agents.
#[utoipa::path(delete, path = "/api/v1/containers/{name}", tag = "containers",
    operation_id = "containers.remove",
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 409, description = "`busy`: the container still has agents"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn remove(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::change::<Container>(&app, request, StatusCode::OK, |id, condition| {
        Command::Container(ContainerCommand::Remove { id, condition })
    })
    .await
}

/// Cordon a container
///
/// No new agents are placed in the container; existing agents stay. If it is already cordoned, the new reason replaces the
/// old one.
#[utoipa::path(post, path = "/api/v1/containers/{name}/cordon", tag = "containers",
    operation_id = "containers.cordon",
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    request_body = Option<CordonRequest>,
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn cordon(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::change_to::<Container, CordonRequest>(&app, request, StatusCode::OK, |id, condition, asked| {
        Command::Container(ContainerCommand::Cordon {
            id,
            reason: asked.reason,
            condition,
        })
    })
    .await
}

/// Uncordon a container
///
/// New agents can be placed in the container again.
#[utoipa::path(post, path = "/api/v1/containers/{name}/uncordon", tag = "containers",
    operation_id = "containers.uncordon",
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(super) async fn uncordon(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::change::<Container>(&app, request, StatusCode::OK, |id, condition| {
        Command::Container(ContainerCommand::Uncordon { id, condition })
    })
    .await
}

/// Set a container's labels
///
/// Replaces all labels that operators set earlier. Labels from the container's engine, join token or runner remain, but these
/// labels take precedence.
#[utoipa::path(put, path = "/api/v1/containers/{name}/labels", tag = "containers",
    operation_id = "containers.label",
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    request_body = LabelRequest,
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn label(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::replace::<Container, LabelRequest>(&app, request, StatusCode::OK, |id, condition, asked| {
        Command::Container(ContainerCommand::Label {
            id,
            labels: asked.labels,
            condition,
        })
    })
    .await
}

/// Limit a container's capacity
///
/// Caps the resources available to agents, even if the runner reports more, and replaces any earlier limit. A value of zero
/// means no limit. Existing agents stay.
#[utoipa::path(put, path = "/api/v1/containers/{name}/capacity", tag = "containers",
    operation_id = "containers.limit",
    params(
        ("name" = Name, Path, description = "name or id"),
        Expecting,
        Keyed,
    ),
    request_body = Resources,
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
pub(crate) async fn limit(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::replace::<Container, Resources>(&app, request, StatusCode::OK, |id, condition, capacity| {
        Command::Container(ContainerCommand::Limit {
            id,
            capacity,
            condition,
        })
    })
    .await
}
