//! The `/api/v1/emergency-stops` endpoints, which pause many agents at once and later resume exactly those agents.

use std::cmp::Reverse;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{
        EmergencyResumed, EmergencyStopPreview, EmergencyStopRequest, EmergencyStopStatus, EmergencyStopView,
        EmergencyStopped, List, UnreachableReplica,
    },
    command::{AgentCommand, Command, EmergencyCommand, Outcome},
    http::{Code, Problem, params::Paging, precondition},
    model::{
        Constraints, Desired, EmergencyStop, EmergencyStopId, MAX_EMERGENCY_REASON, Revision, text::sanitize,
    },
    openapi::parameters::{Fresh, Keyed, Paged, Tried},
    request::{freshness::READ, names::fresh_id},
    security::Action,
    state,
    task::run_blocking,
};

const AT: &str = "/api/v1/emergency-stops/";

/// The maximum number of agents or replicas that a response names.
const NAMED: usize = 100;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: create, list, get, resume)
}

/// Stop agents in an emergency
///
/// Pauses all agents that match now. Until the stop is resumed, `start` and `restart` are rejected for these agents, and updates
/// start nothing. A request with the selector and the reason of an active stop extends that stop to the agents that match now.
#[utoipa::path(post, path = "/api/v1/emergency-stops", tag = "agents",
    operation_id = "emergency_stops.create",
    params(Tried, Keyed),
    request_body = EmergencyStopRequest,
    responses(
        (status = 200, body = EmergencyStopPreview),
        (status = 201, body = EmergencyStopped),
        (status = 409, description = "`busy`: no agent matches; `quota_exceeded`: there are too many active stops"),
        (status = 422, description = "`invalid_spec`: the request has both a selector and `all`, or neither, or its reason is \
            missing or too long"),
    ))]
pub(super) async fn create(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    let params = call.params(&["dry_run"])?;
    let dry_run = params.flag("dry_run")?;
    precondition::none(call.headers())?;
    let (asked, body) = call.json::<EmergencyStopRequest>().await?;
    let (reason, origin) = (checked_reason(&asked, dry_run)?, call.origin(&body)?);
    let selector = asked.selector;
    if dry_run {
        let view = app.view(&params).await?;
        return blocking(move || view.json(&preview(&view.state, &selector))).await;
    }
    let stop = EmergencyCommand::Stop {
        id: EmergencyStopId(fresh_id()),
        selector,
        reason,
        by: call.caller.name.clone(),
    };
    let command = Command::Agent(AgentCommand::Emergency(stop));
    let accepted = app.write(origin, command, |_| None).await?;
    let Outcome::EmergencyStopped { id, matched, paused } = accepted.outcome else {
        return Err(accepted.unexpected());
    };
    let revision = accepted.revision;
    tracing::warn!(token = %call.caller.token, stop = %id, matched, "an operator requested an emergency stop");
    let stopped = EmergencyStopped {
        id,
        matched,
        paused,
        revision,
    };
    Ok(accepted.json(StatusCode::CREATED, &stopped))
}

/// Validates a request, and returns its reason as one plain line.
fn checked_reason(asked: &EmergencyStopRequest, dry_run: bool) -> Result<String, Problem> {
    let reason = sanitize(&asked.reason, MAX_EMERGENCY_REASON);
    // An empty variable in a script must not stop everything.
    let detail = if asked.selector.is_empty() && !asked.all {
        "no agents were specified: set `selector`, or set `all` to stop all agents".into()
    } else if asked.all && !asked.selector.is_empty() {
        "`selector` and `all` exclude each other: set only one of them".into()
    } else if asked.reason.chars().count() > MAX_EMERGENCY_REASON || reason.is_empty() && !dry_run {
        format!("`reason` must say why the agents are stopped, in 1 to {MAX_EMERGENCY_REASON} characters")
    } else {
        return Ok(reason);
    };
    Err(Problem::new(Code::InvalidSpec, detail))
}

/// Builds a response that visits all agents, without blocking other requests.
async fn blocking(respond: impl FnOnce() -> Response + Send + 'static) -> Result<Response, Problem> {
    let failed = |_| {
        Problem::new(
            Code::Internal,
            "the agents could not be counted; nothing was changed",
        )
    };
    run_blocking(respond).await.map_err(failed)
}

fn preview(state: &state::State, selector: &Constraints) -> EmergencyStopPreview {
    let mut preview = EmergencyStopPreview::default();
    for agent in state.agents(None).filter(|agent| agent.spec.has_labels(selector)) {
        preview.matched += 1;
        preview.running += usize::from(agent.desired == Desired::Running);
        let placements = state.placements_of(agent.id);
        preview.replicas += placements
            .filter(|one| !one.is_terminal() && state.shall_run(one))
            .count();
        if preview.names.len() < NAMED {
            preview.names.push(agent.spec.name.clone());
        }
    }
    preview
}

