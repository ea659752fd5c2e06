//! Where a runner keeps what belongs to its placements.
//!
//! ```text
//! DATA/agents/PLACEMENT/    work/, tmp/, code/, checkpoint, run.json, ending: until the placement leaves
//! DATA/agents/replicas/     the state directories; see `files::store`
//! DATA/agents/bundles/      the unpacked bundles, shared by all placements
//! DATA/logs/PLACEMENT/      output.log, output.log.1, *.cursor         for a while after that
//! DATA/logs/.changed/       an empty file for each log that has grown since its last upload
//! MEMORY/PLACEMENT/         keeper.sock, api.sock, listen/, configs/, secrets/  while it has a process
//! MEMORY/lease
//! ```
//!
//! `DATA/agents` may be a link; see `isolation::view`.
//!
//! `MEMORY` is below `/dev/shm`. The next start of this runner finds it again, and a runner with a copy of the data
//! directory does not: so that one can neither take up these agents nor renew their lease.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use nix::unistd::Uid;

use super::removal;
use crate::{
    isolation::view,
    model::{AgentId, PlacementId},
    process::{output::Archive, shim_link::ShimExit},
    security::files::AGENTS_DIR,
};

const SHARED_MEMORY: &str = "/dev/shm";

/// Holds a random number, so that a data directory that was made anew is another one even with the same inodes.
const MEMORY_ID: &str = "memory-id";

/// Cheap to clone. Whatever touches a directory blocks.
#[derive(Debug, Clone)]
pub(crate) struct Dirs {
    pub agents: PathBuf,
    pub logs: PathBuf,
    memory: PathBuf,
    archive: Archive,
}

impl Dirs {
    /// Those of a data directory. `lock` tells the lock on it from that on any copy. `owns_root` means that the container has no
    /// other runner, so that this one may keep its agents' files outside the data directory.
    ///
    /// # Errors
    /// When the data directory can't be written.
    pub(crate) fn claim(data: &Path, lock: u64, owns_root: bool) -> io::Result<Self> {
        let known = fs::read_to_string(data.join(MEMORY_ID))
            .ok()
            .and_then(|text| text.parse().ok());
        let id: u64 = known.unwrap_or_else(rand::random);
        if known.is_none() {
            fs::write(data.join(MEMORY_ID), id.to_string())?;
        }
        let mut memory = Path::new(SHARED_MEMORY).join(format!("quorate-{:016x}", id ^ lock));
        if let Err(error) = passable(&memory) {
            tracing::warn!(dir = %memory.display(), %error, "cannot use shared memory; agents cannot receive secrets as files");
            memory = data.join("run");
            passable(&memory)?;
        }
        let agents = data.join(AGENTS_DIR);
        DirBuilder::new().recursive(true).mode(0o700).create(&agents)?;
        if owns_root && let Err(error) = view::relocate(&agents) {
            tracing::debug!(%error, "cannot move the agents' directory to its standard path");
        }
        if agents.is_symlink() && Uid::effective().is_root() {
            // Agents' own users may need the old path, and `run`.
            fs::set_permissions(data, Permissions::from_mode(0o711))?;
        }
        let dirs = Self {
            agents: agents.canonicalize()?,
            logs: data.join("logs"),
            memory,
            archive: Archive::default(),
        };
        dirs.warn_of_old_homes();
        let left = placements_in(&dirs.logs)
            .into_iter()
            .filter(|id| !dirs.home(*id).exists());
        left.for_each(|id| dirs.archive.keep(dirs.log(id)));
        // Shims may have been killed with the last runner, and no manager may ever say what is to become of these.
        let unkept = placements_in(&dirs.memory)
            .into_iter()
            .filter(|id| !ShimExit::has_keeper(&dirs.home(*id)));
        unkept.for_each(|id| dirs.clear_memory(id));
        Ok(dirs)
    }

    /// Release `0d13ebb` named an agent's working directory after the agent. Those directories are left alone.
    fn warn_of_old_homes(&self) {
        for entry in fs::read_dir(&self.agents).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().parse::<AgentId>().is_ok() {
                let dir = entry.path();
                tracing::warn!(dir = %dir.display(), "an agent's files from release 0d13ebb remain in this directory; the agent now has a new working directory (see docs/upgrading.md)");
            }
        }
    }

    pub(crate) fn home(&self, id: PlacementId) -> PathBuf {
        self.agents.join(id.to_string())
    }

    pub(crate) fn log(&self, id: PlacementId) -> PathBuf {
        self.logs.join(id.to_string())
    }

    pub(crate) fn memory(&self, id: PlacementId) -> PathBuf {
        self.memory.join(id.to_string())
    }

    pub(crate) fn lease(&self) -> PathBuf {
        self.memory.join("lease")
    }

    /// Whether what is kept in [`Self::memory`] reaches no disk.
    pub(super) fn has_memory(&self) -> bool {
        self.memory.starts_with(SHARED_MEMORY)
    }

    /// The placements that have a directory.
    pub(crate) fn placements(&self) -> Vec<PlacementId> {
        placements_in(&self.agents)
    }

    /// Removes the sockets, configs and secrets of a placement that has no process.
    pub(super) fn clear_memory(&self, id: PlacementId) {
        // The agent can write to `listen`, and so make it as deep as it likes.
        complain(&self.memory(id), removal::remove(&self.memory(id)));
    }

    /// Removes what a placement has left, but for its log.
    pub(super) fn vacate(&self, id: PlacementId) {
        self.clear_memory(id);
        complain(&self.home(id), removal::remove(&self.home(id)));
        self.archive.keep(self.log(id));
    }

    /// Gives the memory back, once no agent runs.
    pub(crate) fn release(&self) {
        complain(&self.memory, fs::remove_dir_all(&self.memory));
    }
}

/// Makes a directory of this user's that others may pass through, and see nothing of.
///
/// # Errors
/// When it can't be made, or somebody else has put something in its place.
pub(crate) fn passable(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = fs::symlink_metadata(dir)?;
    if !found.is_dir() || found.uid() != Uid::effective().as_raw() {
        return Err(io::Error::other(
            "the path is not a directory owned by the runner's user",
        ));
    }
    fs::set_permissions(dir, Permissions::from_mode(0o711))
}

pub(crate) fn placements_in(dir: &Path) -> Vec<PlacementId> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut ids: Vec<_> = all
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    ids.sort_unstable();
    ids
}

fn complain(dir: &Path, removed: io::Result<()>) {
    if let Some(error) = removed
        .err()
        .filter(|error| error.kind() != io::ErrorKind::NotFound)
    {
        tracing::warn!(dir = %dir.display(), %error, "cannot remove a directory");
    }
}
