//! `/api/v1/agents/{name}/restore` and `…/files`: going back to a save, and reading its files. Viewers may do neither.

use std::{sync::Arc, time::SystemTime};

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{CheckpointView, ConfigBytes, RestoreRequest, RestoreView, SavedFiles},
    command::{CheckpointCommand, Command, Outcome},
    http::{
        Code, Problem, body,
        params::{Paging, Params, refused, write_continue},
        precondition::{self, etag},
    },
    model::{
        Agent, AgentId, Name, ReplicaId, Revision, Timestamp,
        save::{SaveChoice, SaveSegment},
        text::sanitize,
    },
    openapi::parameters::{FromOffset, InSave, Keyed, Paged},
    request::resource::{self, Named},
    security::Action,
    state,
    task::run_blocking,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: restore, list, download)
}

fn now() -> Timestamp {
    SystemTime::now().into()
}

/// The replica that a request names, or that has the version which it names.
fn replica_of(
    state: &state::State,
    agent: AgentId,
    ordinal: Option<u32>,
    choice: Option<SaveChoice>,
) -> ReplicaId {
    let owner = || {
        let SaveChoice::Version(version) = choice? else {
            return None;
        };
        let found = state.checkpoints_of(agent).find(|(replica, all)| {
            all.iter().any(|one| one.version == version) || state.save_segments(*replica, version).is_some()
        });
        found.map(|(replica, _)| replica.ordinal)
    };
    let ordinal = ordinal.or_else(owner).unwrap_or(1);
    ReplicaId { agent, ordinal }
}

/// Restore an earlier save
///
/// Restarts one replica from a save in its history, with its state directory, kept files and saved volumes. The replica saves once more
/// before it stops, and that save is kept, so another restore undoes this one. A job, or a replica that is not meant to run, is
/// restored at its next start. The spec, the states of keys and the messages do not change.
#[utoipa::path(post, path = "/api/v1/agents/{name}/restore", tag = "agents",
    operation_id = "agents.restore",
    params(("name" = Name, Path, description = "name or id"), Keyed),
    request_body = RestoreRequest,
    responses(
        (status = 202, body = RestoreView),
        (status = 404, description = "`not_found`: there is no such agent or save; the detail names the nearest saves"),
        (status = 409, description = "`busy`: the replica is migrating or running a job, the save is damaged, or its volumes \
            are shared or unsaved; `not_finalized`: the cluster's upgrade is not finalized"),
    ))]
pub(super) async fn restore(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let (name, params): (Name, _) = (call.name_in(Agent::AT)?, call.params(&[])?);
    precondition::none(call.headers())?;
    let (RestoreRequest { to, replica }, body) = call.json().await?;
    let to = SaveChoice::parse(&to, now()).map_err(|why| Problem::new(Code::InvalidRequest, why))?;
    let (origin, view) = (call.origin(&body)?, app.view(&params).await?);
    let agent = resource::named::<Agent>(&view, &name)?.id;
    let replica = replica_of(&view.state, agent, replica, Some(to));
    let command = Command::Checkpoint(CheckpointCommand::Restore { replica, to });
    let accepted = app.write(origin, command, |_| None).await?;
    let Outcome::CheckpointSaved(save) = &accepted.outcome else {
        return Err(accepted.unexpected());
    };
    let restored = RestoreView {
        revision: accepted.revision,
        save: CheckpointView::new(replica.ordinal, save),
    };
    Ok(accepted.json(StatusCode::ACCEPTED, &restored))
}

/// The save that a request reads.
struct Chosen {
    replica: ReplicaId,
    version: Revision,
    saved_at: Option<Timestamp>,
    segments: Vec<SaveSegment>,
}

impl Chosen {
    /// `pinned` is the version of the previous page.
    fn of(
        state: &state::State,
        agent: AgentId,
        params: &Params,
        pinned: Option<Revision>,
    ) -> Result<Self, Problem> {
        let at = params.get("at").map(|text| SaveChoice::parse(text, now()));
        let choice = pinned
            .map(SaveChoice::Version)
            .or(at.transpose().map_err(refused)?);
        let replica = replica_of(state, agent, params.parse("replica", "a number")?, choice);
        let version = match (choice, state.checkpoint(replica)) {
            // The latest save of a busy replica is replaced at once, but stays readable for a while.
            (Some(SaveChoice::Version(version)), _) if state.save_segments(replica, version).is_some() => {
                version
            }
            (None, Some(latest)) => latest.version,
            _ => {
                let choice = choice.unwrap_or(SaveChoice::At(now()));
                state.find_save(replica, choice, now())?.version
            }
        };
        let is_whole = || {
            let detail = format!(
                "checkpoint {version} is stored in one piece, so its files cannot be read separately: download it with \
                 `quorate agent checkpoint get`"
            );
            Problem::new(Code::Busy, detail)
        };
        let listed = state
            .checkpoints(replica)
            .iter()
            .find(|one| one.version == version);
        Ok(Self {
            replica,
            version,
            saved_at: listed.map(|one| one.at),
            segments: state.save_segments(replica, version).ok_or_else(is_whole)?,
        })
    }
}

