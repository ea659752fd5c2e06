//! The `/api/v1/agents` endpoints that read agents. Those that change agents are in [`write`](mod@super::write).

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};

use super::reasons::Reasons;
use crate::{
    App, Routes,
    api_types::{AgentView, GenerationView, List, PlacementExplanation, hide_environment},
    command::Outcome,
    http::{
        Code, Problem,
        params::{Paging, Params},
    },
    model::{Agent, AgentId, Name, ObjectKind, Revision, Scope},
    openapi::parameters::{Fresh, InNamespace, Limited, Paged, Selected, UnlessKnown},
    plan,
    request::{
        cached,
        read::View,
        resource::{self, Named, Resource},
    },
    security::Action,
    state::{self, ReplicaStatus},
    views,
};

/// The parameters of an explanation.
const EXPLAIN: &[&str] = &["consistency", "min_revision", "limit"];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, explain, history)
}

impl Resource for Agent {
    type Id = AgentId;
    type Key = Name;
    type View = AgentView;

    const LIST: &'static [&'static str] = &[
        "consistency",
        "min_revision",
        "limit",
        "continue",
        "selector",
        "namespace",
    ];
    const SCOPED_READS: bool = true;
    const SCOPED_WRITES: bool = true;

    fn id(number: u64) -> AgentId {
        AgentId(number)
    }

    fn made(outcome: &Outcome) -> Option<AgentId> {
        match outcome {
            Outcome::AgentDeployed(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<Name>) -> impl Iterator<Item = &Arc<Self>> {
        state.agents(after.as_ref())
    }

    fn all_in<'a>(
        state: &'a state::State,
        scope: &'a Scope,
        after: Option<Name>,
    ) -> impl Iterator<Item = &'a Arc<Self>> {
        state.agents_in(scope, after.as_ref())
    }

    fn is_in(&self, _: &state::State, scope: &Scope) -> bool {
        scope.covers(&self.spec.name)
    }

    fn key(&self) -> Name {
        self.spec.name.clone()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.spec.labels.get(key)
    }

    fn view(&self, state: &state::State) -> AgentView {
        views::agent(self, state)
    }

    fn completer(state: &state::State) -> impl FnMut(&mut AgentView) {
        let mut reasons = Reasons::new(state);
        move |view| reasons.complete(view)
    }

    fn veil(view: &mut AgentView) {
        view.hide_environment();
        view.hide_output();
    }
}

impl Named for Agent {
    const KIND: ObjectKind = ObjectKind::Agent;
    const AT: &'static str = "/api/v1/agents/";

    fn find(state: &state::State, name: &Name) -> Option<AgentId> {
        state.find_agent(name).map(|agent| agent.id)
    }

    fn of(state: &state::State, id: AgentId) -> Option<&Arc<Self>> {
        state.agent(id)
    }

    fn version(&self) -> Revision {
        self.version
    }
}

/// List agents
///
/// Sorted by name. Viewers see the names of environment variables, but `(hidden)` in place of their values, of the arguments,
/// of a health command and of any process output quoted in reasons.
#[utoipa::path(get, path = "/api/v1/agents", tag = "agents",
    operation_id = "agents.list",
    params(
        InNamespace, Fresh,
        Paged,
        Selected,
    ),
    responses((status = 200, body = List<AgentView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::list::<Agent>(&app, request).await
}

/// Get an agent
///
/// Viewers see the names of environment variables, but `(hidden)` in place of their values, of the arguments, of a health
/// command and of any process output quoted in reasons.
#[utoipa::path(get, path = "/api/v1/agents/{name}", tag = "agents",
    operation_id = "agents.get",
    params(
        ("name" = Name, Path, description = "name or id"),
        Fresh,
        UnlessKnown,
    ),
    responses((status = 200, body = AgentView), (status = 304, description = "The version matches \
        `If-None-Match`"), (status = 404, description = "`not_found`: there is no such agent")))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    cached::get::<Agent>(&app, request).await
}

/// Explain an agent's placement
///
/// Reports why each container could or could not take the agent now. The container that hosts the agent comes first, then the
/// eligible containers, best first, then the rest.
#[utoipa::path(get, path = "/api/v1/agents/{name}/explain", tag = "agents",
    operation_id = "agents.explain",
    params(
        ("name" = Name, Path, description = "name or id"),
        Fresh,
        Limited,
    ),
    responses((status = 200, body = List<PlacementExplanation>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(super) async fn explain(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(EXPLAIN)?;
    let limit = Paging::of(&params)?.limit;
    let view = app.view(&params).await?;
    let agent = resource::named::<Agent>(&view, &name)?;
    Ok(view.json(&List {
        items: explanation(&view.state, &view.scope, agent, limit),
        next: None,
        revision: view.state.revision(),
    }))
}

pub(super) fn explanation(
    state: &state::State,
    scope: &Scope,
    agent: &Agent,
    limit: usize,
) -> Vec<PlacementExplanation> {
    let verdicts = plan::explain(state, agent).into_iter();
    let verdicts = verdicts
        .filter(|(id, _)| {
            state
                .container(*id)
                .is_none_or(|one| state.shows_container(scope, one))
        })
        .take(limit);
    let explained = verdicts.map(|(id, verdict)| PlacementExplanation {
        container: id,
        container_name: state.container(id).map(|container| container.name.clone()),
        fits: verdict.fits(),
        verdict: verdict.to_string(),
        why: serde_json::json!(verdict),
    });
    explained.collect()
}

/// List an agent's spec history
///
/// Returns the current spec and the ten before it, oldest first.
#[utoipa::path(get, path = "/api/v1/agents/{name}/history", tag = "agents",
    operation_id = "agents.history",
    params(("name" = Name, Path, description = "name or id"), Fresh),
    responses((status = 200, body = List<GenerationView>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(crate) async fn history(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["consistency", "min_revision"])?;
    let view = app.view(&params).await?;
    let agent = resource::named::<Agent>(&view, &name)?;
    let past = agent
        .history
        .iter()
        .map(|past| (past.generation, Some(past.until), past.spec.clone()));
    let items =
        past.chain([(agent.generation, None, agent.spec.clone())])
            .map(|(generation, until, mut spec)| {
                if !call.caller.role.allows(Agent::WRITE) {
                    hide_environment(&mut spec);
                }
                let placed = view
                    .state
                    .placements_of(agent.id)
                    .filter(|one| one.generation == generation)
                    .count();
                GenerationView {
                    generation,
                    until,
                    placed,
                    spec,
                }
            });
    Ok(view.json(&List {
        items: items.collect(),
        next: None,
        revision: view.state.revision(),
    }))
}

/// The replica of an agent that the parameter `replica` names.
///
/// # Errors
/// `not_found`, `invalid_parameter`.
pub(crate) fn replica_named(view: &View, name: &Name, params: &Params) -> Result<ReplicaStatus, Problem> {
    let asked: u64 = params.parse("replica", "a number")?.unwrap_or(1);
    let agent = resource::named::<Agent>(view, name)?;
    let id = agent.replica_ids().find(|id| u64::from(id.ordinal) == asked);
    id.and_then(|id| view.state.replica(id)).ok_or_else(|| {
        let count = agent.replicas.len();
        Problem::new(
            Code::NotFound,
            format!("agent `{name}` has no replica {asked}: its replicas are numbered 1 to {count}"),
        )
    })
}
