//! `/api/v1/agents/{name}/checkpoints`: list, read, put, delete. Their bytes are the agent's own, so viewers see only the list.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::Response,
};

use super::{
    App, Routes,
    openapi::parameters::{Expecting, Fresh, FromOffset, InParts, Keyed, OfReplica, OnlyCreate, Paged},
    request::{
        context::{self, Origin, RequestContext},
        freshness::LIST,
        resource::{self, Named},
    },
};
use crate::{
    api_types::{Changed, CheckpointView, ConfigBytes, List, Received},
    blobs::Uploader,
    command::{CheckpointCommand, Command, Outcome, Precondition, Stored},
    http::{
        Code, Problem, body,
        params::{Paging, Params, refused},
        precondition::{self, etag},
    },
    model::{Agent, AgentId, Blob, Checkpoint, Name, ReplicaId, Revision, digest::Digest},
    security::Action,
    state,
};

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete)
}

/// List an agent's checkpoints
///
/// Covers all replicas, oldest first.
#[utoipa::path(get, path = "/api/v1/agents/{name}/checkpoints", tag = "checkpoints",
    operation_id = "checkpoints.list",
    params(("name" = Name, Path, description = "name or id"), Fresh, Paged),
    responses((status = 200, body = List<CheckpointView>), (status = 404, description = "`not_found`: there is no such agent")))]
pub(super) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let (name, params): (Name, _) = (call.name_in(Agent::AT)?, call.params(LIST)?);
    let paging = Paging::of(&params)?;
    let (after, view) = (paging.after::<Revision>()?, app.view(&params).await?);
    let mut all = all_of(&view.state, resource::named::<Agent>(&view, &name)?.id);
    all.retain(|one| Some(one.version) > after);
    Ok(view.list(
        &paging,
        all.iter(),
        |_, _| None,
        |one| one.version.to_string(),
        Clone::clone,
    ))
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
    let found = find(&view.state, resource::named::<Agent>(&view, &name)?.id, version);
    let absent = || {
        Problem::new(
            Code::NotFound,
            format!("agent `{name}` has no checkpoint {version}"),
        )
    };
    let (replica, checkpoint) = found.ok_or_else(absent)?;
    let blob = checkpoint.blob;
    let left = blob.bytes.checked_sub(offset);
    let left = left.ok_or_else(|| {
        refused(format!(
            "`offset` is beyond the end of the checkpoint, which has {} bytes",
            blob.bytes
        ))
    })?;
    let parts = view.state.parts_of(replica, &checkpoint);
    let mut response = body::of_stream(app.blobs().read_parts(parts, offset).await?, left);
    response.headers_mut().insert(header::ETAG, etag(version));
    view.stamp(&mut response);
    Ok(response)
}

/// Upload a checkpoint
///
/// Sets the latest checkpoint of a replica that has no placement. Send data that exceeds the request size limit in parts, all
/// to the same manager and each with the `sha256` and `size` of the whole checkpoint. The response to a part gives the offset
/// of the next one; a part with any other offset is ignored. To resume an interrupted upload, send an empty part to learn the
/// offset.
#[utoipa::path(post, path = "/api/v1/agents/{name}/checkpoints", tag = "checkpoints",
    operation_id = "checkpoints.put",
    params(("name" = Name, Path, description = "name or id"), OfReplica, InParts, Expecting, OnlyCreate, Keyed),
    request_body(content = ConfigBytes, content_type = "application/octet-stream", description = "The checkpoint data, or one \
        part of it"),
    responses(
        (status = 201, body = CheckpointView),
        (status = 202, body = Received, description = "More parts are expected"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`busy`: the replica is placed; `quota_exceeded`: the checkpoint storage quota is exhausted"),
        (status = 412, description = "`precondition_failed`: the latest checkpoint is not the expected one"),
        (status = 503, description = "`blob_missing`: the data was corrupted on this manager's disk"),
    ))]
pub(super) async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (name, params): (Name, _) = (
        call.name_in(Agent::AT)?,
        call.params(&["replica", "sha256", "size", "offset"])?,
    );
    let (ordinal, condition) = (
        params.parse("replica", "a number")?,
        precondition::for_write(call.headers())?,
    );
    let part = call.bytes(usize::MAX).await?;
    let (origin, view) = (call.origin(&part)?, app.view(&params).await?);
    let replica = ReplicaId {
        agent: resource::named::<Agent>(&view, &name)?.id,
        ordinal: ordinal.unwrap_or(1),
    };
    let (blob, offset) = whole_of(&params, &part)?;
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
            Stored {
                blob,
                as_of: 0,
                quota: 0,
            },
            condition,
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
    state.room_for_checkpoint(replica, blob, blobs.quota())?;
    super::bundles::require_disk_space(&app, blob.bytes.saturating_sub(offset)).await?;
    let mut upload = blobs.upload(Uploader::Operator(replica), blob).await?;
    if offset == upload.received() {
        upload.write(part).await?;
    }
    if upload.left() > 0 {
        let (received, max_part) = (upload.received(), app.limits().body);
        return Ok(context::json(
            StatusCode::ACCEPTED,
            state.revision(),
            &Received { received, max_part },
        ));
    }
    commit(&app, origin, replica, blobs.store(upload).await?, condition).await
}

/// The blob that a part is of, and where in it that begins.
fn whole_of(params: &Params, part: &[u8]) -> Result<(Blob, u64), Problem> {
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
    Blob::check_size(blob.bytes).map_err(|why| Problem::new(code, why))?;
    Ok((blob, offset.unwrap_or(0)))
}

async fn commit(
    app: &App,
    origin: Origin,
    replica: ReplicaId,
    stored: Stored,
    condition: Precondition,
) -> Result<Response, Problem> {
    let put = CheckpointCommand::Put {
        replica,
        writer: None,
        stored,
        condition,
    };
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
