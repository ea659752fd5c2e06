//! Marks the files that a program may have changed without an event.
//!
//! | how the file is used | when it is read |
//! |---|---|
//! | through AIO or io_uring, or by a process that cannot be inspected | at each cut, during a pause |
//! | through a writable mapping | the same, until it is *clean* |
//! | through a mapping that `mprotect` could make writable | at each cut, until it is clean |
//! | open for writing on tmpfs | at each cut |
//! | open for writing, clean, or just closed on overlayfs | when its stamp has changed |
//!
//! A mapped file is clean if its pages were written back before it was read. Each later write then faults, and changes its stamp.

use std::{
    mem,
    time::{Instant, SystemTime},
};

use super::Tracker;
use crate::{
    files::changes::{Check, tick::Tick, usage::Mapping},
    process::shims::Shims,
};

impl Tracker {
    /// Marks the files that may have changed since the last inspection, or may be changing now.
    pub(super) fn inspect(&mut self, shims: Option<&Shims>) {
        self.inspected = Instant::now();
        let (scanner, shims) = (&mut self.scanner, shims.map(Shims::all).unwrap_or_default());
        scanner.inspected = SystemTime::now();
        scanner.tick = (!self.file_systems.keeps_pages_writable).then(Tick::now);
        let usage = self.usage.renew(&scanner.roots(), shims);
        let before = mem::replace(&mut self.usage, usage);
        scanner.classify_logs(&self.usage);
        self.findings.add(&before);
        self.findings.add(&self.usage);
        self.has_silent_files = self.usage.is_unknown || !scanner.watch.is_complete();
        if before.is_unknown || self.usage.is_unknown {
            scanner.mark_all(Check::Content);
        } else if self.has_silent_files {
            scanner.mark_all(Check::Stamp);
        }
        for inode in before.silent.union(&self.usage.silent) {
            self.has_silent_files |= scanner.mark_inode(*inode, Check::Content);
        }
        for (&inode, &mapping) in before.mapped.iter().chain(&self.usage.mapped) {
            let is_clean = !scanner.mark_if_changed(inode) && scanner.is_clean(inode);
            match mapping {
                _ if is_clean => {}
                Mapping::Protected => _ = self.rereads.insert(inode),
                _ => self.has_silent_files |= scanner.mark_inode(inode, Check::Content),
            }
        }
        scanner.cleanable.clone_from(&self.usage.mapped);
        let may_clean = !self.file_systems.keeps_pages_writable;
        scanner
            .cleanable
            .retain(|_, mapping| may_clean && *mapping != Mapping::Busy);
        for &inode in before.open.union(&self.usage.open) {
            scanner.mark_if_changed(inode);
            self.rereads
                .extend(self.file_systems.misses_first_writes.then_some(inode));
        }
    }

    /// Marks the files that are checked once in a cut. Doing that at each inspection would always end in a pause.
    pub(super) fn mark_suspects(&mut self) {
        for inode in mem::take(&mut self.rereads) {
            self.scanner.mark_inode(inode, Check::Content);
        }
        // A mapping may have begun after the last inspection, and outlived the event for which its file was read.
        let read = mem::take(&mut self.scanner.recently_read);
        let closed = read.iter().filter(|_| self.file_systems.closes_early);
        for inode in self.usage.open.iter().chain(closed) {
            self.scanner.mark_inode(*inode, Check::Stamp);
        }
    }
}
