//! Writes a state directory from the page cache to the disk. Everything here blocks.
//!
//! A flush has two steps, so that the agent need not wait for the disk: the entries are opened while its processes are paused, and
//! synced after they have continued. A walk of the live directory could miss a file that is renamed meanwhile.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat, syncfs};

/// The most entries that are held open and synced one by one. A larger directory uses `syncfs(2)`, which needs one call, but also
/// waits for the writes of other programs.
const MAX_OPEN: usize = 64;

/// Open files and directories that are to be synced.
#[derive(Debug, Default)]
pub(crate) struct Flush {
    /// By device and inode number.
    entries: BTreeMap<(u64, u64), File>,
    /// Whether some could not be held open.
    is_partial: bool,
}

impl Flush {
    /// Adds a file or a directory.
    pub(crate) fn add(&mut self, entry: &File) {
        let added = entry.metadata().and_then(|found| {
            let (device, key) = (found.dev(), (found.dev(), found.ino()));
            // `syncfs` needs one entry of each file system.
            let is_covered = self.is_partial
                && self
                    .entries
                    .range((device, 0)..=(device, u64::MAX))
                    .next()
                    .is_some();
            if !is_covered && !self.entries.contains_key(&key) {
                self.entries.insert(key, entry.try_clone()?);
            }
            Ok(())
        });
        self.is_partial |= added.is_err() || self.entries.len() > MAX_OPEN;
    }

    /// Whether it has to sync the whole file system.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_partial
    }

    /// Opens a directory that no process is changing. It follows no link.
    pub(crate) fn prepare(dir: &Path) -> io::Result<Self> {
        let root = File::options()
            .read(true)
            .custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_DIRECTORY)
            .open(dir)?;
        let (mut flush, entries) = (Self::default(), open_entries(&root));
        entries
            .iter()
            .flatten()
            .chain([&root])
            .for_each(|entry| flush.add(entry));
        flush.is_partial |= entries.is_none();
        Ok(flush)
    }

    /// Returns when the disk has everything that was written to the entries before they were added.
    pub(crate) fn run(self) -> io::Result<()> {
        if !self.is_partial {
            return self.entries.values().try_for_each(File::sync_all);
        }
        let devices = BTreeMap::from_iter(self.entries.iter().map(|((device, _), entry)| (device, entry)));
        if devices.is_empty() {
            return Err(io::Error::other("too many open files"));
        }
        Ok(devices.values().try_for_each(syncfs)?)
    }
}

/// Opens all files and directories below `root`. Symbolic links are synced with their directories.
fn open_entries(root: &File) -> Option<Vec<File>> {
    let (mut opened, mut unread) = (Vec::new(), vec![Dir::read_from(root).ok()?]);
    while let Some(mut dir) = unread.pop() {
        while let Some(entry) = dir.read() {
            let (entry, parent) = (entry.ok()?, dir.fd().ok()?);
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            let kind = FileType::from_raw_mode(statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).ok()?.st_mode);
            if !matches!(kind, FileType::Directory | FileType::RegularFile) {
                continue;
            }
            if opened.len() == MAX_OPEN {
                return None;
            }
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let file = File::from(openat(parent, name, flags, Mode::empty()).ok()?);
            if kind == FileType::Directory {
                unread.push(Dir::read_from(&file).ok()?);
            }
            opened.push(file);
        }
    }
    Some(opened)
}

/// Makes the creation, renaming and removal of a directory's own entries durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
