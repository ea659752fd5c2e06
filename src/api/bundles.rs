//! `/api/v1/bundles/{sha256}`: upload, inspect and download bundles. Like an agent's logs, its code is hidden from viewers.
//!
//! For a token that is limited to namespaces, a bundle exists only as far as its scope has sent the bytes. Its parts are staged
//! under a private id until the digest is verified, so the responses do not depend on the bundles of other namespaces.

use std::time::{Duration, SystemTime};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use bytes::Bytes;
use futures::future::join;
use tokio::time::timeout;

use super::{
    App, Routes,
    openapi::parameters::{BundlePart, Fresh, FromOffset},
    request::context,
};
use crate::{
    api_types::{BundleView, ConfigBytes},
    blobs::{BlobError, Uploader},
    command::{BundleCommand, Command, Principal, Rejection, Stored},
    http::{Code, Problem, body, params::refused, precondition},
    model::{Agent, Blob, BlobId, BundleId, MAX_BUNDLE_BYTES, Scope, digest::Digest},
    security::Action,
    state,
};

const AT: &str = "/api/v1/bundles/";

/// A part that starts at most this many parts after the next one is stored at once, and waits for the ones before it.
const PIPELINED_PARTS: u64 = 3;

/// How long such a part waits before it is ignored.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, upload, download)
}

fn absent(id: BundleId) -> Problem {
    Problem::new(Code::NotFound, format!("the cluster does not have bundle {id}"))
}

fn is_used_in(state: &state::State, scope: &Scope, id: BundleId) -> bool {
    let uses = |agent: &Agent| {
        let specs = agent.history.iter().map(|past| &past.spec).chain([&agent.spec]);
        specs
            .flat_map(|spec| spec.stored_bundle_ids())
            .any(|one| one == id)
    };
    state.bundle_user(id).is_some()
        && (scope.is_cluster() || state.agents_in(scope, None).any(|agent| uses(agent)))
}

/// The id under which a scope's incomplete upload is stored. It is the bundle's own id if the scope has access to it anyway.
fn staging_id(state: &state::State, scope: &Scope, id: BundleId) -> BundleId {
    if scope.is_cluster() || is_used_in(state, scope, id) {
        return id;
    }
    private_id(scope, id)
}

fn private_id(scope: &Scope, id: BundleId) -> BundleId {
    let mut digest = Digest::default();
    digest.update(format!("{id} {scope}").as_bytes());
    // The bits are inverted so that no known content has this digest. Otherwise another scope could occupy the id by uploading the text.
    BundleId(BlobId(digest.finish().id.0.map(|byte| !byte)))
}

fn is_complete(state: &state::State, scope: &Scope, id: BundleId) -> bool {
    state.usable_bundle(id).is_some() && state.shows_bundle(scope, id)
}

/// The offset at which a scope's incomplete upload continues.
fn next_offset(state: &state::State, scope: &Scope, whole: Blob) -> u64 {
    state.upload_offset_in(scope, staging_id(state, scope, BundleId(whole.id)), whole.bytes)
}

fn view_of(app: &App, state: &state::State, scope: &Scope, id: BundleId, bytes: u64) -> BundleView {
    let complete = is_complete(state, scope, id);
    let stored_as = if complete {
        id
    } else {
        staging_id(state, scope, id)
    };
    BundleView {
        sha256: id,
        bytes,
        received: state.upload_offset_in(scope, stored_as, bytes),
        complete,
        in_use: is_used_in(state, scope, id),
        max_part: app.limits().body,
    }
}

/// Get a bundle
#[utoipa::path(get, path = "/api/v1/bundles/{sha256}", tag = "bundles",
    operation_id = "bundles.get",
    params(("sha256" = BundleId, Path), Fresh),
    responses((status = 200, body = BundleView), (status = 404, description = "`not_found`: there is no such bundle")))]
