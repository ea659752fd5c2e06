//! `/api/v1/agents/{name}/usage`: the CPU time and memory of an agent's replicas, measured by their runners on request.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    response::Response,
};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    App, Routes,
    access::auth::clock,
    api_types::{AgentUsage, ReplicaUsage},
    http::Problem,
    model::{Agent, ContainerState, Name, Placement, ProcessUsage, StreamService},
    openapi::parameters::Fresh,
    request::{
        quotas,
        resource::{self, Named},
    },
    security::Action,
    wire::read_frame,
};

/// The most replicas that one request measures.
const MAX_REPLICAS: usize = 16;

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_FRAME_BYTES: usize = 256;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: usage)
}

/// Get an agent's CPU time and memory
///
/// Measures the first 16 replicas that are placed in ready containers. A replica is omitted if it has no process, or if its runner
/// does not respond within 3 seconds.
#[utoipa::path(get, path = "/api/v1/agents/{name}/usage", tag = "agents",
    operation_id = "agents.usage",
    params(("name" = Name, Path, description = "name or id"), Fresh),
    responses((status = 200, body = AgentUsage), (status = 404, description = "`not_found`: there is no such agent")))]
pub(crate) async fn usage(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["consistency", "min_revision"])?;
    let _permit = quotas::share(&app.quotas().streams, &call.caller, 1, "streams")?;
    let view = app.view(&params).await?;
    let (agent, state) = (resource::named::<Agent>(&view, &name)?, &view.state);
    let placements = agent
        .replica_ids()
        .filter_map(|id| state.active(id))
        .filter(|placement| {
            let container = state.container(placement.container);
            container.is_some_and(|one| one.state == ContainerState::Ready)
        });
    let measurements: Vec<_> = placements
        .take(MAX_REPLICAS)
        .map(|one| timeout(TIMEOUT, measure(&app, one)))
        .collect();
    let replicas = join_all(measurements)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    Ok(view.json(&AgentUsage { replicas }))
}

async fn measure(app: &App, placement: &Placement) -> Option<ReplicaUsage> {
    let service = StreamService::Usage(placement.id);
    let mut stream = app.streams().open(placement.container, service).await.ok()?;
    let usage: Option<ProcessUsage> = read_frame(&mut stream, MAX_FRAME_BYTES).await.ok()??;
    usage.map(|usage| ReplicaUsage {
        ordinal: placement.replica.ordinal,
        at: clock(),
        cpu_time_millis: usage.cpu_time_millis,
        memory_bytes: usage.memory_bytes,
    })
}
