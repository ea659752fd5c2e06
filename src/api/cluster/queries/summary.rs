//! `/api/v1/cluster/summary`: counts by state, resources, operations in progress and problems.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{
    attention::{attention, attention_in},
    capacity,
    digests::Digests,
    filters::number,
    ranking::Tally,
    reasons::Output,
};
use crate::{
    App, Routes,
    api_types::{Attention, ClusterSummary, InProgress, mark_admin_advice},
    http::Problem,
    model::{Container, ContainerState, Resources, Scope},
    openapi::parameters::{Fresh, InNamespace},
    request::resource::Resource,
    security::Action,
    state, views,
};

/// The number of objects that are named for each kind of operation in progress.
const NAMED: usize = 10;

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: summary)
}

/// Get a summary of the cluster
///
/// Returns counts by state, allocated resources, operations in progress, and the problems that need attention, worst first.
/// The size of the response does not depend on the size of the cluster. In namespaces, it covers their agents and mailboxes and the
/// containers that they may use, and no engines, pools or drains.
#[utoipa::path(get, path = "/api/v1/cluster/summary", tag = "cluster",
    operation_id = "cluster.summary",
    params(
        ("per_problem" = Option<u32>, Query, description = "the maximum number of listed problems of each type; defaults to 5",
            minimum = 0, maximum = 100),
        InNamespace, Fresh,
    ),
    responses((status = 200, body = ClusterSummary)))]
pub(super) async fn summary(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(&["consistency", "min_revision", "per_problem", "namespace"])?;
    let per_problem = number(&params, "per_problem", 0..=100, 5)?;
    let output = Output::for_caller(&call);
    let view = app.view(&params).await?;
    let quota = app.blobs().quota();
    let (scope, is_scoped) = (view.scope.clone(), !call.caller.scope.is_cluster());
    let report = app.monitor().latest();
    let response = app.scanner().respond(view, move |state, digests| {
        let mut attention = match scope.is_cluster() {
            true => attention(state, digests, &report.problems, output, per_problem, quota),
            false => attention_in(state, &scope, digests, &report.problems, output, per_problem),
        };
        if is_scoped {
            for item in &mut attention.items {
                mark_admin_advice(&mut item.reason);
            }
        }
        summarize(state, &scope, digests, attention)
    });
    response.await
}

fn summarize(state: &state::State, scope: &Scope, digests: &Digests, attention: Attention) -> ClusterSummary {
    let mut replicas = Tally::default();
    for (one, count) in state.replicas_by_state_in(scope) {
        replicas.add(one, count);
    }
    let (capacity, allocated) = resources(state, scope);
    // Namespaces own no engines, pools or drains.
    let is_whole = scope.is_cluster();
    let engines = state.engines().take_while(|_| is_whole);
    let pools = state.pools().take_while(|_| is_whole);
    let drains = state.draining().take_while(|_| is_whole);
    let rolling = state.rolling().filter(|agent| scope.covers(&agent.spec.name));
    let moving = state.moving().filter(|one| scope.covers(&one.agent));
    ClusterSummary {
        revision: state.revision(),
        containers: Tally::from_iter(Container::all_in(state, scope, None).map(|one| one.state)).counts(),
        agents: Tally::from_iter(digests.agents_in(state, scope).map(|digest| digest.state)).counts(),
        replicas: replicas.counts(),
        engines: Tally::from_iter(engines.map(|engine| engine.state)).counts(),
        pools: Tally::from_iter(pools.map(|pool| views::pool(pool, state).state)).counts(),
        capacity,
        allocated,
        rollouts: in_progress(rolling, |agent| agent.spec.name.to_string()),
        migrations: in_progress(moving, |one| format!("{}/{}", one.agent, one.replica.ordinal)),
        drains: in_progress(drains, |container| container.name.to_string()),
        rebalancing: is_whole && state.rebalance().is_some(),
        hub: views::hub_stats_within(state, scope),
        attention,
    }
}

/// The resources that the replicas of a scope's namespaces request.
fn allocated_in(state: &state::State, scope: &Scope) -> Resources {
    let placements = state
        .agents_in(scope, None)
        .flat_map(|agent| state.placements_of(agent.id));
    let live = placements.filter(|one| {
        !one.is_terminal()
            && state
                .container(one.container)
                .is_some_and(|host| has_session(host))
    });
    let specs = live.filter_map(|one| state.spec_of(one));
    specs.fold(Resources::default(), |sum, spec| sum.plus(spec.resources))
}

fn has_session(container: &Container) -> bool {
    matches!(container.state, ContainerState::Ready | ContainerState::Suspect)
}

/// The capacity of the containers that have a session, and the part of it that is allocated.
fn resources(state: &state::State, scope: &Scope) -> (Resources, Resources) {
    let all = Container::all_in(state, scope, None).map(|one| &**one);
    let containers: Vec<&Container> = all.filter(|one| has_session(one)).collect();
    let allocated = if scope.is_cluster() {
        let placed = containers.iter().filter_map(|one| state.placed(one.id));
        placed.fold(Resources::default(), |sum, placed| sum.plus(placed.used))
    } else {
        allocated_in(state, scope)
    };
    (capacity::total(state, containers.into_iter()), allocated)
}

fn in_progress<T>(mut objects: impl Iterator<Item = T>, name: impl Fn(T) -> String) -> InProgress {
    let mut names: Vec<_> = objects.by_ref().take(NAMED).map(name).collect();
    names.sort();
    InProgress {
        total: names.len() + objects.count(),
        names,
    }
}
