//! The tar archives of bundles and state directories: writes them, and unpacks untrusted ones. It also reads saved images.
//!
//! An archive is a tar stream, optionally compressed with zstd or gzip. Unpacking never writes outside its target directory,
//! and its memory and disk use are bounded. Everything here blocks. This module does not choose which files are packed.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `archive` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `backup_store` | encrypted backups in a directory or S3; the only user of rusty-s3 | |
//! | `archive` | writes and safely unpacks the tar archives of bundles and state directories | |
//! | `save_format` | the format of incremental saves of state directories | `archive` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod backup_store;
mod image;
mod overlay;
mod pack;
pub mod save_format;
#[cfg(test)]
mod tests;
mod unpack;

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::FileExt,
    panic::resume_unwind,
    path::{Component, Path, PathBuf},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

pub use self::{image::SavedImage, overlay::Overlay};
pub use self::{
    pack::{Attributes, Packer, compress},
    unpack::{Item, Kind, unpack, visit},
};
use crate::model::{
    Blob, MAX_ARCHIVE_ENTRIES,
    digest::Digest,
    save::{MAX_SAVE_ENTRIES, MAX_SAVE_NAMES_BYTES},
};
use quorate_model as model;
use quorate_runtime::{backoff, config, dns, machine, task};
use quorate_security as security;

/// The longest path or link target, in bytes.
pub const MAX_PATH_BYTES: usize = 1024;

/// The bits of a mode that a save keeps: also the setuid, setgid and sticky bits.
pub const PERMISSION_BITS: u32 = 0o7777;

/// The limit on the extended attributes of one entry. ext4 allows 4 KiB.
pub const MAX_ATTRIBUTE_BYTES: usize = 48 << 10;

/// The start of the names of the extended attributes that a save keeps. The others need privileges, or name users by their numbers.
pub const USER_ATTRIBUTES: &[u8] = b"user.";

/// The combined length of all paths and link targets, in bytes. Some of them are held in memory during unpacking.
const MAX_NAMES_BYTES: usize = 32 << 20;

/// The largest buffer for a file's content. Without one, `io::copy` makes a system call for every 8 KiB.
const BUFFER_BYTES: u64 = 256 << 10;

