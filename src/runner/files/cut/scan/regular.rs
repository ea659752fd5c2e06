//! Brings one regular file of a draft up to date.

use std::{
    ffi::OsStr,
    fs::File,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
    sync::Arc,
    time::Duration,
};

use rustix::fs::{FileType, Stat};

use super::{ScanError, Scanner, Seen, failed, fingerprints, refused, wal::Wal};
use crate::{
    archive::PERMISSION_BITS,
    files::{
        changes::{Check, file_system::may_be_in_memory, usage::Mapping},
        cut::spool::Origin,
        disk::{
            blocks::reread_blocks,
            metadata,
            nofollow::{self, Stamp},
        },
    },
    model::save::MAX_SAVE_BYTES,
    save_format::{self, BLOCK_BYTES, Details, Entry, block_id},
};

/// A file that has not changed for this long will probably stay as it is until it is sent.
const QUIET: Duration = Duration::from_secs(10);

impl Scanner {
    pub(super) fn visit_file(
        &mut self,
        parent: &File,
        name: &OsStr,
        path: &Arc<Path>,
        stat: &Stat,
        check: Check,
    ) -> Result<(), ScanError> {
        if self.is_unchanged(path, stat, check) || self.defer_log(path, check) {
            return Ok(());
        }
        if check > Check::Restored {
            self.recently_read.insert(stat.st_ino);
        }
        let cleaned = self.clean(parent, name, stat);
        let closed = self.stamp_after_close(parent, name, path, check);
        let seen = self.seen_now(Stamp::of(stat), cleaned, closed);
        // A file that the replica has written stays in its saves, so that it is not read twice for each one.
        let is_known = self.seen.contains_key(path);
        let is_written = is_known && self.draft.tree().get(path).is_some();
        if !is_written && self.scope.is_original(parent, path, stat).map_err(failed(path))? {
            if !is_known {
                self.set(parent, path, None)?;
            }
            // A later write through a mapping is found by the inode.
            self.remember(path, seen);
            return Ok(());
        }
        let entry = self.read_file(parent, name, path, check, (cleaned, closed))?;
        for other in self.scope.companions(path).into_iter().map(Arc::from) {
            if entry.as_ref().is_some_and(|entry| entry.size() > 0) && self.draft.tree().get(&other).is_none()
            {
                self.forget(&other);
                self.mark(other, Check::Content);
            }
        }
        self.set(parent, path, entry)
    }

    /// Writes a mapped file's pages back, which makes them read-only for the processor. Returns its stamp from before.
    fn clean(&self, parent: &File, name: &OsStr, stat: &Stat) -> Option<Stamp> {
        let mapping = *self.cleanable.get(&stat.st_ino)?;
        let (file, stat) = nofollow::open(parent, name, FileType::RegularFile).ok()??;
        let stamp = Stamp::of(&stat);
        // A protected file is read without a pause, so a write during that read must change its stamp.
        let is_useful = mapping == Mapping::Protected || self.is_settled(stamp);
        (is_useful && !may_be_in_memory(&file) && file.sync_data().is_ok()).then_some(stamp)
    }

    /// The stamp with which a file was found after a close. A mapping that begins later changes it, unless the file is in memory.
    fn stamp_after_close(&self, parent: &File, name: &OsStr, path: &Path, check: Check) -> Option<Stamp> {
        if check != Check::Closed {
            return self
                .seen
                .get(path)
                .filter(|seen| seen.was_closed)
                .map(|seen| seen.stamp);
        }
        let (file, stat) = nofollow::open(parent, name, FileType::RegularFile).ok()??;
        (self.tick.is_some() && !may_be_in_memory(&file)).then(|| Stamp::of(&stat))
    }

    fn seen_now(&self, stamp: Stamp, cleaned: Option<Stamp>, closed: Option<Stamp>) -> Seen {
        let is_settled = self.is_settled(stamp);
        Seen {
            stamp,
            is_settled,
            is_clean: is_settled && cleaned == Some(stamp),
            was_closed: closed == Some(stamp),
            scan: self.scan,
        }
    }

    /// A stamp from after the inspection may be that of a fault or a mapping that the inspection has not seen.
    fn is_settled(&self, stamp: Stamp) -> bool {
        stamp.is_settled(self.inspected) || self.tick.is_some_and(|tick| tick.follows(stamp.changed))
    }

    /// Whether a file is a hard link through which the runner would save what the agent may not read. No link leads out of a volume.
    fn is_foreign(&self, parent: &File, path: &Path, stat: &Stat) -> bool {
        // The files that a copy of the code shares with its bundle have these modes.
        stat.st_nlink > 1
            && !matches!(stat.st_mode & 0o777, 0o444 | 0o555)
            && !self.scope.is_in_volume(path)
            && !parent.metadata().is_ok_and(|dir| dir.uid() == stat.st_uid)
    }

    /// Whether a file need not be read.
    fn is_unchanged(&mut self, path: &Arc<Path>, stat: &Stat, check: Check) -> bool {
        let stamp = Stamp::of(stat);
        let is_as_saved = |entry: &Entry| matches!(entry, Entry::File(file) if file.size == stamp.size && file.modified == metadata::modified(stat).as_secs());
        if check == Check::Restored
            && self.scope.is_as_restored(path)
            && self.draft.tree().get(path).is_some_and(is_as_saved)
        {
            self.remember(path, self.seen_now(stamp, None, None));
        }
        // A file that has changed since this scan read it belongs to the next one.
        self.seen.get(path).is_some_and(|seen| {
            let trusts_stamp = check <= Check::Stamp || check == Check::Closed && seen.was_closed;
            seen.scan == self.scan || trusts_stamp && seen.is_settled && seen.stamp == stamp
        })
    }

