//! `/api/v1/agents/{name}/checkpoints`: list, read, put, delete. Their bytes are the agent's own, so viewers see only the list.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::Response,
};

use super::{
    App, Routes,
    agents::dangers,
    openapi::parameters::{
        Allowing, Expecting, Fresh, FromOffset, InParts, Keyed, OfReplica, OnlyCreate, OnlyReplica, Paged,
        WithDigests,
    },
    request::{
        context::{self, Origin, RequestContext},
        resource::{self, Named},
    },
};
use crate::{
    api_types::{Changed, CheckpointView, ConfigBytes, Danger, List, Received},
    blobs::Uploader,
    command::{CheckpointCommand, Command, Outcome, Stored},
    http::{
        Code, Problem, body,
        params::{Paging, Params, refused},
        precondition::{self, etag},
    },
    model::{
        Agent, AgentId, Blob, Checkpoint, MAX_BLOB_BYTES, MAX_STATE_DIR_BYTES, Name, ReplicaId, Revision,
        digest::Digest, save::MAX_SAVE_ARCHIVE_BYTES,
    },
    security::Action,
    state,
};

/// How long a list waits for digests. A client with several endpoints gives a manager only 3 s.
const DIGESTS_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete)
}

/// List an agent's checkpoints
///
/// Covers all replicas, oldest first. To list the `sha256` of a state directory, the manager has to read all of its files. It spends
/// up to 2 s on that, newest first, and leaves the others empty; a repeated request continues.
#[utoipa::path(get, path = "/api/v1/agents/{name}/checkpoints", tag = "checkpoints",
    operation_id = "checkpoints.list",
    params(("name" = Name, Path, description = "name or id"), Fresh, Paged, WithDigests, OnlyReplica),
    responses((status = 200, body = List<CheckpointView>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(super) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let (name, params): (Name, _) = (
        call.name_in(Agent::AT)?,
        call.params(&[
            "consistency",
            "min_revision",
            "limit",
            "continue",
            "digests",
            "replica",
        ])?,
    );
    let paging = Paging::of(&params)?;
    let (after, view) = (paging.after::<Revision>()?, app.view(&params).await?);
    let agent = resource::named::<Agent>(&view, &name)?.id;
    let mut all = all_of(&view.state, agent);
    let replica: Option<u32> = params.parse("replica", "a number")?;
    all.retain(|one| Some(one.version) > after && replica.is_none_or(|ordinal| one.replica == ordinal));
    let computes = params.parse("digests", "`true` or `false`")?.unwrap_or(true);
    let page = all.len().min(paging.limit);
    add_digests(&app, &view.state, agent, &mut all[..page], computes).await;
    Ok(view.list(
        &paging,
        all.iter(),
        |_, _| None,
        |one| one.version.to_string(),
        Clone::clone,
    ))
}

/// Fills in the SHA-256 of incremental saves, where it is known or can be computed in time.
async fn add_digests(
    app: &App,
    state: &state::State,
    agent: AgentId,
    page: &mut [Arc<CheckpointView>],
    computes: bool,
) {
    let deadline = tokio::time::Instant::now() + DIGESTS_WITHIN;
    for one in page.iter_mut().rev() {
        if !one.sha256.is_empty() {
            continue;
        }
        let (save, downloads) = (
            (
                ReplicaId {
                    agent,
                    ordinal: one.replica,
                },
                one.version,
            ),
            &app.0.downloads,
        );
        // No release has had a larger archive, so no program relies on its digest.
        let is_wanted =
            computes && one.bytes <= 2 * MAX_STATE_DIR_BYTES && tokio::time::Instant::now() < deadline;
        if is_wanted
            && downloads.cached_digest(save).is_none()
            && let Some(segments) = state.save_segments(save.0, save.1)
        {
            let _ = tokio::time::timeout_at(deadline, downloads.compute_digest(app.blobs(), save, segments))
                .await;
        }
        if let Some(digest) = downloads.cached_digest(save) {
            Arc::make_mut(one).sha256 = digest.to_string();
        }
    }
}

fn all_of(state: &state::State, agent: AgentId) -> Vec<Arc<CheckpointView>> {
    let replicas = state.checkpoints_of(agent);
    let all = replicas.flat_map(|(id, all)| {
        all.iter().map(move |one| CheckpointView {
            generation: state.kept_for(id, one.version),
            restoring: state.pending_restore(id) == Some(one.version),
            ..CheckpointView::new(id.ordinal, one)
        })
    });
    let mut all: Vec<_> = all.map(Arc::new).collect();
    all.sort_unstable_by_key(|one| one.version);
    all
}

/// The version at the end of the path.
fn version_in(call: &RequestContext) -> Result<Revision, Problem> {
    let last = call.parts.uri.path().rsplit('/').next().unwrap_or_default();
    let wrong = |_| {
        Problem::new(
            Code::InvalidName,
            "a checkpoint is identified by its version, which must be a number",
        )
    };
    last.parse().map_err(wrong)
}

/// The replica that has a version, and the checkpoint. No two replicas have the same version.
fn find(state: &state::State, agent: AgentId, version: Revision) -> Option<(ReplicaId, Checkpoint)> {
    let mut replicas = state.checkpoints_of(agent);
    replicas.find_map(|(id, all)| Some((id, *all.iter().find(|one| one.version == version)?)))
}

/// Download a checkpoint
///
/// The manager fetches the data if it has no copy, and verifies it before sending. A state directory is returned as a tar
/// archive.
#[utoipa::path(get, path = "/api/v1/agents/{name}/checkpoints/{version}", tag = "checkpoints",
    operation_id = "checkpoints.get",
    security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), ("version" = u64, Path), FromOffset),
    responses(
        (status = 200, body = ConfigBytes, content_type = "application/octet-stream"),
        (status = 404, description = "`not_found`: there is no such agent or checkpoint"),
        (status = 503, description = "`blob_missing`: no reachable manager has the data; `no_room`: this manager has no space \
            to fetch it"),
    ))]
