//! Reads the dirty paths of a state directory into its draft. Everything here blocks.
//!
//! The program may change the directory meanwhile. That never fails a scan: it raises events, and the next scan corrects the draft.
//! Sockets, pipes and devices are left out.

mod directory;
mod fingerprints;
mod logs;
mod marks;
mod regular;
mod slow;
mod wal;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs::File,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use rustix::{
    fs::{FileType, Stat, readlinkat},
    io::Errno,
};

use self::{fingerprints::Fingerprints, logs::Logs, slow::SlowReads, wal::Wal};
use super::{draft::Draft, limits::Survey};
use crate::{
    archive::{MAX_ATTRIBUTE_BYTES, MAX_PATH_BYTES},
    files::{
        changes::{Check, tick::Tick, usage::Mapping, watch::Subscription},
        disk::{
            flush::Flush,
            metadata::{self, Attributes},
            nofollow::{self, Stamp},
        },
        kept::{
            index::DELETED,
            scope::{Scope, decides_cache},
        },
    },
    save_format::{Details, Entry, Owner, Totals},
};

/// The deepest nesting of directories. Each level holds an open file.
pub(crate) const MAX_DEPTH: usize = 100;

/// A scan that has added this much counts all entries before it reads on, so that it does not read gigabytes in vain.
const SURVEY_AFTER_BYTES: u64 = 256 << 20;
const SURVEY_AFTER_ENTRIES: usize = 50_000;

/// Why a directory cannot be saved.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// It exceeds a limit on its size.
    TooLarge,
    Other(String),
}

