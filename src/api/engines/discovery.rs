//! `/api/v1/discovery`: scans of networks, and what they met.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, DiscoveryView, FindingView, ScanRequest, ScanView, StartScanResponse},
    command::{Command, DiscoveryCommand, Outcome},
    http::{Code, Problem, precondition},
    model::{ScanId, ScanPlan},
    openapi::parameters::{Fresh, Keyed},
    request::{freshness::READ, names::fresh_id},
    security::Action,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, scan, cancel)
}

/// List scans and their findings
///
/// Shows queued, running and recently finished scans, their progress, and what they discovered.
#[utoipa::path(get, path = "/api/v1/discovery", tag = "discovery",
    operation_id = "discovery.get",
    params(
        Fresh,
    ),
    responses((status = 200, body = DiscoveryView)))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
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

/// Start a network scan
///
/// The leader runs one scan at a time. Runners that prove they hold a join token receive the addresses to join; runners
/// without one become candidates. Managers never scan link-local addresses, and scan loopback only as `destinations.loopback`
/// allows.
#[utoipa::path(post, path = "/api/v1/discovery/scan", tag = "discovery",
    operation_id = "discovery.scan",
    params(Keyed),
    request_body = ScanRequest,
    responses(
        (status = 201, body = StartScanResponse),
        (status = 409, description = "`quota_exceeded`: the scan queue is full"),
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
        may.map_err(|why| Problem::new(Code::InvalidField, format!("`cidrs` contains {network}: {why}")))?;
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
    tracing::info!(token = %call.caller.token, scan = %id, cidrs = plan.cidrs().len(), total = plan.total(), "a scan was \
        requested");
    let asked = StartScanResponse {
        id,
        total: plan.total(),
        version: accepted.revision,
    };
    Ok(accepted.object(StatusCode::CREATED, &asked))
}

/// Cancel a scan
///
/// The scan stops immediately. Its findings are retained.
#[utoipa::path(delete, path = "/api/v1/discovery/scans/{id}", tag = "discovery",
    operation_id = "discovery.cancel",
    params(
        ("id" = ScanId, Path),
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such scan"),
        (status = 409, description = "`busy`: the scan has already finished"),
    ))]
pub(crate) async fn cancel(State(app): State<App>, request: Request) -> Result<Response, Problem> {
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