fn no_file(version: Revision, path: &str) -> Problem {
    let path = sanitize(path, 200);
    let detail = format!("save {version} has no file `{path}`: list its files with `quorate agent files`");
    Problem::new(Code::NotFound, detail)
}

fn interrupted(error: impl std::fmt::Display) -> Problem {
    Problem::new(Code::Internal, format!("cannot read the save: {error}"))
}

/// List the files of a save
///
/// Lists the entries at and below `path`, at any depth. The replica need not be running.
#[utoipa::path(get, path = "/api/v1/agents/{name}/files", tag = "checkpoints",
    operation_id = "files.list",
    security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), InSave, Paged),
    responses(
        (status = 200, body = SavedFiles),
        (status = 404, description = "`not_found`: there is no such agent, save or path; the detail names the nearest saves"),
        (status = 409, description = "`busy`: the checkpoint is stored in one piece"),
        (status = 503, description = "`blob_missing`: no reachable manager has the data"),
    ))]
pub(super) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica", "at", "path", "limit", "continue"])?;
    let (paging, view) = (Paging::of(&params)?, app.view(&params).await?);
    let position = paging.after::<Position>()?;
    let agent = resource::named::<Agent>(&view, &name)?.id;
    let (downloads, pinned) = (&app.0.downloads, position.map(|one| one.version));
    let listing = match pinned.and_then(|version| downloads.kept_listing(agent, version)) {
        Some(listing) => listing,
        None => {
            let chosen = Chosen::of(&view.state, agent, &params, pinned)?;
            let save = downloads.open(app.blobs(), chosen.segments).await?;
            Arc::new(save.into_listing(chosen.replica, chosen.version, chosen.saved_at))
        }
    };
    let path = params.get("path").unwrap_or_default();
    let root = listing.find(path).ok_or_else(|| no_file(listing.version, path))?;
    let start = position.map_or(0, |one| one.entries);
    let (end, shared) = (start.saturating_add(paging.limit), listing.clone());
    let (items, count, bytes) = run_blocking(move || shared.page(&root, start..end))
        .await
        .map_err(interrupted)?;
    if end < count {
        downloads.keep_listing(listing.clone());
    }
    Ok(view.json(&SavedFiles {
        replica: listing.replica.ordinal,
        version: listing.version,
        saved_at: listing.saved_at,
        bytes,
        items,
        next: (end < count).then(|| write_continue(&format!("{}.{end}", listing.version))),
    }))
}

/// The start of a page: a save, and the number of entries on earlier pages.
#[derive(Clone, Copy)]
struct Position {
    version: Revision,
    entries: usize,
}

impl std::str::FromStr for Position {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (version, entries) = text.split_once('.').unwrap_or_default();
        Ok(Self {
            version: version.parse()?,
            entries: entries.parse()?,
        })
    }
}

/// Download a file of a save
///
/// Returns the content of a file, or a tar archive of a directory or link. The `ETag` is the save's version: to resume a download, pass
/// it as `at`.
#[utoipa::path(get, path = "/api/v1/agents/{name}/files/content", tag = "checkpoints",
    operation_id = "files.get",
    security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), InSave, FromOffset),
    responses(
        (status = 200, body = ConfigBytes, content_type = "application/octet-stream"),
        (status = 404, description = "`not_found`: there is no such agent, save or path; the detail names the nearest saves"),
        (status = 409, description = "`busy`: the checkpoint is stored in one piece"),
        (status = 503, description = "`blob_missing`: no reachable manager has the data"),
    ))]
pub(super) async fn download(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica", "at", "path", "offset"])?;
    let offset = params.parse("offset", "a number")?.unwrap_or(0);
    let view = app.view(&params).await?;
    let agent = resource::named::<Agent>(&view, &name)?.id;
    let chosen = Chosen::of(&view.state, agent, &params, None)?;
    let save = app.0.downloads.open(app.blobs(), chosen.segments).await?;
    let path = params.get("path").unwrap_or_default();
    let root = save.find(path).ok_or_else(|| no_file(chosen.version, path))?;
    let (size, content) = run_blocking(move || save.extract(root, offset))
        .await
        .map_err(interrupted)?;
    let beyond = || {
        refused(format!(
            "`offset` is beyond the end of the file, which has {size} bytes"
        ))
    };
    let mut response = body::of_stream(content, size.checked_sub(offset).ok_or_else(beyond)?);
    response.headers_mut().insert(header::ETAG, etag(chosen.version));
    view.stamp(&mut response);
    Ok(response)
}