    fn read_file(
        &mut self,
        parent: &File,
        name: &OsStr,
        path: &Arc<Path>,
        check: Check,
        (cleaned, closed): (Option<Stamp>, Option<Stamp>),
    ) -> Result<Option<Entry>, ScanError> {
        let Some((file, stat)) = nofollow::open(parent, name, FileType::RegularFile).map_err(failed(path))?
        else {
            return Ok(None);
        };
        let (stamp, before) = (Stamp::of(&stat), self.seen.get(path).copied());
        let seen = self.seen_now(stamp, cleaned, closed);
        if self.is_foreign(parent, path, &stat) {
            return Err(refused(path, "is a hard link to another user's file"));
        }
        if stamp.size > MAX_SAVE_BYTES {
            return Err(ScanError::TooLarge);
        }
        let old = self
            .draft
            .tree()
            .get(path)
            .map(|entry| entry.blocks().to_vec())
            .unwrap_or_default();
        let (file, is_quiet) = (Arc::new(file), stamp.is_settled(self.inspected - QUIET));
        // Most files are read only once, and an audit trusts no shortcut.
        let is_reread = before.is_some() && check != Check::Audit && stamp.size >= fingerprints::MIN_BYTES;
        let known = self.fingerprints.remove(path);
        let mut known = is_reread.then(|| known.unwrap_or_default());
        let wal = self.wals.remove(path).filter(|_| check != Check::Audit);
        let may_be_wal = before.is_some() && name.as_bytes().ends_with(b"-wal");
        let (wal, changed) = may_be_wal
            .then(|| Wal::follow(&file, stamp, wal))
            .flatten()
            .unzip();
        let changed = changed.unwrap_or(0..stamp.size);
        let is_same_log =
            before.is_some_and(|before| before.stamp.inode == stamp.inode) && self.scope.has_log_name(path);
        let old_size = self.draft.tree().get(path).map_or(0, Entry::size) as usize;
        let (whole, tail, mut keeps_tail) = (old_size / BLOCK_BYTES, old_size % BLOCK_BYTES, true);
        let add = |block: &[u8], position| {
            if is_same_log && position == whole && tail > 0 {
                keeps_tail = block.get(..tail).map(block_id).as_ref() == old.get(whole);
            }
            let origin = Origin {
                file: &file,
                file_bytes: stamp.size,
                is_quiet,
                position,
            };
            let mut add = || self.draft.add_block(block, old.get(position), &origin);
            match &mut known {
                Some(known) => known.identify(block, position, old.get(position), add),
                None => add(),
            }
        };
        let (blocks, size) = reread_blocks(&file, &stat, &old, changed.clone(), add).map_err(failed(path))?;
        if is_same_log && !(size as usize >= old_size && keeps_tail && blocks.starts_with(&old[..whole])) {
            self.note_overwrite(path, stamp.inode);
        }
        let bytes_read = changed.end.min(size).saturating_sub(changed.start);
        self.bytes_read += bytes_read;
        if changed.start > 0 {
            self.slow_reads.record_tail(path);
        } else if is_reread && !may_be_wal && blocks != old && !self.scope.is_log(path) {
            self.slow_reads.record(path, &file, bytes_read, [&old, &blocks]);
        }

        let has_same_stamp = before.is_some_and(|before| before.stamp == stamp);
        let inode = if stat.st_nlink > 1 { stamp.inode } else { 0 };
        // After a restore, all names of a file still have the inode number that they were saved with.
        let has_same_number = self
            .draft
            .tree()
            .get(path)
            .is_some_and(|old| old.details().inode == inode);
        if !has_same_stamp || blocks != old || !has_same_number {
            self.flush.add(&file);
            // A write raises an event only for the name through which the file was opened.
            if stat.st_nlink > 1 {
                self.mark_other_names(stamp.inode, Check::Content);
            }
        }
        if before.is_none_or(|before| before.stamp.inode != stamp.inode) {
            self.flush.add(parent);
        }
        if check == Check::Audit && has_same_stamp && blocks != old {
            self.missed += u32::from(rustix::fs::fstat(&file).is_ok_and(|now| Stamp::of(&now) == stamp));
        }
        // Nothing may fail after the file has been remembered, or the next scan would skip what the draft lacks.
        let attributes = self.attributes_of(&file, path)?;
        self.remember(path, seen);
        self.fingerprints.extend(known.map(|known| (path.clone(), known)));
        // A log that has shrunk during the read is read in full again.
        let wal = wal.filter(|_| size == stamp.size);
        self.wals.extend(wal.map(|wal| (path.clone(), wal)));
        let modified = metadata::modified(&stat);
        Ok(Some(Entry::File(save_format::File {
            mode: stat.st_mode & PERMISSION_BITS,
            owner: self.owner_of(path, &stat),
            modified: modified.as_secs(),
            size,
            blocks,
            details: Details {
                seconds: 0,
                nanos: modified.subsec_nanos(),
                inode,
                attributes,
            },
        })))
    }
}
