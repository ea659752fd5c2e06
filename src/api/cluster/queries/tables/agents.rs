//! The table of agents.

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::{Entry, TableQuery, namespaced_parameters};
use crate::{
    App, Routes,
    api_types::{AgentRow, TablePage},
    cluster::queries::{
        digests::AgentDigest,
        filters::TextFilter,
        reasons::{Explainer, Output},
    },
    http::Problem,
    model::{AgentState, Rollout},
    openapi::parameters::{AgentColumns, Fresh, InNamespace, Limited, NameSearch, Offset, Selected},
    security::Action,
};

/// The sortable columns.
pub(crate) const COLUMNS: &[&str] = &[
    "name",
    "state",
    "ready",
    "replicas",
    "restarts",
    "generation",
    "deployed_at",
];

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: agents)
}

/// Get a table of agents
///
/// Returns one page of agents without their specs and replicas, and counts by state. Viewers see `(hidden)` in place of any
/// process output quoted in reasons.
#[utoipa::path(get, path = "/api/v1/tables/agents", tag = "agents",
    operation_id = "tables.agents",
    params(NameSearch, AgentColumns, Selected, Offset, Limited, InNamespace, Fresh),
    responses((status = 200, body = TablePage<AgentRow>)))]
pub(super) async fn agents(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(&namespaced_parameters())?;
    let query = TableQuery::<AgentState>::of(&params, COLUMNS)?;
    let output = Output::for_caller(&call);
    let view = app.view(&params).await?;
    let scope = view.scope.clone();
    let response = app.scanner().respond(view, move |state, digests| {
        let mut explainer = Explainer::new(state, output);
        query.page(state.revision(), digests.agents_in(state, &scope), |digest| {
            Some(row(
                digest,
                explainer.agent(digest),
                state.is_agent_sleeping(&digest.agent),
                output,
            ))
        })
    });
    response.await
}

impl Entry for &AgentDigest {
    type State = AgentState;

    fn name(&self) -> (&str, u32) {
        (self.name.as_str(), 0)
    }

    fn state(&self) -> AgentState {
        self.state
    }

    fn value(&self, column: &str) -> Option<u64> {
        match column {
            "ready" => Some(self.ready as u64),
            "replicas" => Some(self.agent.spec.replicas.into()),
            "restarts" => Some(self.restarts.into()),
            "generation" => Some(self.agent.generation),
            "deployed_at" => Some(self.agent.deployed_at.0),
            _ => None,
        }
    }

    fn matches(&self, text: &TextFilter) -> bool {
        text.is_in(&self.name) || text.starts_id(self.worst.agent)
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.agent.spec.labels.get(key)
    }
}

fn row(digest: &AgentDigest, reason: String, sleeping: bool, output: Output) -> AgentRow {
    let agent = &digest.agent;
    AgentRow {
        id: agent.id,
        name: digest.name.clone(),
        version: agent.version,
        kind: agent.spec.kind,
        state: digest.state,
        sleeping,
        reason,
        desired: agent.desired,
        replicas: agent.spec.replicas,
        ready: digest.ready,
        updated: digest.updated,
        generation: agent.generation,
        restarts: digest.restarts,
        rollout: agent.rollout.as_deref().map(|rollout| Rollout {
            reason: output.filter(&rollout.reason),
            ..rollout.clone()
        }),
        labels: agent.spec.labels.clone(),
        deployed_at: agent.deployed_at,
    }
}
