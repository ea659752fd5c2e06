//! `/api/v1/cluster/rebalance`: what a rebalance would do, and its beginning.

use std::time::SystemTime;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{LeftReplica, PlannedMove, RebalanceRequest, RebalanceView, StartRebalanceResponse},
    command::{Command, MigrationCommand},
    http::{Code, Problem, params::refused, precondition},
    model::{MAX_REBALANCE_MOVES, MigrationCause},
    openapi::parameters::{Keyed, MaxMoves},
    plan,
    request::quotas,
    security::Action,
    state,
    task::run_blocking,
};

/// The most replicas in the `left` of a plan.
const MAX_LEFT: usize = 100;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: weigh, begin)
}

/// Preview a rebalance
///
/// Reports how evenly the load is spread, which moves a rebalance would make now, and which replicas it would leave, and why.
/// Changes nothing.
#[utoipa::path(get, path = "/api/v1/cluster/rebalance", tag = "cluster",
    operation_id = "cluster.weigh",
    params(MaxMoves),
    responses((status = 200, body = RebalanceView)))]
pub(super) async fn weigh(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(&["max_moves"])?;
    let max_moves = params
        .parse("max_moves", "a number")?
        .unwrap_or(RebalanceRequest::default().max_moves);
    if !(1..=MAX_REBALANCE_MOVES).contains(&max_moves) {
        return Err(refused(format!("`max_moves` must be 1 to {MAX_REBALANCE_MOVES}")));
    }
    let place = quotas::share(&app.quotas().dry_runs, &call.caller, 1, "concurrent dry runs")?;
    let view = app.view(&params).await?;
    let planned = run_blocking(move || {
        let _place = place;
        view.json(&weighed(&view.state.at(SystemTime::now().into()), max_moves))
    });
    planned.await.map_err(|_| planning_failed())
}

fn planning_failed() -> Problem {
    Problem::new(
        Code::Internal,
        "planning the rebalance failed; nothing was changed",
    )
}

fn summary(plan: &plan::RebalancePlan) -> String {
    let moves = match plan.moves.len() {
        0 => "no replica moves".to_owned(),
        1 => "1 replica moves".to_owned(),
        count => format!("{count} replicas move"),
    };
    match plan.left.len() {
        0 if plan.moves.is_empty() => format!("{moves}, because the load is even"),
        0 => moves,
        1 => format!("{moves}; 1 stays in a fuller container"),
        count => format!("{moves}; {count} stay in fuller containers"),
    }
}

fn weighed(state: &state::State, max_moves: u32) -> RebalanceView {
    let plan = plan::rebalance(state, max_moves as usize);
    let moves = plan.moves.iter().filter_map(|one| {
        Some(PlannedMove {
            agent: state.agent(one.replica.agent)?.spec.name.clone(),
            replica: one.replica.ordinal,
            from: state.container_name(one.from),
            to: state.container_name(one.to),
        })
    });
    let left = plan.left.iter().take(MAX_LEFT).filter_map(|one| {
        Some(LeftReplica {
            agent: state.agent(one.replica.agent)?.spec.name.clone(),
            replica: one.replica.ordinal,
            container: state.container_name(one.container),
            reason: one.reason.into(),
        })
    });
    let percent = |millionths: u64| millionths as f64 / 10_000.0;
    RebalanceView {
        score: percent(plan.before),
        score_after: percent(plan.after),
        moves: moves.collect(),
        summary: summary(&plan),
        left: left.collect(),
        under_way: state.rebalance().is_some()
            || state.moving().any(|one| one.cause == MigrationCause::Rebalance),
    }
}

/// Start a rebalance
///
/// The leader moves replicas from heavily loaded containers to lightly loaded ones, within their disruption budgets, until
/// further moves would not improve the balance. That includes exclusive replicas, unless their spec has `rebalance = false`.
/// The response has the planned moves, and says which replicas stay, and why.
#[utoipa::path(post, path = "/api/v1/cluster/rebalance", tag = "cluster",
    operation_id = "cluster.rebalance",
    params(Keyed),
    request_body = Option<RebalanceRequest>,
    responses((status = 202, body = StartRebalanceResponse)))]
pub(super) async fn begin(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    let (RebalanceRequest { max_moves }, body) = call.json_or_default().await?;
    if max_moves > MAX_REBALANCE_MOVES {
        return Err(Problem::new(
            Code::InvalidField,
            format!("`max_moves` must be at most {MAX_REBALANCE_MOVES}"),
        ));
    }
    let origin = call.origin(&body)?;
    let mut plan = None;
    if max_moves > 0 {
        let place = quotas::share(&app.quotas().dry_runs, &call.caller, 1, "concurrent dry runs")?;
        let view = app.view(&params).await?;
        let planned = run_blocking(move || {
            let _place = place;
            weighed(&view.state.at(SystemTime::now().into()), max_moves)
        });
        let mut planned = planned.await.map_err(|_| planning_failed())?;
        planned.under_way = !planned.moves.is_empty();
        plan = Some(planned);
    }
    let rebalance = Command::Migration(MigrationCommand::Rebalance { max_moves });
    let accepted = app.write(origin, rebalance, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::ACCEPTED, &StartRebalanceResponse { revision, plan }))
}