pub(super) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let (id, params) = (call.name_in(AT)?, call.params(&["consistency", "min_revision"])?);
    let view = app.view(&params).await?;
    let (state, scope) = (&view.state, &view.scope);
    let staging = staging_id(state, scope, id);
    let staged = state
        .bundle(staging)
        .filter(|bundle| state.upload_offset_in(scope, staging, bundle.bytes) > 0);
    let shown = state.bundle(id).filter(|_| state.shows_bundle(scope, id));
    let bytes = shown.or(staged).ok_or_else(|| absent(id))?.bytes;
    Ok(view.json(&view_of(&app, state, scope, id, bytes)))
}

/// Download a bundle
#[utoipa::path(get, path = "/api/v1/bundles/{sha256}/content", tag = "bundles",
    operation_id = "bundles.download",
    security(("token" = ["operator"])),
    params(("sha256" = BundleId, Path), FromOffset),
    responses(
        (status = 200, body = ConfigBytes, content_type = "application/octet-stream"),
        (status = 404, description = "`not_found`: there is no such bundle, or its upload is incomplete"),
        (status = 503, description = "`blob_missing`: no reachable manager has the data; `no_room`: this manager has no space \
            to fetch it"),
    ))]
pub(super) async fn download(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let (id, params) = (call.name_in(AT)?, call.params(&["offset"])?);
    let offset = params.parse("offset", "a number")?.unwrap_or(0);
    let view = app.view(&params).await?;
    let bundle = view
        .state
        .bundle(id)
        .filter(|bundle| bundle.is_complete() && view.state.shows_bundle(&view.scope, id));
    let bundle = bundle.ok_or_else(|| absent(id))?;
    let beyond = || {
        refused(format!(
            "`offset` is beyond the end of the bundle, which has {} bytes",
            bundle.bytes
        ))
    };
    let left = bundle.bytes.checked_sub(offset).ok_or_else(beyond)?;
    let mut response = body::of_stream(app.blobs().read_parts(bundle.parts.clone(), offset).await?, left);
    view.stamp(&mut response);
    Ok(response)
}

/// Upload a bundle
///
/// A bundle is a tar archive, plain or compressed with zstd or gzip. Send a large one in parts, each with the `size` of the
/// whole, to any manager. The response gives the offset of the next part; a part that does not continue the upload is
/// ignored, so a request is safe to repeat. Send an empty part to learn whether the cluster has the bundle, or where to
/// resume. After the first part, up to four can be in flight: one that arrives early waits for those before it, for 2 s at most.
#[utoipa::path(post, path = "/api/v1/bundles/{sha256}", tag = "bundles",
    operation_id = "bundles.upload",
    params(("sha256" = BundleId, Path), BundlePart),
    request_body(content = ConfigBytes, content_type = "application/octet-stream", description = "The archive, or one part of it"),
    responses(
        (status = 200, body = BundleView, description = "The bundle is complete"),
        (status = 202, body = BundleView, description = "More parts are expected"),
        (status = 409, description = "`quota_exceeded`: the storage quota is exhausted; `not_finalized`: the cluster's upgrade \
            is not finalized"),
        (status = 503, description = "`blob_missing`: no reachable manager has an earlier part; `no_room`: this \
            manager's disk is nearly full"),
        (status = 504, description = "`outcome_unknown`: send the part again"),
    ))]