pub(super) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let (name, version): (Name, _) = (call.name_in(Agent::AT)?, version_in(&call)?);
    let params = call.params(&["offset"])?;
    let (offset, view) = (
        params.parse("offset", "a number")?.unwrap_or(0),
        app.view(&params).await?,
    );
    let (state, agent) = (&view.state, resource::named::<Agent>(&view, &name)?.id);
    let absent = || {
        Problem::new(
            Code::NotFound,
            format!("agent `{name}` has no checkpoint {version}"),
        )
    };
    let segments = state
        .checkpoints_of(agent)
        .find_map(|(replica, _)| state.save_segments(replica, version));
    let (size, content) = match segments {
        Some(segments) => app.0.downloads.archive(app.blobs(), segments, offset).await?,
        None => {
            let (replica, checkpoint) = find(state, agent, version).ok_or_else(absent)?;
            (
                checkpoint.blob.bytes,
                app.blobs()
                    .read_parts(state.parts_of(replica, &checkpoint), offset)
                    .await?,
            )
        }
    };
    let beyond = || {
        refused(format!(
            "`offset` is beyond the end of the checkpoint, which has {size} bytes"
        ))
    };
    let mut response = body::of_stream(content, size.checked_sub(offset).ok_or_else(beyond)?);
    response.headers_mut().insert(header::ETAG, etag(version));
    view.stamp(&mut response);
    Ok(response)
}

/// Upload a checkpoint
///
/// Sets the latest checkpoint of a replica that has no placement. Send data that exceeds the request size limit in parts, all
/// to the same manager and each with the `sha256` and `size` of the whole checkpoint. The response to a part gives the offset
/// of the next one; a part with any other offset is ignored. To resume an interrupted upload, send an empty part to learn the
/// offset. A checkpoint may have 64 MiB. For a state directory, send a tar archive with up to 10 GiB of files.
#[utoipa::path(post, path = "/api/v1/agents/{name}/checkpoints", tag = "checkpoints",
    operation_id = "checkpoints.put",
    params(("name" = Name, Path, description = "name or id"), OfReplica, InParts, Allowing, Expecting, OnlyCreate, Keyed),
    request_body(content = ConfigBytes, content_type = "application/octet-stream", description = "The checkpoint data, or one \
        part of it"),
    responses(
        (status = 201, body = CheckpointView),
        (status = 202, body = Received, description = "More parts are expected"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`dangerous_change`: the replica would start without its kept files, and `allow` is not \
            `discard_data`; `busy`: the replica is placed; `quota_exceeded`: the checkpoint storage quota is exhausted"),
        (status = 412, description = "`precondition_failed`: the latest checkpoint is not the expected one"),
        (status = 503, description = "`blob_missing`: the data was corrupted on this manager's disk"),
    ))]
