//! Brings one directory of a draft up to date.

use std::{ffi::OsStr, fs::File, mem, path::Path, sync::Arc};

use rustix::fs::{FileType, Stat};

use super::{MAX_DEPTH, ScanError, Scanner, failed, refused};
use crate::{
    archive::PERMISSION_BITS,
    files::{
        changes::Check,
        disk::{metadata, nofollow},
        kept::volumes::is_in_volume,
    },
    save_format::{Details, Entry},
};

impl Scanner {
    pub(super) fn visit_directory(
        &mut self,
        parent: &File,
        name: &OsStr,
        path: &Arc<Path>,
        check: Check,
    ) -> Result<(), ScanError> {
        let opened = nofollow::open(parent, name, FileType::Directory).map_err(failed(path))?;
        let Some((dir, stat)) = opened else {
            return self.set(parent, path, None);
        };
        if self.scope.is_cache(&dir, path) {
            self.set(parent, path, None)?;
            self.watch.watch(&dir, path);
            // uv writes the tag before `pyvenv.cfg`, which may have come before the watch.
            if self.scope.is_cache(&dir, path) {
                self.caches.insert(path.clone());
                return Ok(());
            }
        }
        self.caches.remove(path);
        if path.components().count() > MAX_DEPTH {
            return Err(refused(path, "is nested more than 100 directories deep"));
        }
        // A restore would take it for a volume that is no longer mounted, and leave it out.
        if is_in_volume(path) && !self.scope.places().any(|(name, _)| path.starts_with(name)) {
            return Err(refused(path, "has a name that is reserved for volumes"));
        }
        let old = self.draft.tree().get(path);
        let old_directory = old.filter(|old| matches!(old, Entry::Directory { .. }));
        let time = old_directory.map_or(metadata::modified(&stat), |old| {
            old.modified().unwrap_or_default()
        });
        let new = Entry::Directory {
            mode: stat.st_mode & PERMISSION_BITS,
            owner: self.owner_of(path, &stat),
            details: Details {
                seconds: time.as_secs(),
                nanos: time.subsec_nanos(),
                inode: 0,
                attributes: self.attributes_of(&dir, path)?,
            },
        };
        let was_directory = old_directory.is_some();
        if old != Some(&new) || check == Check::Content {
            self.flush.add(&dir);
        }
        self.set(parent, path, Some(new))?;
        self.note_time(path, &stat);
        if check == Check::Mode && was_directory {
            return Ok(());
        }
        self.visit_children(&dir, path, check)
    }

    /// Remembers a directory's time for the next save. Merely reading an SQLite database changes it, so it is no change by itself.
    pub(super) fn note_time(&mut self, path: &Path, stat: &Stat) {
        let time = metadata::modified(stat);
        match self.draft.tree().get(path) {
            Some(entry) if entry.modified() != Some(time) => self.times.insert(path.into(), time),
            _ => self.times.remove(path),
        };
    }

    /// Adds the times of directories to a draft that is about to be saved.
    pub(crate) fn add_times(&mut self) {
        for (path, time) in mem::take(&mut self.times) {
            let mut entry = self.draft.tree().get(&path).cloned();
            if let Some(Entry::Directory { details, .. }) = &mut entry {
                details.seconds = time.as_secs();
                details.nanos = time.subsec_nanos();
                self.draft.set(&path, entry);
            }
        }
    }

    /// Forgets the cache directories and the times at and below a path that is no longer a saved directory.
    pub(super) fn forget_directories(&mut self, path: &Arc<Path>) {
        let caches = self
            .caches
            .range(path.clone()..)
            .take_while(|one| one.starts_with(path));
        for cache in Vec::from_iter(caches.cloned()) {
            self.watch.unwatch(&cache);
            self.caches.remove(&cache);
        }
        let times = self.times.range(path.clone()..).map(|(one, _)| one);
        for dir in Vec::from_iter(times.take_while(|one| one.starts_with(path)).cloned()) {
            self.times.remove(&dir);
        }
    }
}