pub(super) async fn upload(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (id, params): (BundleId, _) = (call.name_in(AT)?, call.params(&["size", "offset"])?);
    call.no_key_for("an upload is safe to repeat: omit `Idempotency-Key`")?;
    precondition::none(call.headers())?;
    let part = call.bytes(usize::MAX).await?;
    let bytes = params.parse("size", "a number")?.unwrap_or(part.len() as u64);
    let offset: u64 = params.parse("offset", "a number")?.unwrap_or(0);
    if bytes > MAX_BUNDLE_BYTES {
        return Err(Problem::new(Code::TooLarge, "a bundle must be 2 GiB at most"));
    }
    if bytes == 0 || offset.saturating_add(part.len() as u64) > bytes {
        return Err(refused(
            "`size` must be at least 1, and at least `offset` plus the size of the part".into(),
        ));
    }
    let (by, mut state) = (call.by(), app.view(&params).await?.state);
    let scope = params.scope();
    let (whole, mut stored) = (Blob { id: id.0, bytes }, None);
    if !is_complete(&state, scope, id) {
        let expected = admit_part(&app, &state, scope, whole).await?;
        let furthest = expected + PIPELINED_PARTS * app.limits().body as u64;
        if expected > 0 && (expected + 1..=furthest).contains(&offset) && !part.is_empty() {
            stored = store_early_part(&app, &state, scope, whole, offset, part.clone()).await?;
            state = app.view(&params).await?.state;
        }
    }
    let command = match state.usable_bundle(id).filter(|_| state.shows_bundle(scope, id)) {
        Some(bundle) if bundle.bytes != bytes => return Err(BlobError::Mismatch.into()),
        Some(_) => state
            .bundle_user(id)
            .is_none()
            .then_some(BundleCommand::Touch(id)),
        None if offset == next_offset(&state, scope, whole) && !part.is_empty() => {
            Some(store_part(&app, &by, &state, whole, offset, (part, stored)).await?)
        }
        None => None,
    };
    if let Some(command) = command {
        propose(&app, &by, command).await?;
        state = app.view(&params).await?.state;
    }
    let view = view_of(&app, &state, scope, id, bytes);
    let status = if view.complete {
        // Staged parts stay until now, so that a failed claim needs only the last part again.
        discard(&app, &by, &state, private_id(scope, id)).await?;
        StatusCode::OK
    } else {
        StatusCode::ACCEPTED
    };
    Ok(context::json(status, state.revision(), &view))
}

/// Checks that the quotas and the disk allow the rest of an incomplete upload, and returns the offset of its next part.
async fn admit_part(app: &App, state: &state::State, scope: &Scope, whole: Blob) -> Result<u64, Problem> {
    let staging = staging_id(state, scope, BundleId(whole.id));
    let expected = state.upload_offset_in(scope, staging, whole.bytes);
    if expected == 0 {
        state.payer_of_upload(scope, staging, whole.bytes)?;
    }
    let rest = whole.bytes - expected;
    // Log time stands still in an idle cluster.
    state
        .at(SystemTime::now().into())
        .room_for_bundle(staging, rest, app.blobs().quota())?;
    require_disk_space(app, rest).await?;
    Ok(expected)
}

/// Stores a part that has overtaken earlier ones, and waits until those are recorded. The last part only waits, because the
/// bundle is verified before that part is stored.
async fn store_early_part(
    app: &App,
    state: &state::State,
    scope: &Scope,
    whole: Blob,
    offset: u64,
    part: Bytes,
) -> Result<Option<Stored>, Problem> {
    let staging = staging_id(state, scope, BundleId(whole.id));
    let stored = match offset + (part.len() as u64) < whole.bytes {
        true => Some(store_and_hash(app, state, (staging, offset), part).await?),
        false => None,
    };
    let mut applied = app.consensus().watch_applied();
    let is_early = || (1..offset).contains(&next_offset(&app.consensus().state(), scope, whole));
    // After a timeout the caller finds that the part is not the next one.
    let _ = timeout(PIPELINE_TIMEOUT, async {
        while is_early() && applied.changed().await.is_ok() {}
    })
    .await;
    Ok(stored)
}

/// Refuses an upload that would take the disk space that other writes need.
pub(super) async fn require_disk_space(app: &App, bytes: u64) -> Result<(), Problem> {
    if app.blobs().has_disk_space(bytes) {
        return Ok(());
    }
    app.blobs().evict_bundles().await;
    let detail = "this manager has too little free disk space for the upload: free up space or delete agents, and try again in \
        a minute, when unused bundles have been deleted";
    Err(Problem::new(Code::NoRoom, detail))
}

