//! The table of containers.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{Entry, PARAMETERS, TableQuery};
use crate::{
    App, Routes,
    api_types::{ContainerRow, TablePage},
    cluster::queries::{digests::Digests, filters::TextFilter},
    http::Problem,
    model::{AgentState, Container, ContainerState, Engine, Name, POOL_LABEL, Pool, PoolId, Resources},
    openapi::parameters::{ContainerColumns, Fresh, Limited, NameSearch, Offset, Selected},
    request::resource::named,
    security::Action,
    state,
};

/// The sortable columns. `cpu` and `memory` are the allocated share of the capacity.
pub(crate) const COLUMNS: &[&str] = &["name", "state", "replicas", "cpu", "memory", "since"];

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: containers)
}

/// Get a table of containers
///
/// Returns one page of containers, and counts by state. The columns `cpu` and `memory` sort by the allocated share of the
/// capacity.
#[utoipa::path(get, path = "/api/v1/tables/containers", tag = "containers",
    operation_id = "tables.containers",
    params(
        ("engine" = Option<Name>, Query, description = "only containers on the engine with this name or id"),
        ("pool" = Option<Name>, Query, description = "only containers of the pool with this name or id"),
        NameSearch, ContainerColumns, Selected, Offset, Limited, Fresh,
    ),
    responses((status = 200, body = TablePage<ContainerRow>),
        (status = 404, description = "`not_found`: there is no such engine or pool")))]
pub(super) async fn containers(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(&[PARAMETERS, &["engine", "pool"]].concat())?;
    let query = TableQuery::<ContainerState>::of(&params, COLUMNS)?;
    let engine: Option<Name> = params.parse("engine", "a name or an id")?;
    let pool: Option<Name> = params.parse("pool", "a name or an id")?;
    let view = app.view(&params).await?;
    let engine = engine.map(|name| named::<Engine>(&view, &name).map(|engine| engine.id));
    let pool = pool.map(|name| named::<Pool>(&view, &name).map(|pool| pool.id));
    let (engine, pool) = (engine.transpose()?, pool.transpose()?);
    let response = app.scanner().respond(view, move |state, digests| {
        let selected = state.containers(None).filter(|container| {
            let on_engine = container.engine.as_ref().map(|place| place.engine);
            (engine.is_none() || on_engine == engine) && (pool.is_none() || pool_of(container) == pool)
        });
        let entries = selected.map(|container| ContainerEntry {
            container,
            state,
            digests,
        });
        query.page(state.revision(), entries, |entry| Some(entry.row()))
    });
    response.await
}

/// The name of a container's engine.
pub(in crate::cluster::queries) fn engine_name<'a>(
    state: &'a state::State,
    container: &Container,
) -> Option<&'a Name> {
    Some(&state.engine(container.engine.as_ref()?.engine)?.name)
}

fn pool_of(container: &Container) -> Option<PoolId> {
    container.labels.engine.get(POOL_LABEL)?.parse().ok()
}

struct ContainerEntry<'a> {
    container: &'a Container,
    state: &'a state::State,
    digests: &'a Digests,
}

impl Entry for ContainerEntry<'_> {
    type State = ContainerState;

    fn name(&self) -> (&str, u32) {
        (self.container.name.as_str(), 0)
    }

    fn state(&self) -> ContainerState {
        self.container.state
    }

    fn value(&self, column: &str) -> Option<u64> {
        let parts_per_million = |amount: fn(Resources) -> u64| {
            let allocated = u128::from(amount(self.allocated())) * 1_000_000;
            let share = allocated.checked_div(amount(self.container.capacity()).into())?;
            Some(u64::try_from(share).unwrap_or(u64::MAX))
        };
        match column {
            "replicas" => Some(self.digests.replicas_in(self.container.id).total() as u64),
            "cpu" => parts_per_million(|resources| resources.cpu_millis),
            "memory" => parts_per_million(|resources| resources.memory_bytes),
            "since" => Some(self.container.since.0),
            _ => None,
        }
    }

    fn matches(&self, text: &TextFilter) -> bool {
        text.is_in(&self.container.name) || text.starts_id(self.container.id)
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.container.labels.get(key)
    }
}

impl ContainerEntry<'_> {
    fn allocated(&self) -> Resources {
        let placed = self.state.placed(self.container.id);
        placed.map(|placed| placed.used).unwrap_or_default()
    }

    fn row(&self) -> ContainerRow {
        let container = self.container;
        let replicas = self.digests.replicas_in(container.id);
        let pool = pool_of(container).and_then(|id| self.state.pool(id));
        let labels = container.labels.iter();
        ContainerRow {
            id: container.id,
            name: container.name.clone(),
            version: container.version,
            state: container.state,
            reason: container.reason.clone(),
            since: container.since,
            health: container.health,
            disk_full: container
                .assessment
                .as_ref()
                .is_some_and(|host| host.is_disk_full()),
            engine: engine_name(self.state, container).cloned(),
            pool: pool.map(|pool| pool.spec.name.clone()),
            manager: container.holder(),
            address: container.address.clone(),
            fingerprint: container.fingerprint.clone(),
            capacity: container.capacity(),
            allocated: self.allocated(),
            replicas: replicas.total(),
            ready: replicas.get(AgentState::Running),
            cordoned: container.cordoned.clone(),
            drain: container.drain.clone(),
            labels: labels.map(|(key, value, _)| (key.into(), value.into())).collect(),
        }
    }
}