/// List emergency stops
///
/// Lists the active stops, newest first.
#[utoipa::path(get, path = "/api/v1/emergency-stops", tag = "agents",
    operation_id = "emergency_stops.list",
    params(
        ("resumed" = Option<bool>, Query, description = "also list the last 100 stops that were resumed"),
        Fresh,
        Paged,
    ),
    responses((status = 200, body = List<EmergencyStopView>)))]
pub(super) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(&["consistency", "min_revision", "limit", "continue", "resumed"])?;
    let (paging, resumed) = (Paging::of(&params)?, params.flag("resumed")?);
    let before = paging.after::<Revision>()?.unwrap_or(Revision::MAX);
    let view = app.view(&params).await?;
    let stops = view.state.emergency_stops();
    let mut stops =
        Vec::from_iter(stops.filter(|stop| (resumed || stop.is_active()) && stop.created < before));
    stops.sort_by_key(|stop| Reverse(stop.created));
    Ok(view.list(
        &paging,
        stops.into_iter(),
        |_, _| None,
        |stop| stop.created.to_string(),
        |stop| EmergencyStopView::from(stop),
    ))
}

/// Get an emergency stop and its progress
#[utoipa::path(get, path = "/api/v1/emergency-stops/{id}", tag = "agents",
    operation_id = "emergency_stops.get",
    params(("id" = EmergencyStopId, Path, description = "the stop's id"), Fresh),
    responses(
        (status = 200, body = EmergencyStopStatus),
        (status = 404, description = "`not_found`: there is no such emergency stop"),
    ))]
pub(super) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let id: EmergencyStopId = call.name_in(AT)?;
    let view = app.view(&call.params(READ)?).await?;
    let stop = view.state.emergency_stop(id).cloned();
    let stop = stop.ok_or_else(|| Problem::new(Code::NotFound, missing(id)))?;
    blocking(move || view.json(&status(&view.state, &stop))).await
}

fn missing(id: EmergencyStopId) -> String {
    format!("there is no emergency stop `{id}`")
}

fn status(state: &state::State, stop: &EmergencyStop) -> EmergencyStopStatus {
    let mut status = EmergencyStopStatus {
        stop: stop.into(),
        names: Vec::new(),
        pending: 0,
        stopping: 0,
        unreachable: 0,
        unreachable_replicas: Vec::new(),
    };
    for agent in state.covered_agents(stop.id) {
        let name = &agent.spec.name;
        if status.names.len() < NAMED {
            status.names.push(name.clone());
        }
        status.pending += usize::from(agent.desired == Desired::Running);
        status.stopping += state.placements_of(agent.id).count();
        for (replica, container) in state.unreachable_replicas(agent) {
            status.unreachable += 1;
            if status.unreachable_replicas.len() < NAMED {
                status.unreachable_replicas.push(UnreachableReplica {
                    agent: name.clone(),
                    replica,
                    container: container.name.clone(),
                });
            }
        }
    }
    status
}

/// Resume an emergency stop
///
/// Resumes the agents that the stop paused, except those that another active stop covers and those that an operator has paused,
/// stopped or resumed since. For a stop that was already resumed, nothing changes.
#[utoipa::path(post, path = "/api/v1/emergency-stops/{id}/resume", tag = "agents",
    operation_id = "emergency_stops.resume",
    params(("id" = EmergencyStopId, Path, description = "the stop's id"), Keyed),
    responses(
        (status = 200, body = EmergencyResumed),
        (status = 404, description = "`not_found`: there is no such emergency stop"),
    ))]
pub(super) async fn resume(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    let id: EmergencyStopId = call.name_in(AT)?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let (origin, by) = (call.origin(&body)?, call.caller.name.clone());
    let command = Command::Agent(AgentCommand::Emergency(EmergencyCommand::Resume { id, by }));
    let accepted = match app.write(origin, command, |_| None).await {
        // The rejection cannot name this kind of object.
        Err(problem) if problem.is(Code::NotFound) => return Err(problem.detail(missing(id))),
        written => written?,
    };
    let Outcome::EmergencyResumed {
        resumed,
        still_covered,
    } = accepted.outcome
    else {
        return Err(accepted.unexpected());
    };
    let result = EmergencyResumed {
        resumed,
        still_covered,
        revision: accepted.revision,
    };
    Ok(accepted.json(StatusCode::OK, &result))
}
