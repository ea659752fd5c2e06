//! `/api/v1/discovery`: scans of networks, and what they met.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    api::{
        App, Routes,
        openapi::parameters::{Fresh, Keyed},
        request::{freshness::READ, names::fresh_id},
    },
    api_types::{Changed, DiscoveryView, FindingView, ScanAsked, ScanRequest, ScanView},
    command::{Command, DiscoveryCommand, Outcome},
    http::{Code, Problem, precondition},
    model::{ScanId, ScanPlan},
    security::Action,
};

pub(in crate::api) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, scan, cancel)
}

/// Shows the scans that wait and run and the latest that are over, how far they are, and what was met.
#[utoipa::path(get, path = "/api/v1/discovery", tag = "discovery",
    operation_id = "discovery.get",
    params(
        Fresh,
    ),
    responses((status = 200, body = DiscoveryView)))]
pub(in crate::api) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let view = app.view(&call.params(READ)?).await?;
    let state = &view.state;
    let mut scans: Vec<_> = state.scans().collect();
    scans.sort_by_key(|scan| std::cmp::Reverse(scan.asked));
    Ok(view.json(&DiscoveryView {
        scans: scans.into_iter().map(|scan| ScanView::from(&**scan)).collect(),
        findings: state
            .findings()
            .map(|finding| FindingView::from(&**finding))
            .collect(),
        candidates: state.candidates(),
        revision: state.revision(),
    }))
}

/// Asks for a scan of some networks; the leader runs one at a time. Runners that prove to hold a join token are
/// told where to join, those without one become candidates. Managers look at no link-local address, and at loopback only as
/// configured (`destinations.loopback`).
#[utoipa::path(post, path = "/api/v1/discovery/scan", tag = "discovery",
    operation_id = "discovery.scan",
    params(Keyed),
    request_body = ScanRequest,
    responses(
        (status = 201, body = ScanAsked),
        (status = 409, description = "`quota_exceeded`: as many scans wait already as may"),
    ))]
pub(super) async fn scan(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let (asked, body) = call.json::<ScanRequest>().await?;
    let origin = call.origin(&body)?;
    let plan = ScanPlan::new(asked.cidrs, asked.ports)
        .map_err(|error| Problem::new(Code::InvalidField, error.to_string()))?;
    for network in plan.cidrs() {
        let may = app.prober().check(*network);
        may.map_err(|why| Problem::new(Code::InvalidField, format!("`cidrs` has {network}: {why}")))?;
    }
    let command = DiscoveryCommand::Scan {
        id: ScanId(fresh_id()),
        plan: plan.clone(),
        scheduled: false,
    };
    let accepted = app.write(origin, Command::Discovery(command), |_| None).await?;
    let Outcome::ScanAsked(id) = accepted.outcome else {
        return Err(accepted.unexpected());
    };
    tracing::info!(token = %call.caller.token, scan = %id, cidrs = plan.cidrs().len(), total = plan.total(), "a scan was asked for");
    let asked = ScanAsked {
        id,
        total: plan.total(),
        version: accepted.revision,
    };
    Ok(accepted.object(StatusCode::CREATED, &asked))
}

/// Ends a scan at once. What it has met stays.
#[utoipa::path(delete, path = "/api/v1/discovery/scans/{id}", tag = "discovery",
    operation_id = "discovery.cancel",
    params(
        ("id" = ScanId, Path),
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such scan"),
        (status = 409, description = "`busy`: it is over"),
    ))]
pub(in crate::api) async fn cancel(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Write).await?;
    let id: ScanId = call.name_in("/api/v1/discovery/scans/")?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let command = Command::Discovery(DiscoveryCommand::Cancel { id });
    let accepted = app.write(origin, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
