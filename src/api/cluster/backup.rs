//! `/api/v1/cluster/snapshot` streams a whole cluster, including its keys. `/api/v1/cluster/backups` shows and starts scheduled backups.

use std::{io, time::SystemTime};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};

use crate::{
    App, Routes,
    api_types::{
        BackupDestinationView, BackupFailureView, BackupFileView, BackupStatus, Changed, Check, ConfigBytes,
    },
    backup_store::Content as _,
    backups::{Caller, Snapshots},
    command::{BackupCommand, ClusterCommand, Command},
    http::{Code, Problem, precondition},
    model::{BackupDestination, BackupRecords, TO_RESUME, Timestamp},
    openapi::parameters::{Fresh, Keyed},
    request::freshness::READ,
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: save, status, start)
}

/// Download a cluster snapshot
///
/// Streams the cluster's current keys, state and checkpoints. The stream is not encrypted; `quorate cluster snapshot save`
/// encrypts it. A checkpoint or message payload that the managers have lost is omitted and listed at the end.
#[utoipa::path(post, path = "/api/v1/cluster/snapshot", tag = "cluster",
    operation_id = "cluster.snapshot",
    security(("token" = ["admin"])),
    responses(
        (status = 200, body = ConfigBytes, content_type = "application/octet-stream"),
        (status = 409, description = "`busy`: this manager is sending another snapshot, or has not received the keys of a \
            new CA yet"),
    ))]
pub(super) async fn save(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let params = call.params(&[])?;
    call.no_key_for("a snapshot changes nothing: omit `Idempotency-Key`")?;
    precondition::none(call.headers())?;
    call.bytes(0).await?;
    app.note_request(&call, "cluster.snapshot", None).await?;
    let snapshots = Snapshots {
        consensus: app.consensus(),
        keyring: app.keyring(),
        blobs: app.blobs(),
    };
    let view = app.view(&params).await?;
    let snapshot = snapshots.take(&view.state, Caller::Client);
    let snapshot = snapshot.map_err(|busy| Problem::new(Code::Busy, format!("{busy}: try again soon")))?;
    let mut pieces = snapshot.stream();
    let body = Body::from_stream(stream::poll_fn(move |cx| pieces.poll_recv(cx)).map(Ok::<_, io::Error>));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// Get the status of scheduled backups
///
/// Shows the last success and the last failure of each destination. The `backups` settings configure them.
#[utoipa::path(get, path = "/api/v1/cluster/backups", tag = "cluster",
    operation_id = "backups.status",
    params(Fresh),
    responses((status = 200, body = BackupStatus)))]
pub(super) async fn status(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let view = app.view(&call.params(READ)?).await?;
    Ok(view.json(&status_of(&view.state)))
}

/// Request a backup
///
/// Asks the leader for a backup to every destination, and returns at once. The request is finished when the status has at least
/// the returned revision in `request`, and in the last success or failure of every destination. It does nothing if backups are off.
#[utoipa::path(post, path = "/api/v1/cluster/backups", tag = "cluster",
    operation_id = "backups.request",
    security(("token" = ["admin"])),
    params(Keyed),
    responses((status = 202, body = Changed)))]
pub(super) async fn start(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let command = Command::Cluster(ClusterCommand::Backup(BackupCommand::Request));
    let accepted = app.write(call.origin(&body)?, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::ACCEPTED, &Changed { revision }))
}

pub(super) fn status_of(state: &state::State) -> BackupStatus {
    let records = state.backups();
    let destinations = records.destinations.iter().map(|one| BackupDestinationView {
        kind: one.kind,
        location: one.location.clone(),
        problem: problem_of(records, one),
        failures: one.failures,
        last_success: one.success.as_ref().map(|file| BackupFileView {
            at: file.at,
            revision: file.revision,
            manager: file.manager,
            file: file.path.clone(),
            bytes: file.bytes,
        }),
        last_failure: one.failure.as_ref().map(|failure| BackupFailureView {
            at: failure.at,
            revision: failure.revision,
            manager: failure.manager,
            reason: failure.reason.clone(),
        }),
    });
    BackupStatus {
        every_seconds: records.plan.every.as_secs(),
        request: records.plan.request,
        destinations: destinations.collect(),
    }
}

fn problem_of(records: &BackupRecords, destination: &BackupDestination) -> Option<String> {
    let place = &destination.location;
    if let Some(failure) = destination.current_failure() {
        let (manager, reason) = (failure.manager, &failure.reason);
        // The cause comes first, because the dashboard cuts long lines.
        return Some(format!(
            "{reason} (the backup to {place} failed on manager {manager}, and will be retried)"
        ));
    }
    if records.is_overdue(destination, SystemTime::now().into()) {
        return Some(format!(
            "the backup to {place} is overdue: run `quorate backup now`, and check the leader's log"
        ));
    }
    let file = destination.success.as_ref()?;
    if file.missing > 0 {
        return Some(format!(
            "the last backup in {place} lacks data that all managers have lost, so earlier backups are kept: see `quorate cluster health`"
        ));
    }
    let error = file.prune_error.as_ref()?;
    Some(format!(
        "old backups in {place} cannot be deleted (set `backups.keep` to 0 if that is intended): {error}"
    ))
}

/// A warning while a restored cluster leaves the original's destinations alone. A suspended backup also fails its own check.
pub(super) fn restore_check(state: &state::State) -> Option<Check> {
    let suspended = state.settings().suspended()?;
    Some(Check {
        name: "settings".into(),
        healthy: true,
        warning: true,
        detail: format!("this cluster was restored, so these are suspended: {suspended}; {TO_RESUME}"),
    })
}

/// One health check for each destination.
pub(super) fn checks(state: &state::State) -> impl Iterator<Item = Check> {
    let (records, now) = (state.backups(), Timestamp::from(SystemTime::now()));
    records.destinations.iter().map(move |one| {
        let last = match &one.success {
            Some(file) => format!(
                "the last backup is {} min old: {}",
                one.age(now).as_secs() / 60,
                file.path
            ),
            None => format!("there is no backup in {} yet", one.location),
        };
        let problem = problem_of(records, one);
        let healthy = one.failures == 0 && !records.is_overdue(one, now);
        Check {
            name: "backups".into(),
            healthy,
            warning: healthy && problem.is_some(),
            detail: problem.map_or_else(|| last.clone(), |problem| format!("{problem}; {last}")),
        }
    })
}
