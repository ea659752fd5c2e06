//! Searches the latest saves of an agent's replicas. `runner/files/kept/` describes the layout of a save.

use std::{
    io::{self, Read},
    ops::{Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt},
    runtime::Handle,
    time::{Instant, timeout_at},
};
use tokio_util::io::StreamReader;

use crate::{
    App,
    api_types::{Danger, DangerReport},
    http::{Code, Problem},
    model::{Agent, Blob, IMAGE_FILES_PREFIX, ReplicaId, Timestamp, save::is_scratch, text::sanitize},
    saves::OpenSave,
    state::State,
    task::run_blocking,
};

/// How long all saves of one change may be searched. Clients try another manager after 5 s.
const SEARCH_TIME: Duration = Duration::from_secs(4);

/// The longest time that counts as the startup of a process.
const MAX_STARTUP: Duration = Duration::from_secs(120);

/// The most files that a refusal names.
pub(super) const NAMED_FILES: usize = 5;

/// The directory of a save that has the code and the home.
pub(super) const KEPT_DIR: &str = ".quorate-files";

/// Where the program sees a saved file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place<'a> {
    StateDir,
    Code,
    Home,
    /// With the `source` of its mount.
    Volume(&'a str),
    /// A directory of the container: `workdir`, or its path with `%` for `/`.
    Image(&'a str),
}

/// A file that a program wrote, and that is neither empty nor a log or a cache.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataFile<'a> {
    pub place: Place<'a>,
    /// Relative to its place.
    pub path: &'a str,
    /// Whether it was last written while the running process was starting.
    pub is_from_startup: bool,
}

impl<'a> DataFile<'a> {
    pub(super) fn at(saved_path: &'a str, is_from_startup: bool) -> Option<Self> {
        let (top, rest) = saved_path.split_once('/').unwrap_or_default();
        let (place, path) = match (top.strip_prefix(".quorate-volume."), rest.split_once('/')) {
            (Some(volume), _) => (Place::Volume(volume), rest),
            _ if top != KEPT_DIR => top
                .strip_prefix(IMAGE_FILES_PREFIX)
                .map_or((Place::StateDir, saved_path), |dir| (Place::Image(dir), rest)),
            (_, Some(("code", path))) => (Place::Code, path),
            (_, Some(("home", path))) => (Place::Home, path),
            // The rest is the runner's own, and the checkpoint of the local API.
            _ => return None,
        };
        (!is_scratch(path)).then_some(Self {
            place,
            path,
            is_from_startup,
        })
    }

    fn name(&self) -> String {
        let path = sanitize(self.path, 200);
        match self.place {
            Place::StateDir => format!("$QUORATE_STATE_DIR/{path}"),
            Place::Image(dir) if dir.starts_with('%') => {
                format!(
                    "{}/{path}",
                    sanitize(dir, 200).replace('%', "/").trim_end_matches('/')
                )
            }
            Place::Code | Place::Image(_) => path,
            Place::Home => format!("~/{path}"),
            Place::Volume(volume) => format!("{path} in volume {}", sanitize(volume, 128)),
        }
    }
}

/// Selects the files that a change endangers.
pub(super) type Filter = Arc<dyn Fn(&DataFile<'_>) -> bool + Send + Sync>;

/// A replica that has such files, or that may have some.
pub(super) struct Found {
    /// As `AGENT/ORDINAL`.
    pub replica: String,
    /// The names of the first few, or why they are unknown.
    files: Result<Vec<String>, String>,
}

impl Found {
    /// A report whose detail ends with the files.
    pub(super) fn report(self, danger: Danger, effect: &str, advice: &str) -> DangerReport {
        let (files, listed) = match self.files {
            Ok(mut files) => {
                let more = if files.len() > NAMED_FILES {
                    " and more"
                } else {
                    ""
                };
                files.truncate(NAMED_FILES);
                let listed = files.join(", ") + more;
                (files, listed)
            }
            Err(why) => (Vec::new(), format!("they cannot be listed, because {why}")),
        };
        DangerReport {
            files,
            ..DangerReport::new(danger, format!("{effect}: {listed}"), advice)
        }
    }
}

/// The latest saves of one agent.
pub(super) struct Saves<'a> {
    pub app: &'a App,
    pub state: &'a State,
    agent: &'a Agent,
    pub deadline: Instant,
}

impl<'a> Saves<'a> {
    pub(super) fn new(app: &'a App, state: &'a State, agent: &'a Agent) -> Self {
        Self {
            app,
            state,
            agent,
            deadline: Instant::now() + SEARCH_TIME,
        }
    }

    pub(super) fn replica(&self, ordinal: u32) -> ReplicaId {
        ReplicaId {
            agent: self.agent.id,
            ordinal,
        }
    }