fn refused(path: &Path, problem: impl std::fmt::Display) -> ScanError {
    let path: String = path.to_string_lossy().chars().take(200).collect();
    ScanError::Other(format!(
        "{:?} {problem}",
        if path.is_empty() { "." } else { &path }
    ))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> ScanError {
    move |error| refused(path, format_args!("cannot be read or copied: {error}"))
}

/// A file as it was last read.
#[derive(Clone, Copy)]
struct Seen {
    stamp: Stamp,
    is_settled: bool,
    /// Whether a write through an existing mapping will change the stamp too.
    is_clean: bool,
    /// Whether it was read with this stamp after a close, so that another close is no sign of a write.
    was_closed: bool,
    scan: u64,
}

/// A state directory, and what is known of its entries.
pub(crate) struct Scanner {
    pub root: PathBuf,
    pub scope: Arc<Scope>,
    pub draft: Draft,
    pub watch: Subscription,
    /// The files and directories whose changes were read, and may not be on the disk yet.
    pub flush: Flush,
    /// The number of changed files that only an audit found.
    pub missed: u32,
    /// The directories that are left out because they have a cache tag. They are watched, because they may become environments.
    pub caches: BTreeSet<Arc<Path>>,
    /// When the last inspection of the processes began.
    pub inspected: SystemTime,
    /// The same, if the file systems take their times from this machine's clock and show each write through a new mapping.
    pub tick: Option<Tick>,
    /// The mapped files on which that inspection found no page fault in progress.
    pub cleanable: BTreeMap<u64, Mapping>,
    /// The files that were read since this was last emptied.
    pub recently_read: BTreeSet<u64>,
    pub slow_reads: SlowReads,
    /// The size of the tree at the start of the current scan, until that has made a survey.
    unsurveyed: Option<Totals>,
    /// The modification times of directories that differ from the draft's. They start no save, and join the next one.
    times: BTreeMap<Arc<Path>, Duration>,
    dirty: BTreeMap<Arc<Path>, Check>,
    logs: Logs,
    seen: HashMap<Arc<Path>, Seen>,
    fingerprints: HashMap<Arc<Path>, Fingerprints>,
    wals: HashMap<Arc<Path>, Wal>,
    /// The file whose content was read last.
    last_read: Option<Arc<Path>>,
    /// The names of each inode in `seen`.
    names: BTreeSet<(u64, Arc<Path>)>,
    /// The number of the current scan, and the bytes that it has read.
    scan: u64,
    bytes_read: u64,
    /// The files whose other names the current scan has marked.
    linked: BTreeSet<(u64, Check)>,
}

impl Scanner {
    pub(crate) fn new(root: PathBuf, scope: Scope, draft: Draft, watch: Subscription) -> Self {
        Self {
            root,
            scope: Arc::new(scope),
            draft,
            watch,
            flush: Flush::default(),
            missed: 0,
            caches: BTreeSet::new(),
            inspected: SystemTime::now(),
            tick: None,
            cleanable: BTreeMap::new(),
            recently_read: BTreeSet::new(),
            slow_reads: SlowReads::default(),
            unsurveyed: None,
            times: BTreeMap::new(),
            dirty: BTreeMap::new(),
            logs: Logs::default(),
            seen: HashMap::new(),
            fingerprints: HashMap::new(),
            wals: HashMap::new(),
            last_read: None,
            names: BTreeSet::new(),
            scan: 0,
            bytes_read: 0,
            linked: BTreeSet::new(),
        }
    }

    /// The canonical paths of the saved directories.
    pub(crate) fn roots(&self) -> Vec<&Path> {
        let places = self.scope.places().map(|(_, path)| path);
        places.chain([&*self.root]).collect()
    }

    /// Drops the draft's changes, so that the next scan reads them again.
    pub(crate) fn discard(&mut self) {
        for path in self.draft.discard() {
            self.forget(&path);
            if self.draft.tree().get(&path).is_none() {
                self.watch.unwatch(&path);
            }
            self.mark(path, Check::Stamp);
        }
    }

    /// Brings the dirty paths up to date, and returns the number of bytes that it read.
    pub(crate) fn scan(&mut self) -> Result<u64, ScanError> {
        let root = nofollow::open_root(&self.root).map_err(failed(Path::new("")))?;
        (self.scan, self.bytes_read) = (self.scan + 1, 0);
        // No watched parent reports a change of their owners or permissions.
        for name in Vec::<Arc<Path>>::from_iter(self.scope.places().map(|(name, _)| name.into())) {
            self.mark(name, Check::Mode);
        }
        if self.watch.watch_root(&root) && self.scan > 1 {
            self.mark_all(Check::Stamp);
        }
        self.linked.clear();
        self.unsurveyed = Some(self.draft.tree().totals());
        while let Some((path, check)) = self.dirty.pop_first() {
            self.visit_dirty(&root, &path, check)
                .inspect_err(|_| self.mark(path, check))?;
        }
        Ok(self.bytes_read)
    }

    fn visit_dirty(&mut self, root: &File, path: &Arc<Path>, check: Check) -> Result<(), ScanError> {
        let Some(above) = path.parent() else {
            return self.visit_children(root, path, check);
        };
        let has_parent = above.as_os_str().is_empty()
            || matches!(self.draft.tree().get(above), Some(Entry::Directory { .. }));
        match self.scope.open_parent(root, path).map_err(failed(path))? {
            Some(_) if self.caches.contains(above) && decides_cache(path) => {
                self.mark(above.into(), Check::Content)
            }
            Some(parent) if has_parent && decides_cache(path) && self.scope.is_cache(&parent, above) => {
                self.mark(above.into(), Check::Mode)
            }
            Some(parent) if has_parent => {
                self.visit(&parent, path, check)?;
                let found = rustix::fs::fstat(&parent).map_err(|error| failed(path)(error.into()))?;
                self.note_time(above, &found);
                nofollow::await_renames(&parent).map_err(failed(path))?;
            }
            // The parent has been moved or removed, and its event may not be queued yet.
            None if has_parent => self.mark(above.into(), Check::Content),
            // If the parent appears, all of it is read.
            _ => {}
        }
        Ok(())
    }

    fn visit_children(&mut self, dir: &File, path: &Arc<Path>, check: Check) -> Result<(), ScanError> {
        self.watch.watch(dir, path);
        let names = self.scope.list(dir, path).map_err(failed(path))?;
        // This passes over the whole subtree, so it compares bytes instead of parsing path components.
        let prefix = path.join("").into_os_string();
        let below = self.draft.tree().after(path).map_while(|(entry, _)| {
            Some((
                entry,
                entry.as_os_str().as_bytes().strip_prefix(prefix.as_bytes())?,
            ))
        });
        let is_listed = |child: &[u8]| names.binary_search_by(|name| name.as_bytes().cmp(child)).is_ok();
        let gone = below.filter(|(_, rest)| !rest.contains(&b'/') && !is_listed(rest));
        for gone in Vec::from_iter(gone.map(|(entry, _)| entry.clone())) {
            self.set(dir, &gone, None)?;
        }
        for name in &names {
            self.visit(dir, &path.join(name).into(), check)?;
        }
        nofollow::await_renames(dir).map_err(failed(path))
    }

    fn visit(&mut self, parent: &File, path: &Arc<Path>, check: Check) -> Result<(), ScanError> {
        let name = &self.scope.locate(path);
        let found = nofollow::stat(parent, name).map_err(failed(path))?;
        // Most files of a sweep end here. Only a WAL index can drop out of the save while its stamp stays the same.
        if let Some((FileType::RegularFile, stat)) = &found
            && check <= Check::Stamp
            && !name.as_bytes().ends_with(b"-shm")
            && self
                .seen
                .get(path)
                .is_some_and(|seen| seen.is_settled && seen.stamp == Stamp::of(stat))
        {
            return Ok(());
        }
        let entry = match found {
            _ if self
                .scope
                .excludes(path, matches!(found, Some((FileType::Directory, _)))) =>
            {
                None
            }
            Some((FileType::Directory, _)) => return self.visit_directory(parent, name, path, check),
            Some((FileType::RegularFile, stat)) if !nofollow::is_sqlite_index(parent, name) => {
                return self.visit_file(parent, name, path, &stat, check);
            }
            Some((FileType::Symlink, stat))
                if !self
                    .scope
                    .is_original(parent, path, &stat)
                    .map_err(failed(path))? =>
            {
                match readlinkat(parent, name, Vec::new()) {
                    // It is no longer a link.
                    Err(Errno::INVAL | Errno::NOENT) => None,
                    Err(error) => return Err(failed(path)(error.into())),
                    Ok(target) => Some(Entry::Link {
                        target: target.into_bytes().into(),
                        owner: self.owner_of(path, &stat),
                        details: Details {
                            seconds: metadata::modified(&stat).as_secs(),
                            nanos: metadata::modified(&stat).subsec_nanos(),
                            ..Details::default()
                        },
                    }),
                }
            }
            None if self.scope.is_bundled(path) => Some(Entry::Link {
                target: DELETED.into(),
                owner: Owner::default(),
                details: Details::default(),
            }),
            _ => None,
        };
        self.set(parent, path, entry)
    }

    fn owner_of(&self, path: &Path, stat: &Stat) -> Owner {
        match self.scope.has_owner(path) {
            true => (stat.st_uid, stat.st_gid),
            false => Owner::default(),
        }
    }

    /// The extended attributes of an open entry. On a file system without any, it keeps those that it was saved with.
    fn attributes_of(&self, file: &File, path: &Path) -> Result<Attributes, ScanError> {
        let found = metadata::attributes(file).map_err(failed(path))?;
        match self
            .draft
            .tree()
            .get(path)
            .map(|entry| &entry.details().attributes)
        {
            Some(saved) if *saved != found && !metadata::stores_attributes(file) => Ok(saved.clone()),
            _ => Ok(found),
        }
    }

    fn set(&mut self, parent: &File, path: &Arc<Path>, entry: Option<Entry>) -> Result<(), ScanError> {
        let target = entry.as_ref().map_or(0, |entry| entry.target().len());
        if entry.is_some() && path.as_os_str().len().max(target) > MAX_PATH_BYTES {
            self.forget(path);
            return Err(refused(path, "has a path or link target of more than 1024 bytes"));
        }
        if entry
            .as_ref()
            .is_some_and(|entry| entry.details().attribute_bytes() > MAX_ATTRIBUTE_BYTES)
        {
            self.forget(path);
            return Err(refused(path, "has more than 48 KiB of extended attributes"));
        }
        if !matches!(entry, Some(Entry::Directory { .. })) {
            self.watch.unwatch(path);
            self.forget_directories(path);
            for below in Vec::from_iter(self.draft.tree().below(path).cloned()) {
                self.watch.unwatch(&below);
                self.forget(&below);
                self.draft.set(&below, None);
            }
        }
        let is_file = matches!(entry, Some(Entry::File(_)));
        if !is_file {
            self.forget(path);
        }
        if self.draft.set(path, entry) && !is_file {
            self.flush.add(parent);
        }
        let totals = self.draft.tree().totals();
        let has_grown = |before: &mut Totals| {
            totals.bytes > before.bytes + SURVEY_AFTER_BYTES
                || totals.entries > before.entries + SURVEY_AFTER_ENTRIES
        };
        let is_too_large =
            self.unsurveyed.take_if(has_grown).is_some() && Survey::of(self).excess().is_some();
        (totals.fit_during_change() && !is_too_large)
            .then_some(())
            .ok_or(ScanError::TooLarge)
    }

    fn remember(&mut self, path: &Arc<Path>, seen: Seen) {
        if self
            .seen
            .get(path)
            .is_none_or(|old| old.stamp.inode != seen.stamp.inode)
        {
            self.forget(path);
            self.names.insert((seen.stamp.inode, path.clone()));
        }
        self.seen.insert(path.clone(), seen);
    }

    fn forget(&mut self, path: &Arc<Path>) {
        if let Some(Seen { stamp, .. }) = self.seen.remove(path) {
            self.names.remove(&(stamp.inode, path.clone()));
            self.fingerprints.remove(path);
            self.wals.remove(path);
            self.slow_reads.forget(path);
            // It may have been written through this name before the name was removed.
            self.mark_other_names(stamp.inode, Check::Stamp);
        }
    }
}
