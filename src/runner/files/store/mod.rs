//! Where a container keeps state directories. They belong to replicas, so they keep their paths and outlast placements.
//!
//! ```text
//! DATA/agents/replicas/AGENT-ORDINAL/     state/, files/, state.json; and `owner` and venv/ while a placement uses it
//! DATA/agents/tmp/HASH/                   its `$TMPDIR` for that time
//! DATA/agents/set-aside/NAME-ORDINAL.N/   the same for an unsaved directory that its replica no longer uses
//! DATA/agents/evicted/                    cached directories that are being deleted
//! DATA/agents/originals/                  the image's files, in a container that one replica has to itself
//! DATA/agents/PLACEMENT/replica           the name of the placement's entry in `replicas`
//! ```
//!
//! A directory with unsaved changes is deleted only after its agent has been. A saved one stays in the [`cache`]. All functions block.

pub(crate) mod cache;
pub(crate) mod marker;

use std::{
    collections::HashSet,
    ffi::OsString,
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use self::marker::Marker;
use crate::{
    agents::{dirs::passable, removal},
    files::{
        disk::{
            DIR,
            dir::{Dir, allow},
            entries,
            flush::sync_dir,
            ignore_absent,
        },
        kept::{COMPLETE, FILES, SAVED_FILES, image::ImageDir, written::has_own_files},
    },
    model::{DirectoryStatus, ReplicaId},
    save_format::block_id,
};

/// The file that `QUORATE_CHECKPOINT` names, in a placement's home.
pub(crate) const CHECKPOINT_FILE: &str = "checkpoint";

/// The directories that a replica's processes get beside their files. They are in no save, and end with the placement.
pub(crate) const TMP: &str = "tmp";
pub(crate) const VENV: &str = "venv";

/// The directory with the entries of all replicas, beside the placements' homes.
pub(crate) const REPLICAS: &str = "replicas";

const OWNER: &str = "owner";
const CLAIM: &str = "replica";

/// With this many directories set aside, the container starts no replica that would need a new one.
const MAX_SET_ASIDE: usize = 256;

/// The state directories of one runner.
#[derive(Debug)]
pub(crate) struct StateStore {
    replicas: PathBuf,
    aside: PathBuf,
    /// The entries that this process has claimed and not released. A scan for unused entries skips them without asking the disk.
    ///
    /// It is locked while a directory changes its owner or its place. A placement can start while its predecessor is being removed.
    claimed: Mutex<HashSet<OsString>>,
}

impl StateStore {
    /// The store in the directory that also has the placements' homes.
    pub(crate) fn new(agents: &Path) -> Self {
        Self {
            replicas: agents.join(REPLICAS),
            aside: agents.join("set-aside"),
            claimed: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<OsString>> {
        self.claimed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The entries that may have no owner.
    fn unclaimed(&self) -> Vec<PathBuf> {
        let mut all = Vec::from_iter(entries(&self.replicas));
        let claimed = self.lock();
        all.retain(|entry| !claimed.contains(entry.as_os_str()));
        all
    }

    pub(crate) fn entry(&self, replica: ReplicaId) -> PathBuf {
        self.replicas
            .join(format!("{}-{}", replica.agent, replica.ordinal))
    }

    /// The parent of a placement's state directory. A runner before version 0.3 used the placement's home.
    pub(crate) fn parent(&self, home: &Path, replica: ReplicaId) -> PathBuf {
        if home.join(marker::FILE).exists() {
            home.to_owned()
        } else {
            self.entry(replica)
        }
    }

    /// Whether the directory in `parent`, or the kept files beside it, may have anything that their replica wrote. Blocks.
    pub(crate) fn has_files(parent: &Path) -> bool {
        entries(&parent.join(DIR)).next().is_some() || has_own_files(parent)
    }

    /// Whether the placement with this home has a state directory.
    pub(crate) fn is_used_by(home: &Path) -> bool {
        home.join(CLAIM).exists() || home.join(marker::FILE).exists()
    }

    /// The value of `$QUORATE_STATE_DIR`.
    pub(crate) fn path(&self, home: &Path, replica: ReplicaId) -> PathBuf {
        self.parent(home, replica).join(DIR)
    }

    /// The directory with a replica's code and home, if it keeps them.
    pub(crate) fn files(&self, replica: ReplicaId) -> PathBuf {
        self.entry(replica).join(FILES)
    }

    /// A replica's `$TMPDIR`. It has a short path, because programs create sockets in it, whose paths may have only 107 bytes.
    pub(crate) fn tmp(&self, entry: &Path) -> PathBuf {
        let hash = block_id(file_name(entry).as_bytes());
        let name = String::from_iter(hash[..6].iter().map(|byte| format!("{byte:02x}")));
        self.replicas.with_file_name(TMP).join(name)
    }

    /// Makes all other replicas restore their saves, because the files that they share with `entry` are about to change.
    pub(crate) fn invalidate_others(&self, entry: &Path) -> io::Result<()> {
        self.evict_all(|_| true);
        let mut others = entries(&self.replicas).filter(|other| other != entry);
        others.try_for_each(|other| ignore_absent(fs::remove_file(other.join(marker::FILE))))
    }

    /// The directory with the image's version of the files that a replica may change.
    pub(crate) fn originals(&self) -> PathBuf {
        self.replicas.with_file_name("originals")
    }

    /// Whether a replica other than that of `entry` has unsaved changes, and may return to them.
    pub(crate) fn has_other_unsaved(&self, entry: &Path) -> bool {
        entries(&self.replicas)
            .any(|other| other != entry && Marker::read(&other).is_some_and(|one| one.dirty))
    }

    /// The place of the directories that were set aside, if there are any.
    pub(crate) fn set_aside_path(&self) -> Option<&Path> {
        entries(&self.aside).next().map(|_| self.aside.as_path())
    }

    /// The user that the files of a replica belong to, if it has any here.
    pub(crate) fn user_of(&self, replica: ReplicaId) -> Option<u32> {
        Some(self.entry(replica).join(DIR).symlink_metadata().ok()?.uid())
    }

    /// Whether a replica's entry may be overwritten for the placement with this home: no other one uses it, and it is saved.
    pub(crate) fn is_spare(&self, home: &Path, replica: ReplicaId) -> bool {
        let entry = self.entry(replica);
        let is_taken = fs::read_to_string(entry.join(OWNER)).is_ok_and(|owner| owner != file_name(home));
        !is_taken && Marker::read(&entry).is_none_or(|marker| !marker.dirty)
    }

    /// Makes a placement without a process the owner of its replica's entry, and returns the entry. Only the runner can enter it.
    pub(crate) fn claim(&self, home: &Path, replica: ReplicaId) -> io::Result<PathBuf> {
        let mut claimed = self.lock();
        let entry = self.entry(replica);
        let is_legacy = home.join(marker::FILE).exists();
        if !is_legacy && !entry.exists() && entries(&self.aside).count() >= MAX_SET_ASIDE {
            let aside = self.aside.display();
            return Err(io::Error::other(format!(
                "{MAX_SET_ASIDE} unsaved directories are in {aside}; delete some of them"
            )));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(home)?;
        passable(&self.replicas)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&entry)?;
        close(&entry)?;
        fs::write(home.join(CLAIM), file_name(&entry))?;
        fs::write(entry.join(OWNER), file_name(home))?;
        claimed.insert(entry.clone().into());
        if is_legacy {
            // The marker moves last, so an interrupted move is completed by the next claim.
            if home.join(DIR).exists() {
                self.clear(&entry)?;
                fs::rename(home.join(DIR), entry.join(DIR))?;
            }
            fs::rename(home.join(marker::FILE), entry.join(marker::FILE))?;
        }
        Ok(entry)
    }

    /// Empties a claimed entry. A directory with unsaved changes is set aside.
    pub(crate) fn clear(&self, entry: &Path) -> io::Result<()> {
        self.unmark(entry)?;
        ignore_absent(removal::remove(&entry.join(FILES)))?;
        ignore_absent(removal::remove(&entry.join(DIR)))
    }

    /// As [`Self::clear`], but saved files stay for a restore to reuse. They are all in the state directory, as in a save.
    /// Returns the place of the files if it has set them aside.
    pub(crate) fn reopen(&self, entry: &Path) -> io::Result<Option<PathBuf>> {
        let aside = self.unmark(entry)?;
        ignore_absent(fs::remove_file(entry.join(COMPLETE)))?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(entry.join(DIR))?;
        let state = Dir::open_to_change(&entry.join(DIR))?;
        state.0.set_permissions(Permissions::from_mode(0o700))?;
        // The program may have taken that name.
        if fs::rename(entry.join(FILES), state.at(SAVED_FILES)).is_err() {
            ignore_absent(removal::remove(&entry.join(FILES)))?;
        }
        Ok(aside)
    }

    fn unmark(&self, entry: &Path) -> io::Result<Option<PathBuf>> {
        let aside = self.set_aside(entry)?;
        ignore_absent(fs::remove_file(entry.join(marker::FILE)))?;
        ImageDir::forget_all(entry)?;
        // After a power cut, the marker must not describe a directory that is partly changed.
        sync_dir(entry).map(|()| aside)
    }

    /// Moves the directory in `parent` to those that are set aside, if it has unsaved changes. Returns its new parent.
    fn set_aside(&self, parent: &Path) -> io::Result<Option<PathBuf>> {
        let is_unsaved = |marker: &Marker| marker.dirty && Self::has_files(parent);
        let Some(marker) = Marker::read(parent).filter(is_unsaved) else {
            return Ok(None);
        };
        let name = marker.origin.as_ref().map_or_else(
            || file_name(parent),
            |from| format!("{}-{}", from.agent, from.replica.ordinal),
        );
        let to = self.aside.join(format!("{name}.{:08x}", rand::random::<u32>()));
        DirBuilder::new().recursive(true).mode(0o700).create(&to)?;
        let moved = marker
            .write(&to)
            .and_then(|()| ignore_absent(fs::rename(parent.join(DIR), to.join(DIR))));
        moved.inspect_err(|_| drop(removal::remove(&to)))?;
        ignore_absent(fs::rename(parent.join(FILES), to.join(FILES)))?;
        tracing::warn!(dir = %to.display(), "set aside an unsaved state directory that its replica no longer uses");
        Ok(Some(to))
    }

    /// Ends a placement's claim before its home is deleted. An incomplete directory is moved there, and any other stays.
    ///
    /// # Errors
    /// The home may still contain unsaved files.
    pub(crate) fn release(&self, home: &Path) -> io::Result<()> {
        let mut claimed = self.lock();
        self.set_aside(home)?;
        let Ok(entry) = fs::read_to_string(home.join(CLAIM)).map(|name| self.replicas.join(name)) else {
            return Ok(());
        };
        if fs::read_to_string(entry.join(OWNER)).ok() != Some(file_name(home)) {
            return Ok(());
        }
        claimed.remove(entry.as_os_str());
        ignore_absent(allow(&self.tmp(&entry), 0o700))?;
        ignore_absent(fs::rename(self.tmp(&entry), home.join("released-tmp")))?;
        if Marker::read(&entry).is_some_and(|marker| marker.dirty || marker.last_save.is_some()) {
            // Its user may be one that other agents have too.
            close(&entry)?;
            ignore_absent(fs::rename(entry.join(VENV), home.join("released-venv")))?;
            fs::remove_file(entry.join(OWNER))
        } else {
            fs::rename(&entry, home.join("released"))?;
            drop(claimed);
            // A power cut must not undo the move once the deletion has begun.
            sync_dir(&self.replicas)
        }
    }

    /// The unsaved directories that no placement uses, including those that are set aside.
    pub(crate) fn unused(&self) -> Vec<(PathBuf, Marker)> {
        let all = self.unclaimed().into_iter().chain(entries(&self.aside));
        all.filter_map(|entry| Some((entry.clone(), unused_marker(&entry).filter(|one| one.dirty)?)))
            .collect()
    }

    /// Acts on the managers' response about an unused directory, unless a placement has claimed it meanwhile.
    pub(crate) fn settle(&self, entry: &Path, marker: &Marker, status: DirectoryStatus) -> io::Result<()> {
        let lock = self.lock();
        if unused_marker(entry).as_ref() != Some(marker) {
            return Ok(());
        }
        match status {
            DirectoryStatus::Superseded if entry.starts_with(&self.replicas) => drop(self.set_aside(entry)?),
            DirectoryStatus::Current | DirectoryStatus::Superseded => return Ok(()),
            // Agent ids are not reused, so nothing claims it during the removal, which may take long.
            DirectoryStatus::Deleted => drop(lock),
        }
        removal::remove(entry)
    }
}

fn unused_marker(entry: &Path) -> Option<Marker> {
    if entry.join(OWNER).exists() {
        return None;
    }
    Marker::read(entry)
}

fn close(entry: &Path) -> io::Result<()> {
    fs::set_permissions(entry, Permissions::from_mode(0o700))
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AgentId;

    const REPLICA: ReplicaId = ReplicaId {
        agent: AgentId(1),
        ordinal: 1,
    };

    /// Writes a directory with one file, and a marker as version 0.2 does.
    fn fill(parent: &Path, dirty: bool) {
        fs::create_dir_all(parent.join(DIR)).unwrap();
        fs::write(parent.join("state/notes"), "friday").unwrap();
        let marker = format!(r#"{{"boot": "b", "epoch": 5, "base": 3, "dirty": {dirty}}}"#);
        fs::write(parent.join(marker::FILE), marker).unwrap();
    }

    #[test]
    fn the_directory_of_an_older_runner_moves_to_its_replica_and_outlasts_its_placement() {
        let dir = tempfile::tempdir().unwrap();
        let (store, [first, second]) = (
            StateStore::new(dir.path()),
            ["p-1", "p-2"].map(|id| dir.path().join(id)),
        );
        fill(&first, true);
        assert_eq!(store.path(&first, REPLICA), first.join(DIR));
        let entry = store.claim(&first, REPLICA).unwrap();
        assert!(store.path(&first, REPLICA).join("notes").exists() && !first.join(DIR).exists());
        store.release(&first).unwrap();
        let (_, marker) = store.unused().pop().unwrap();

        store.claim(&second, REPLICA).unwrap();
        fill(&entry, false);
        // Neither a late release nor a late response affects the new owner.
        store.release(&first).unwrap();
        store.settle(&entry, &marker, DirectoryStatus::Deleted).unwrap();
        assert!(entry.join("state/notes").exists());
        store.release(&second).unwrap();
        assert!(!entry.exists() && store.set_aside_path().is_none());
    }

    #[test]
    fn a_directory_with_an_unreadable_marker_is_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::new(dir.path());
        let entry = store.claim(&dir.path().join("p-1"), REPLICA).unwrap();
        fill(&entry, false);
        fs::write(entry.join(marker::FILE), "{").unwrap();
        store.clear(&entry).unwrap();
        assert!(entries(store.set_aside_path().unwrap()).any(|one| one.join("state/notes").exists()));
    }

    #[test]
    fn a_full_store_takes_no_new_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (store, home) = (StateStore::new(dir.path()), dir.path().join("p-1"));
        for _ in 0..MAX_SET_ASIDE {
            fill(&home, true);
            store.release(&home).unwrap();
        }
        let error = store.claim(&dir.path().join("p-2"), REPLICA).unwrap_err();
        assert!(error.to_string().contains("256 unsaved directories"), "{error}");
    }
}
