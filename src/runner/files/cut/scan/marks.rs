//! Keeps the list of dirty paths, which the next scan visits.

use std::{fs::File, path::Path, sync::Arc};

use rustix::fs::{FileType, Stat};

use super::Scanner;
use crate::{
    files::{
        changes::Check,
        disk::nofollow::{self, Stamp},
    },
    save_format::Entry,
};

impl Scanner {
    pub(crate) fn mark(&mut self, path: Arc<Path>, check: Check) {
        if !self.defer_log(&path, check) {
            check.raise(self.dirty.entry(path).or_insert(check));
        }
    }

    pub(crate) fn mark_all(&mut self, check: Check) {
        self.mark(Path::new("").into(), check);
    }

    /// Marks all names of a file, and returns whether the draft has any.
    pub(crate) fn mark_inode(&mut self, inode: u64, check: Check) -> bool {
        let names = self.names_of(inode);
        names.iter().for_each(|path| self.mark(path.clone(), check));
        !names.is_empty()
    }

    /// Marks a file if its stamp has changed since it was read, and returns whether it has.
    pub(crate) fn mark_if_changed(&mut self, inode: u64) -> bool {
        let mut has_changed = false;
        for path in self.names_of(inode) {
            if self.stamp_of(&path) != self.seen.get(&path).map(|seen| seen.stamp) {
                self.mark(path, Check::Content);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The current stamp of an entry.
    pub(crate) fn stamp_of(&self, path: &Path) -> Option<Stamp> {
        Some(Stamp::of(&self.stat_of(path)?.1))
    }

    pub(super) fn stat_of(&self, path: &Path) -> Option<(FileType, Stat)> {
        let root = nofollow::open_root(&self.root).ok()?;
        let parent = self.scope.open_parent(&root, path).ok()??;
        nofollow::stat(&parent, path.file_name()?).ok()?
    }

    /// Whether a mapped file's stamp shows every write since it was read.
    pub(crate) fn is_clean(&self, inode: u64) -> bool {
        let mut names = self.names_of(inode).into_iter();
        names.all(|path| self.seen.get(&path).is_some_and(|seen| seen.is_clean))
    }

    pub(crate) fn names_of(&self, inode: u64) -> Vec<Arc<Path>> {
        let from = self.names.range((inode, Arc::from(Path::new("")))..);
        from.take_while(|(one, _)| *one == inode)
            .map(|(_, path)| path.clone())
            .collect()
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// The last known size of the dirty files that are read in full.
    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.dirty
            .keys()
            .filter(|path| !self.wals.contains_key(*path))
            .filter_map(|path| self.draft.tree().get(path))
            .map(Entry::size)
            .sum()
    }

    /// Whether the only dirty path is an SQLite write-ahead log that was read after all other files, and has not been restarted.
    ///
    /// The draft then has a prefix of that log's commits, beside other files that have not changed since. A crash could have left that.
    pub(crate) fn has_only_newer_commits(&self) -> bool {
        let last = self.last_read.as_ref();
        let is_alone = self.dirty.len() == 1 || planted!(FilesBehindWal);
        let only = last.filter(|last| is_alone && self.dirty.contains_key(*last));
        only.and_then(|path| self.wals.get(path).zip(self.open_file(path)))
            .is_some_and(|(wal, file)| wal.is_current(&file))
    }

    fn open_file(&self, path: &Path) -> Option<File> {
        let root = nofollow::open_root(&self.root).ok()?;
        let parent = self.scope.open_parent(&root, path).ok()??;
        let (file, _) = nofollow::open(&parent, path.file_name()?, FileType::RegularFile).ok()??;
        Some(file)
    }

    /// Marks the names of a file once in a scan, however many they are.
    pub(super) fn mark_other_names(&mut self, inode: u64, check: Check) {
        if self.linked.insert((inode, check)) {
            self.mark_inode(inode, check);
        }
    }
}
