//! How much output was dropped. A shim counts it in a file beside the log, and its runner reads it there.
//!
//! It is a figure for the metrics: what is dropped while there is no runner, or while the disk is full, is not in it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// Holds one number of eight bytes, which grows over all starts of the process.
const FILE: &str = "dropped";

/// Adds bytes to the count of the log in a directory. Blocks.
pub(super) fn count(dir: &Path, bytes: u64) -> io::Result<()> {
    let sum = read(dir).saturating_add(bytes);
    // In place, so that a reader never finds it empty.
    let mut options = File::options();
    let file = options
        .create(true)
        .write(true)
        .truncate(false)
        .open(dir.join(FILE))?;
    file.write_all_at(&sum.to_le_bytes(), 0)
}

fn read(dir: &Path) -> u64 {
    let bytes = fs::read(dir.join(FILE)).unwrap_or_default();
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

/// Follows the count of one log. Blocks.
#[derive(Debug)]
pub(crate) struct Dropped {
    dir: PathBuf,
    seen: u64,
}

impl Dropped {
    /// Begins at what the count is now.
    pub fn from_now(dir: PathBuf) -> Self {
        Self {
            seen: read(&dir),
            dir,
        }
    }

    /// The bytes that were dropped since the last look.
    pub fn more(&mut self) -> u64 {
        let more = read(&self.dir).saturating_sub(self.seen);
        self.seen += more;
        more
    }
}
