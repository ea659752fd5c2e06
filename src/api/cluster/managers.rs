//! The `/api/v1/cluster` endpoints for status, health, managers and leadership.

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode},
    response::Response,
};

use tokio::time::Instant;

use super::{
    gateway::gateway_checks,
    health::{complete, health_of, limits_checks},
    settings::settings_checks,
};
use crate::{
    App, Routes,
    api_types::{
        BackupStatus, BlobUsage, CacheView, Changed, CheckSet, ClusterStatus, Finalized, Health, List,
        ManagerView, MassSilenceView, TransferRequest,
    },
    blobs::RemovalCheck,
    cache::Reader,
    consensus::{DEADLINE, MembershipError, ReadError},
    http::{Code, Problem, precondition},
    model::{ManagerId, Scope},
    openapi::parameters::Local,
    request::{cached, context, freshness::only_local, headers::QUORATE_SOURCE},
    security::Action,
    state,
    task::run_blocking,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: status, health, managers, remove_manager, transfer, finalize)
}

/// Says that an answer is what this manager sees.
pub(crate) fn local(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(QUORATE_SOURCE, HeaderValue::from_static("local"));
    response
}

/// Get the cluster status
///
/// Shows the cluster as the responding manager sees it. That manager polls the others for their status and waits up to 250
/// ms. Needs no quorum, so the remaining data may be stale.
#[utoipa::path(get, path = "/api/v1/cluster/status", tag = "cluster",
    operation_id = "cluster.status",
    params(Local),
    responses((status = 200, body = ClusterStatus)))]
pub(crate) async fn status(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    only_local(&call.params(&["consistency"])?)?;
    let (status, managers) = app.roll_call().take().await;
    let state = app.consensus().state();
    let scope = &call.caller.scope;
    let mut answer = ClusterStatus {
        cluster_id: state.cluster_id().map(str::to_owned),
        answered_by: status.id,
        leader: status.leader,
        term: status.term,
        revision: state.revision(),
        version: state.cluster_version(),
        managers,
        blobs: BlobUsage {
            bytes: state.blob_bytes(),
            quota: app.blobs().quota(),
        },
        breaker: state.breaker().open.as_ref().map(MassSilenceView::from),
        ca: Some(app.ca_view_in(scope)),
        cache: app.cache().map(cache_view),
        backups: super::backup::status_of(&state),
    };
    if !scope.is_cluster() {
        reduce(&mut answer, &state, scope);
    }
    Ok(local(context::json(StatusCode::OK, state.revision(), &answer)))
}

/// Keeps what a client needs to find the managers, and replaces the cluster's storage with that of the scope.
fn reduce(status: &mut ClusterStatus, state: &state::State, scope: &Scope) {
    let names = scope.namespaces().iter();
    status.blobs.bytes = names
        .map(|name| state.namespace_usage(name.as_str()).blob_bytes)
        .sum();
    (status.backups, status.cache) = (BackupStatus::default(), None);
    for manager in &mut status.managers {
        (manager.blobs, manager.adoption_problem) = (None, None);
        manager.export_problems.clear();
    }
}

fn cache_view(reader: &Reader) -> CacheView {
    let progress = reader.progress();
    CacheView {
        connected: reader.connected(),
        projection: progress.phase.as_str().to_owned(),
        revision: progress.revision,
        detail: progress.detail,
    }
}

/// Run the cluster health checks
///
/// Always returns 200; `healthy` holds the overall result. One service without its replicas makes it false, so a load balancer
/// should use `/readyz`.
#[utoipa::path(get, path = "/api/v1/cluster/health", tag = "cluster",
    operation_id = "cluster.health",
    params(
        ("checks" = Option<String>, Query, pattern = "^(all|basic|managers)$",
            description = "`all` (the default); `basic`, without services, schedules, pools and the disks of containers; or \
                `managers`, which no agent or worker can fail"),
        Local,
    ),
    responses((status = 200, body = Health)))]
pub(crate) async fn health(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(&["consistency", "checks"])?;
    only_local(&params)?;
    let set = params
        .parse("checks", "`all`, `basic` or `managers`")?
        .unwrap_or(CheckSet::All);
    let miss = match cached::health(&app, &params, set).await? {
        Ok(answer) => return Ok(answer),
        Err(miss) => miss,
    };
    let quorum = app
        .probe()
        .lately(app.consensus(), Instant::now() + DEADLINE)
        .await;
    let quorum = quorum.map_err(|error| match error {
        // Its own words end with advice for a read.
        ReadError::NoQuorum(why) => format!("no quorum confirms a leader ({why})"),
        other => other.to_string(),
    });
    let ((status, managers), settings) =
        tokio::join!(app.roll_call().take(), app.peer_queries().settings_reports());
    let state = app.consensus().state();
    let (revision, ca_ends_at) = (state.revision(), app.ca_view().ends_at);
    let quota = app.blobs().quota();
    let answered = managers.iter().filter(|one| one.answered).map(|one| one.id);
    let gateway = gateway_checks(&app, &state, answered.collect()).await;
    let monitor = app.monitor().clone();
    let report = match set {
        CheckSet::All => app.scanner().run(move || monitor.refresh()).await?,
        CheckSet::Basic | CheckSet::Managers => monitor.latest(),
    };
    // While a blob is lost, this scans all messages.
    let health = run_blocking(move || {
        let mut health = health_of(&state, &status, &managers, quorum, Some(ca_ends_at));
        health.checks.extend(gateway);
        health.checks.extend(limits_checks(&state, quota));
        health.checks.extend(settings_checks(&state, &settings));
        debug_assert!(
            health
                .checks
                .iter()
                .all(|check| CheckSet::of(&check.name).is_some()),
            "a check is not listed in `CheckSet::CHECKS`: {health:?}"
        );
        complete(health, &report, set)
    })
    .await;
    let health = health.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let answer = context::json(StatusCode::OK, revision, &health);
    Ok(cached::explained(answer, miss))
}