/// Why an archive cannot be written or unpacked.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The files are too large in total.
    #[error("the files exceed the limit of {} MiB", .0 >> 20)]
    TooLarge(u64),
    /// There are too many files.
    #[error(
        "there are more than {MAX_ARCHIVE_ENTRIES} files and directories, or their paths exceed 32 MiB in total"
    )]
    TooManyEntries,
    /// An entry is not allowed.
    #[error("{path:?} {problem}")]
    Entry {
        /// The entry's path in the archive.
        path: PathBuf,
        /// A description of the problem.
        problem: &'static str,
    },
    /// The data is not a valid archive.
    #[error("the data is not a valid tar archive (plain, gzip or zstd)")]
    Malformed(#[source] io::Error),
    /// A file cannot be read or written.
    #[error("cannot copy {path:?}")]
    Io {
        /// The entry's path in the archive.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl ArchiveError {
    fn entry(path: &Path, problem: &'static str) -> Self {
        let path = path
            .to_string_lossy()
            .chars()
            .take(200)
            .collect::<String>()
            .into();
        Self::Entry { path, problem }
    }

    /// Attributes an I/O error to the entry at `path`.
    pub fn io<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Self {
        move |source| Self::Io {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}

/// Whether a symbolic link at `path` in an archive resolves to a place inside that archive.
///
/// `..` may only lead the target. After another component, it could step out through a second link.
pub fn link_stays_inside(path: &Path, target: &Path) -> bool {
    let parts = target.components().filter(|part| *part != Component::CurDir);
    let up = parts
        .clone()
        .take_while(|part| *part == Component::ParentDir)
        .count();
    up < path.components().count() && parts.skip(up).all(|part| matches!(part, Component::Normal(_)))
}

/// The paths of the regular files in an uncompressed archive.
pub fn list_files(archive: &[u8]) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() {
            paths.push(entry.path()?.into_owned());
        }
    }
    Ok(paths)
}

/// Returns up to `limit` results of `select` for the paths and sizes in an uncompressed archive. The search ends at the first error,
/// so data of another format has no entries.
pub fn search<T>(from: impl io::Read, limit: usize, select: impl Fn(&str, u64) -> Option<T>) -> Vec<T> {
    let mut archive = tar::Archive::new(from);
    let entries = archive.entries().into_iter().flatten().map_while(Result::ok);
    let found = entries.filter_map(|entry| {
        let path = entry.path().ok()?;
        select(
            &path.strip_prefix(".").unwrap_or(&path).to_string_lossy(),
            entry.size(),
        )
    });
    found.take(limit).collect()
}

/// Hashes the archive at `path` on a second thread while `work` runs, and returns both results. `work` may append to the file.
///
/// It skips the first bytes of the file, which `prefix` already covers.
pub fn resume_digest_during<T>(
    path: &Path,
    prefix: &Digest,
    work: impl FnOnce() -> T,
) -> (io::Result<Blob>, T) {
    match File::open(path) {
        Ok(file) => digest_file_during(&file, prefix, work),
        Err(error) => (Err(error), work()),
    }
}

/// Like [`resume_digest_during`], for an open file. Its position is not used, so `work` may write through the same handle.
pub fn digest_file_during<T>(
    file: &File,
    prefix: &Digest,
    work: impl FnOnce() -> T,
) -> (io::Result<Blob>, T) {
    let hash = |work_ended| {
        let (mut digest, offset) = (prefix.clone(), prefix.bytes());
        digest.read_to_end(GrowingFile {
            file,
            offset,
            work_ended,
        })?;
        Ok(digest.finish())
    };
    thread::scope(|scope| {
        let (working, work_ended) = mpsc::channel();
        let hashing = thread::Builder::new().spawn_scoped(scope, move || hash(work_ended));
        let done = work();
        drop(working);
        let blob = match hashing {
            Ok(hashing) => hashing.join().unwrap_or_else(|cause| resume_unwind(cause)),
            // The container may be at its limit of processes. This channel is closed already.
            Err(_) => hash(mpsc::channel().1),
        };
        (blob, done)
    })
}

/// Continues `prefix`, the digest of a file's first bytes, over as much of the rest as `reader` returns.
pub fn extend_digest<R: Read>(
    path: &Path,
    prefix: &Digest,
    reader: impl FnOnce(File) -> R,
) -> io::Result<Digest> {
    let (mut file, mut digest) = (File::open(path)?, prefix.clone());
    file.seek(SeekFrom::Start(prefix.bytes()))?;
    digest.read_to_end(reader(file))?;
    Ok(digest)
}

/// A file that may grow until the channel is closed.
struct GrowingFile<'a> {
    file: &'a File,
    offset: u64,
    work_ended: Receiver<()>,
}

impl Read for GrowingFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut has_ended = false;
        loop {
            let read = self.file.read_at(buffer, self.offset)?;
            if read > 0 || has_ended {
                self.offset += read as u64;
                return Ok(read);
            }
            has_ended =
                self.work_ended.recv_timeout(Duration::from_millis(5)) != Err(RecvTimeoutError::Timeout);
        }
    }
}

/// Counts an archive's entries against the limits.
#[derive(Debug)]
struct Budget {
    max_bytes: u64,
    /// Whether the higher limits of a save apply to the entries.
    is_save: bool,
    bytes: u64,
    entries: usize,
    names: usize,
}

impl Budget {
    fn new(max_bytes: u64) -> Self {
        Self {
            max_bytes,
            is_save: false,
            bytes: 0,
            entries: 0,
            names: 0,
        }
    }

    fn add(&mut self, path: &Path, target: Option<&Path>, bytes: u64) -> Result<(), ArchiveError> {
        let lengths = [Some(path), target].map(|name| name.map_or(0, |name| name.as_os_str().len()));
        if lengths.iter().any(|length| *length > MAX_PATH_BYTES) {
            return Err(ArchiveError::entry(
                path,
                "has a path or link target of more than 1024 bytes",
            ));
        }
        self.entries += 1;
        self.names += lengths[0] + lengths[1];
        self.bytes = self.bytes.saturating_add(bytes);
        if self.is_save {
            if self.entries > MAX_SAVE_ENTRIES || self.names > MAX_SAVE_NAMES_BYTES {
                return Err(ArchiveError::entry(
                    path,
                    "is beyond the limit of a million entries, or of 128 MiB for their paths",
                ));
            }
        } else if self.entries > MAX_ARCHIVE_ENTRIES || self.names > MAX_NAMES_BYTES {
            return Err(ArchiveError::TooManyEntries);
        }
        if self.bytes > self.max_bytes {
            return Err(ArchiveError::TooLarge(self.max_bytes));
        }
        Ok(())
    }
}