pub(super) async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (name, params): (Name, _) = (
        call.name_in(Agent::AT)?,
        call.params(&["replica", "sha256", "size", "offset", "allow"])?,
    );
    let (ordinal, condition) = (
        params.parse("replica", "a number")?,
        precondition::for_write(call.headers())?,
    );
    let part = call.bytes(usize::MAX).await?;
    let (origin, view) = (call.origin(&part)?, app.view(&params).await?);
    let may_discard = dangers::allowed(&params)?.contains(&Danger::DiscardData);
    let agent = resource::named::<Agent>(&view, &name)?.clone();
    let replica = ReplicaId {
        agent: agent.id,
        ordinal: ordinal.unwrap_or(1),
    };
    let (blob, offset) = whole_of(&params, &part, agent.spec.has_saves())?;
    let put = |stored| CheckpointCommand::Put {
        replica,
        writer: None,
        stored,
        condition: condition.clone(),
    };
    let (state, blobs) = (view.state, app.blobs());
    if origin
        .key
        .as_ref()
        .is_some_and(|key| state.answered(key).is_some())
    {
        // The log gives the first answer again, whatever the command.
        return commit(
            &app,
            origin,
            replica,
            put(Stored {
                blob,
                as_of: 0,
                quota: 0,
            }),
        )
        .await;
    }
    let absent = || {
        Problem::new(
            Code::NotFound,
            format!("agent `{name}` has no replica {}", replica.ordinal),
        )
    };
    state.replica(replica).ok_or_else(absent)?;
    state.may_save(replica, None)?;
    condition.check(state.checkpoint(replica).map(|latest| latest.version))?;
    let is_chunked = blob.bytes > MAX_BLOB_BYTES;
    match is_chunked {
        true => state.room_for_blobs(blob.bytes.saturating_sub(offset), blobs.quota())?,
        false => state.room_for_checkpoint(replica, blob, blobs.quota())?,
    }
    super::bundles::require_disk_space(&app, blob.bytes.saturating_sub(offset)).await?;
    let received = if is_chunked {
        let mut upload = app.0.uploads.resume((replica, blob)).await;
        if offset == upload.received() {
            Box::pin(upload.append(app.consensus(), blobs, &origin.by, &part)).await?;
        }
        if upload.received() == blob.bytes {
            let chunks = upload.finish()?;
            if !may_discard {
                Box::pin(dangers::judge_upload(
                    &app,
                    &state,
                    &agent,
                    replica.ordinal,
                    chunks.clone(),
                ))
                .await?;
            }
            return commit(
                &app,
                origin,
                replica,
                CheckpointCommand::PutArchive {
                    replica,
                    blob,
                    chunks,
                    condition,
                },
            )
            .await;
        }
        upload.received()
    } else {
        let mut upload = blobs.upload(Uploader::Operator(replica), blob).await?;
        if offset == upload.received() {
            upload.write(part).await?;
        }
        if upload.left() == 0 {
            let stored = blobs.store(upload).await?;
            if !may_discard {
                Box::pin(dangers::judge_upload(
                    &app,
                    &state,
                    &agent,
                    replica.ordinal,
                    vec![blob],
                ))
                .await?;
            }
            return commit(&app, origin, replica, put(stored)).await;
        }
        upload.received()
    };
    let max_part = app.limits().body;
    Ok(context::json(
        StatusCode::ACCEPTED,
        state.revision(),
        &Received { received, max_part },
    ))
}

/// The blob that a part is of, and where in it that begins.
fn whole_of(params: &Params, part: &[u8], is_directory: bool) -> Result<(Blob, u64), Problem> {
    let id = params.parse("sha256", "64 characters of 0-9 and a-f")?;
    let (size, offset) = (
        params.parse("size", "a number")?,
        params.parse("offset", "a number")?,
    );
    let blob = match (id, size, offset) {
        (Some(id), Some(bytes), _) => Blob { id, bytes },
        (None, None, None) => {
            let mut digest = Digest::default();
            digest.update(part);
            digest.finish()
        }
        _ => return Err(refused("a part needs both `sha256` and `size`".into())),
    };
    let code = if blob.bytes == 0 {
        Code::InvalidRequest
    } else {
        Code::TooLarge
    };
    let checked = match blob.bytes {
        bytes if !is_directory || bytes <= MAX_BLOB_BYTES => Blob::check_size(bytes),
        // Earlier command lines cut a larger file to this size, and rely on its rejection.
        bytes if bytes == MAX_BLOB_BYTES + 1 => {
            Err("an archive of more than 64 MiB needs a client of version 0.4 or later")
        }
        ..=MAX_SAVE_ARCHIVE_BYTES => Ok(()),
        _ => Err("a state directory may have at most 10 GiB of files: remove some from the archive"),
    };
    checked.map_err(|why| Problem::new(code, why))?;
    Ok((blob, offset.unwrap_or(0)))
}

async fn commit(
    app: &App,
    origin: Origin,
    replica: ReplicaId,
    put: CheckpointCommand,
) -> Result<Response, Problem> {
    let accepted = app.write(origin, Command::Checkpoint(put), |_| None).await?;
    match &accepted.outcome {
        Outcome::CheckpointSaved(saved) => {
            Ok(accepted.object(StatusCode::CREATED, &CheckpointView::new(replica.ordinal, saved)))
        }
        _ => Err(accepted.unexpected()),
    }
}

/// Delete a checkpoint
///
/// If the latest checkpoint is deleted, the replica starts from the previous one, or without one if none is left.
#[utoipa::path(delete, path = "/api/v1/agents/{name}/checkpoints/{version}", tag = "checkpoints",
    operation_id = "checkpoints.delete",
    params(("name" = Name, Path, description = "name or id"), ("version" = u64, Path), Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such agent or checkpoint"),
        (status = 409, description = "`busy`: this is the latest checkpoint of a placed replica"),
    ))]
pub(super) async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (name, version): (Name, _) = (call.name_in(Agent::AT)?, version_in(&call)?);
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let (origin, view) = (call.origin(&body)?, app.view(&params).await?);
    let agent = resource::named::<Agent>(&view, &name)?.id;
    // Where none has it, the log says so, or gives the answer to the first request.
    let replica =
        find(&view.state, agent, version).map_or(ReplicaId { agent, ordinal: 1 }, |(replica, _)| replica);
    let remove = Command::Checkpoint(CheckpointCommand::Remove { replica, version });
    let accepted = app.write(origin, remove, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
