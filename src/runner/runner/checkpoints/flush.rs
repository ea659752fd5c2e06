//! Writes a state directory from the page cache to the disk. Everything here blocks.
//!
//! A flush has two steps, so that the agent need not wait for the disk: the entries are opened while its processes are paused, and
//! synced after they have continued. A walk of the live directory could miss a file that is renamed meanwhile.

use std::{fs::File, io, os::unix::fs::OpenOptionsExt, path::Path};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat, syncfs};

/// The most entries that are held open and synced one by one. A larger directory uses `syncfs(2)`, which needs one call, but also
/// waits for the writes of other programs.
const MAX_OPEN: usize = 64;

/// The entries that a directory had at one moment.
#[derive(Debug)]
pub(super) struct Flush {
    root: File,
    /// `None` if they could not all be opened.
    entries: Option<Vec<File>>,
}

impl Flush {
    /// Opens a directory that no process is changing. It follows no link.
    pub(super) fn prepare(dir: &Path) -> io::Result<Self> {
        let root = File::options()
            .read(true)
            .custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_DIRECTORY)
            .open(dir)?;
        let entries = open_entries(&root);
        Ok(Self { root, entries })
    }

    /// Returns when the disk has everything that was written before [`Self::prepare`].
    pub(super) fn run(self) -> io::Result<()> {
        match &self.entries {
            Some(entries) => entries.iter().chain([&self.root]).try_for_each(File::sync_all),
            None => Ok(syncfs(&self.root)?),
        }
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
pub(in crate::runner) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