/// List managers
///
/// Shows the managers as the cluster status does. Needs no quorum.
#[utoipa::path(get, path = "/api/v1/cluster/managers", tag = "cluster",
    operation_id = "cluster.managers",
    params(Local),
    responses((status = 200, body = List<ManagerView>)))]
pub(crate) async fn managers(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    only_local(&call.params(&["consistency"])?)?;
    let (_, items) = app.roll_call().take().await;
    let revision = app.consensus().state().revision();
    let list = List {
        items,
        next: None,
        revision,
    };
    Ok(local(context::json(StatusCode::OK, revision, &list)))
}

/// Remove a manager
///
/// Removal is permanent, and the id is never reused. The request is rejected if the cluster would lose its quorum or the only
/// copy of a checkpoint or message.
#[utoipa::path(delete, path = "/api/v1/cluster/managers/{id}", tag = "cluster",
    operation_id = "cluster.remove_manager", security(("token" = ["admin"])),
    params(
        ("id" = u64, Path),
        ("force" = Option<bool>, Query, description = "Do not verify that the remaining managers have every checkpoint and message"),
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such manager"),
        (status = 409, description = "`quorum_at_risk`: the cluster would lose its quorum; `only_copy`: the manager may have \
            the only copy of a blob; `busy`: blobs are being verified or fetched, so repeat the request; \
            `change_in_progress`: another change is in progress"),
        (status = 503, description = "`no_quorum`: no leader accepted the request; nothing was changed"),
        (status = 504, description = "`outcome_unknown`: check whether the change took effect before you retry"),
    ))]
pub(super) async fn remove_manager(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let id: ManagerId = call.name_in("/api/v1/cluster/managers/")?;
    let force = call.params(&["force"])?.flag("force")?;
    precondition::none(call.headers())?;
    call.no_key()?;
    call.bytes(0).await?;
    if !force {
        check_blobs(&app, id).await?;
    }
    app.note_request(&call, "cluster.remove_manager", Some(&id.to_string()))
        .await?;
    app.consensus().remove_manager(id).await?;
    Ok(changed(&app))
}

async fn check_blobs(app: &App, leaving: ManagerId) -> Result<(), Problem> {
    let (code, detail) = match app.blobs().check_removal(leaving).await {
        RemovalCheck::Safe => return Ok(()),
        RemovalCheck::Running { verified, total } => (
            Code::Busy,
            format!("verifying blobs before the removal: {verified} of {total}"),
        ),
        RemovalCheck::AtRisk { owner, cause } => (
            Code::OnlyCopy,
            format!("manager {leaving} may have the only copy of {owner} ({cause})"),
        ),
    };
    Err(Problem::new(code, detail))
}

/// Transfer leadership to another manager
#[utoipa::path(post, path = "/api/v1/cluster/transfer", tag = "cluster",
    operation_id = "cluster.transfer", security(("token" = ["admin"])),
    request_body = TransferRequest,
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such manager"),
        (status = 409, description = "`busy`: the target manager has not responded recently, or no other voter has; \
            `change_in_progress`: another change is in progress"),
        (status = 503, description = "`no_quorum`: no leader accepted the request; nothing was changed"),
        (status = 504, description = "`outcome_unknown`: check whether the change took effect before you retry"),
    ))]
pub(super) async fn transfer(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    call.no_key()?;
    let (wanted, _) = call.json::<TransferRequest>().await?;
    let to = wanted.to.map(|id| id.to_string());
    app.note_request(&call, "cluster.transfer", to.as_deref()).await?;
    app.consensus().transfer_leadership(wanted.to).await?;
    Ok(changed(&app))
}

/// Finalize an upgrade
///
/// Raises the cluster version to the highest one that all managers support. Managers that run an older binary can no longer
/// participate. Does nothing if the cluster is already at that version.
#[utoipa::path(post, path = "/api/v1/cluster/finalize", tag = "cluster",
    operation_id = "cluster.finalize", security(("token" = ["admin"])),
    responses(
        (status = 200, body = Finalized),
        (status = 409, description = "`busy`: a manager runs an older version than others, or does not respond; \
            `change_in_progress`: another change is in progress"),
        (status = 503, description = "`no_quorum`: no leader accepted the request; nothing was changed"),
        (status = 504, description = "`outcome_unknown`: check whether the change took effect before you retry"),
    ))]
pub(crate) async fn finalize(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    call.no_key()?;
    call.bytes(0).await?;
    let before = app.consensus().read().await?.cluster_version();
    app.note_request(&call, "cluster.finalize", None).await?;
    app.consensus().finalize().await?;
    // It is done by now: nobody may take an error for a word that nothing was changed.
    let unconfirmed = |error: ReadError| MembershipError::Unconfirmed(error.to_string());
    let state = app.consensus().read().await.map_err(unconfirmed)?;
    let finalized = Finalized {
        revision: state.revision(),
        version: state.cluster_version(),
        before,
    };
    Ok(context::json(StatusCode::OK, state.revision(), &finalized))
}

/// Changes of the managers are not commands, so the local revision is all there is to tell.
fn changed(app: &App) -> Response {
    let revision = app.consensus().state().revision();
    context::json(StatusCode::OK, revision, &Changed { revision })
}
