//! The tables of the replicas of one agent, and of those in one container.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{Entry, PARAMETERS, TableQuery};
use crate::{
    App, Routes,
    api_types::{ReplicaRow, TablePage},
    cluster::queries::{
        filters::TextFilter,
        reasons::{Explainer, Output},
    },
    http::Problem,
    model::{Agent, AgentState, Container, Name, ObjectKind, PlacementRole, ReplicaId},
    openapi::parameters::{Fresh, Limited, NameSearch, Offset, ReplicaColumns, Selected},
    request::resource::{Named, named},
    security::Action,
    state::{self, ReplicaStatus},
};

/// The sortable columns.
pub(crate) const COLUMNS: &[&str] = &["name", "state", "restarts", "generation"];

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: of_agent, in_container)
}

/// Get a table of an agent's replicas
///
/// `q` matches a replica's name, such as `web/2`, or the name of its container. Viewers see `(hidden)` in place of any process
/// output quoted in reasons.
#[utoipa::path(get, path = "/api/v1/tables/agents/{name}/replicas", tag = "agents",
    operation_id = "tables.agent_replicas",
    params(("name" = Name, Path, description = "name or id"), NameSearch, ReplicaColumns, Selected, Offset, Limited, Fresh),
    responses((status = 200, body = TablePage<ReplicaRow>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(super) async fn of_agent(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    table::<Agent>(&app, request, "/api/v1/tables/agents/", |_, agent| {
        agent.replica_ids().collect()
    })
    .await
}

/// Get a table of the replicas in a container
///
/// A migrating replica is listed in its source until the cutover. `selector` applies to the labels of the replicas' agents.
/// Viewers see `(hidden)` in place of any process output quoted in reasons.
#[utoipa::path(get, path = "/api/v1/tables/containers/{name}/replicas", tag = "containers",
    operation_id = "tables.container_replicas",
    params(("name" = Name, Path, description = "name or id"), NameSearch, ReplicaColumns, Selected, Offset, Limited, Fresh),
    responses((status = 200, body = TablePage<ReplicaRow>), (status = 404, description = "`not_found`: there is no such container")))]
pub(super) async fn in_container(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    table::<Container>(&app, request, "/api/v1/tables/containers/", |state, container| {
        let placements = state.placements_in(container.id);
        let active = placements.filter(|placement| placement.role == PlacementRole::Active);
        active.map(|placement| placement.replica).collect()
    })
    .await
}

/// Responds with the `replicas` of the object whose name follows `prefix` in the path.
async fn table<R: Named + Send + Sync + 'static>(
    app: &App,
    request: Request,
    prefix: &str,
    replicas: fn(&state::State, &R) -> Vec<ReplicaId>,
) -> Result<Response, Problem> {
    // A container has the replicas of any namespace.
    let call = app
        .admit_with(request, Action::Read, R::KIND == ObjectKind::Agent)
        .await?;
    let name: Name = call.name_in(prefix)?;
    let params = call.params(PARAMETERS)?;
    let query = TableQuery::<AgentState>::of(&params, COLUMNS)?;
    let output = Output::for_caller(&call);
    let view = app.view(&params).await?;
    let owner = named::<R>(&view, &name)?.clone();
    let response = app.scanner().run(move || {
        let state = &*view.state;
        let mut explainer = Explainer::new(state, output);
        let ids = replicas(state, &owner).into_iter();
        let entries = ids.filter_map(|id| ReplicaEntry::new(state, id));
        view.json(&query.page(state.revision(), entries, |entry| {
            let last = state.last_migration(entry.status.id);
            Some(ReplicaRow {
                agent: entry.agent.id,
                agent_name: entry.agent.spec.name.clone(),
                migration: last.filter(|one| !one.step.is_terminal()).map(|one| one.id),
                replica: explainer.replica(entry.agent, entry.status),
            })
        }))
    });
    response.await
}

struct ReplicaEntry<'a> {
    agent: &'a Agent,
    status: ReplicaStatus,
    container: Option<&'a Name>,
}

impl<'a> ReplicaEntry<'a> {
    fn new(state: &'a state::State, id: ReplicaId) -> Option<Self> {
        let status = state.replica(id)?;
        let container = status.container().and_then(|id| state.container(id));
        Some(Self {
            agent: state.agent(id.agent)?,
            status,
            container: container.map(|container| &container.name),
        })
    }
}

impl Entry for ReplicaEntry<'_> {
    type State = AgentState;

    fn name(&self) -> (&str, u32) {
        (self.agent.spec.name.as_str(), self.status.id.ordinal)
    }

    fn state(&self) -> AgentState {
        self.status.state
    }

    fn value(&self, column: &str) -> Option<u64> {
        match column {
            "restarts" => Some(self.status.restarts().into()),
            "generation" => self.status.active.as_ref().map(|placement| placement.generation),
            _ => None,
        }
    }

    fn matches(&self, text: &TextFilter) -> bool {
        let (agent, ordinal) = self.name();
        text.is_in(&format!("{agent}/{ordinal}")) || self.container.is_some_and(|name| text.is_in(name))
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.agent.spec.labels.get(key)
    }
}