async fn propose(app: &App, by: &Principal, command: BundleCommand) -> Result<(), Problem> {
    match app
        .consensus()
        .propose(by.clone(), None, Command::Bundle(command))
        .await?
        .result
    {
        // The part came too late, or another upload was faster. The response tells the client where to continue.
        Ok(_) | Err(Rejection::Condition { .. } | Rejection::Busy(_)) => Ok(()),
        Err(rejection) => Err(rejection.into()),
    }
}

/// Drops the incomplete upload that `state` has under this id, if any.
async fn discard(app: &App, by: &Principal, state: &state::State, id: BundleId) -> Result<(), Problem> {
    let Some(seen) = state.bundle(id).map(|bundle| bundle.version) else {
        return Ok(());
    };
    propose(app, by, BundleCommand::Discard { id, seen }).await
}

/// Stores the next part of the bundle `whole` on a quorum unless it is `stored` already, and returns the command that records it.
async fn store_part(
    app: &App,
    by: &Principal,
    state: &state::State,
    whole: Blob,
    offset: u64,
    (part, stored): (Bytes, Option<Stored>),
) -> Result<BundleCommand, Problem> {
    let (id, scope) = (BundleId(whole.id), by.scope().cloned().unwrap_or_default());
    let staging = staging_id(state, &scope, id);
    let is_last = offset + part.len() as u64 == whole.bytes;
    if is_last {
        let earlier = earlier_parts(state, staging, offset);
        if app.blobs().final_digest(staging, earlier, part.clone()).await? != whole {
            if offset > 0 {
                discard(app, by, state, staging).await?;
            }
            return Err(BlobError::Mismatch.into());
        }
        if offset == 0 && staging != id {
            // Parts that were staged with another size would still count against the quota.
            discard(app, by, state, staging).await?;
        }
        // The scope has proved that it has the content, so it may share a stored copy.
        if let Some(stored) = state.usable_bundle(id) {
            let offset = state.upload_offset_in(&scope, id, whole.bytes);
            return Ok(BundleCommand::Claim {
                id,
                bytes: whole.bytes,
                offset,
                length: whole.bytes.saturating_sub(offset),
                seen: stored.version,
            });
        }
    }
    let id = if is_last { id } else { staging };
    let continued = if offset == 0 { id } else { staging };
    let mut seen = state.bundle(continued).map(|bundle| bundle.version);
    // An incomplete upload is in the way: an unscoped one, or that of a deleted namespace with the same name.
    if offset == 0 && state.upload_offset(id, whole.bytes) > 0 {
        discard(app, by, state, id).await?;
        seen = None;
    }
    let stored = match stored {
        Some(stored) => stored,
        None => store_and_hash(app, state, (staging, offset), part).await?,
    };
    Ok(BundleCommand::Append {
        id,
        bytes: whole.bytes,
        offset,
        seen,
        stored,
    })
}

/// Stores a part, and meanwhile advances the bundle's digest over the parts that `state` has.
async fn store_and_hash(
    app: &App,
    state: &state::State,
    (staging, offset): (BundleId, u64),
    part: Bytes,
) -> Result<Stored, Problem> {
    let (blobs, earlier) = (app.blobs(), earlier_parts(state, staging, offset));
    let storing = blobs.store_bytes(Uploader::Bundle, part);
    Ok(join(storing, blobs.advance_digest(staging, earlier)).await.0?)
}

/// The recorded parts that a part at `offset` continues.
fn earlier_parts(state: &state::State, staging: BundleId, offset: u64) -> &[Blob] {
    let earlier = state.bundle(staging).filter(|_| offset > 0);
    earlier.map_or(&[], |bundle| &bundle.parts)
}
