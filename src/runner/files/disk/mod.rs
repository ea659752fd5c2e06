//! Opens, syncs and hands over files that belong to an agent. Everything here blocks.

pub(crate) mod blocks;
pub(crate) mod dir;
pub(crate) mod flush;
pub(crate) mod metadata;
pub(crate) mod nofollow;
pub(crate) mod ownership;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The state directory itself, in its parent.
pub(crate) const DIR: &str = "state";

/// The entries of a directory. One that cannot be read has none.
pub(crate) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

/// Treats a missing file as success.
pub(crate) fn ignore_absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The free space on the disk that has `dir`. A file system that does not know its size counts as having room.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(match disk.f_blocks {
        0 => u64::MAX,
        _ => disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}