    /// Reads the tree of a replica's latest save. It is `None` without a checkpoint, or if that is stored in one piece.
    pub(super) async fn open(&self, ordinal: u32) -> Result<Option<OpenSave>, Problem> {
        let replica = self.replica(ordinal);
        let latest = self.state.checkpoint(replica);
        match latest.and_then(|latest| self.state.save_segments(replica, latest.version)) {
            Some(segments) => self
                .app
                .0
                .downloads
                .open(self.app.blobs(), segments)
                .await
                .map(Some),
            None => Ok(None),
        }
    }

    /// The first of these replicas with a file that passes `filter`. One whose files are unknown counts, because it may have some.
    pub(super) async fn find(&self, ordinals: RangeInclusive<u32>, filter: Filter) -> Option<Found> {
        if !self.agent.spec.has_saves() {
            return None;
        }
        for ordinal in ordinals {
            let files = match timeout_at(self.deadline, self.search(ordinal, filter.clone())).await {
                Ok(Ok(files)) if !files.is_empty() => Ok(files),
                Ok(Ok(_)) if self.state.save_failure(self.replica(ordinal)).is_none() => continue,
                Ok(Ok(_)) => Err("its saves are failing".to_owned()),
                Ok(Err(_)) => Err("its latest save cannot be read".to_owned()),
                Err(_) => Err("reading the saves takes too long".to_owned()),
            };
            let replica = format!("{}/{ordinal}", self.agent.spec.name);
            return Some(Found { replica, files });
        }
        None
    }

    /// One name more than a refusal shows, at most.
    async fn search(&self, ordinal: u32, filter: Filter) -> Result<Vec<String>, Problem> {
        let replica = self.replica(ordinal);
        let Some(latest) = self.state.checkpoint(replica) else {
            return Ok(Vec::new());
        };
        let name = move |path: &str, bytes: u64, is_from_startup: bool| {
            let file = DataFile::at(path, is_from_startup).filter(|file| bytes > 0 && filter(file))?;
            Some(file.name())
        };
        if let Some(save) = self.open(ordinal).await? {
            let listing = save.into_listing(replica, latest.version, None);
            let startup = self.startup(replica).unwrap_or_default();
            let found = run_blocking(move || {
                let names = listing.entries().filter_map(|file| {
                    let is_from_startup = file.modified_at.is_some_and(|at| startup.contains(&at));
                    name(&file.path, file.bytes, is_from_startup)
                });
                names.take(NAMED_FILES + 1).collect()
            });
            return found.await.map_err(unreadable);
        }
        // Without a state directory, only an operator's upload can be an archive of files.
        if latest.epoch != 0 && !self.agent.spec.has_state_dir() {
            return Ok(Vec::new());
        }
        let parts = self.state.parts_of(replica, &latest);
        search_archive(self.app, parts, NAMED_FILES + 1, move |path, bytes| {
            name(path, bytes, false)
        })
        .await
    }

    /// The time in which the running process started. A file that is older may have been written by a process that was ready.
    fn startup(&self, id: ReplicaId) -> Option<Range<Timestamp>> {
        let replica = self.agent.replica(id.ordinal)?;
        let placement = self.state.active(id)?;
        let began = if placement.restarts > 0 {
            replica.restarted_at
        } else {
            replica.waiting_since
        };
        // File times are rounded down to seconds, so the last write of a previous process stays before this range.
        let is_first = placement.restarts == 0 && replica.previous.is_none();
        let start = if is_first { Timestamp(0) } else { began };
        // A process becomes ready again after an interruption, and what it wrote before that is data.
        Some(start..placement.running_since?.min(began.after(MAX_STARTUP)))
    }
}

fn unreadable(error: impl std::fmt::Display) -> Problem {
    Problem::new(Code::BlobMissing, format!("cannot read the checkpoint: {error}"))
}

/// Returns up to `limit` results of `select` for the paths and sizes in a stored tar archive. Other data has no entries.
pub(super) async fn search_archive(
    app: &App,
    parts: Vec<Blob>,
    limit: usize,
    select: impl Fn(&str, u64) -> Option<String> + Send + 'static,
) -> Result<Vec<String>, Problem> {
    let mut reader = BlockingReader::of(app, parts).await?;
    let searched = run_blocking(move || {
        let found = quorate_archive::search(&mut reader, limit, select);
        reader.failure.map_or(Ok(found), Err)
    });
    searched.await.map_err(unreadable)?.map_err(unreadable)
}

/// Reads on a blocking thread. It records a failure, which a parser would take for data of another format.
pub(super) struct BlockingReader {
    inner: Box<dyn AsyncRead + Send + Unpin>,
    runtime: Handle,
    failure: Option<String>,
}

impl BlockingReader {
    pub(super) async fn of(app: &App, parts: Vec<Blob>) -> Result<Self, Problem> {
        Ok(Self {
            inner: Box::new(StreamReader::new(app.blobs().read_parts(parts, 0).await?)),
            runtime: Handle::current(),
            failure: None,
        })
    }
}

impl Read for BlockingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.runtime.block_on(self.inner.read(buffer));
        read.inspect_err(|error| self.failure = Some(error.to_string()))
    }
}
