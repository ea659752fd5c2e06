//! `/api/v1/cluster/summary`: counts by state, resources, operations in progress and problems.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{attention::attention, digests::Digests, filters::number, ranking::Tally, reasons::Output};
use crate::{
    api::{App, Routes, openapi::parameters::Fresh},
    api_types::{Attention, ClusterSummary, HubStats, InProgress, PoolView},
    http::Problem,
    model::{AgentState, ContainerState, Resources},
    security::Action,
    state,
};

/// The number of objects that are named for each kind of operation in progress.
const NAMED: usize = 10;

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: summary)
}

/// Get a summary of the cluster
///
/// Returns counts by state, allocated resources, operations in progress, and the problems that need attention, worst first.
/// The size of the response does not depend on the size of the cluster.
#[utoipa::path(get, path = "/api/v1/cluster/summary", tag = "cluster",
    operation_id = "cluster.summary",
    params(
        ("per_problem" = Option<u32>, Query, description = "the maximum number of listed problems of each type; defaults to 5",
            minimum = 0, maximum = 100),
        Fresh,
    ),
    responses((status = 200, body = ClusterSummary)))]
pub(super) async fn summary(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(&["consistency", "min_revision", "per_problem"])?;
    let per_problem = number(&params, "per_problem", 0..=100, 5)?;
    let output = Output::for_caller(&call);
    let view = app.view(&params).await?;
    let quota = app.blobs().quota();
    let response = app.scanner().respond(view, move |state, digests| {
        summarize(
            state,
            digests,
            attention(state, digests, output, per_problem, quota),
        )
    });
    response.await
}

fn summarize(state: &state::State, digests: &Digests, attention: Attention) -> ClusterSummary {
    let (mut containers, mut replicas) = (Tally::default(), Tally::default());
    for one in ContainerState::ALL {
        containers.add(one, state.by_state().containers(one));
    }
    for one in AgentState::ALL {
        replicas.add(one, state.by_state().replicas(one));
    }
    let (capacity, allocated) = resources(state);
    ClusterSummary {
        revision: state.revision(),
        containers: containers.counts(),
        agents: Tally::from_iter(digests.agents().map(|digest| digest.state)).counts(),
        replicas: replicas.counts(),
        engines: Tally::from_iter(state.engines().map(|engine| engine.state)).counts(),
        pools: Tally::from_iter(state.pools().map(|pool| PoolView::new(pool, state).state)).counts(),
        capacity,
        allocated,
        rollouts: in_progress(state.rolling(), |agent| agent.spec.name.to_string()),
        migrations: in_progress(state.moving(), |one| {
            format!("{}/{}", one.agent, one.replica.ordinal)
        }),
        drains: in_progress(state.draining(), |container| container.name.to_string()),
        rebalancing: state.rebalance().is_some(),
        hub: HubStats::from(state),
        attention,
    }
}

/// The capacity of the containers that have a session, and the part of it that is allocated.
fn resources(state: &state::State) -> (Resources, Resources) {
    let (mut capacity, mut allocated) = (Resources::default(), Resources::default());
    let mut counted = std::collections::BTreeSet::new();
    for container in state.containers(None) {
        if matches!(container.state, ContainerState::Ready | ContainerState::Suspect) {
            let mut own = container.capacity();
            if state
                .memory_group(container.id)
                .is_some_and(|group| !counted.insert(group))
            {
                own.memory_bytes = 0;
            }
            capacity = capacity.plus(own);
            let used = state.placed(container.id).map(|placed| placed.used);
            allocated = allocated.plus(used.unwrap_or_default());
        }
    }
    (capacity, allocated)
}

fn in_progress<T>(mut objects: impl Iterator<Item = T>, name: impl Fn(T) -> String) -> InProgress {
    let mut names: Vec<_> = objects.by_ref().take(NAMED).map(name).collect();
    names.sort();
    InProgress {
        total: names.len() + objects.count(),
        names,
    }
}
