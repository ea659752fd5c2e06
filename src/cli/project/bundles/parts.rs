//! Chooses the entries of a project that become bundles of their own, and remembers which bundles they were packed into.
//!
//! While such an entry is unchanged and the cluster has its bundle, a deploy neither reads nor uploads it. Everything here blocks.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs::{self, File},
    hash::{Hash, Hasher},
    io::Read,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use super::pack::{Archive, cache_dir};
use crate::{
    model::{Blob, MAX_CODE_PARTS, MAX_PART_PATH, digest::Digest, save::SQLITE_HEADER, text::is_plain},
    project::directory::files::{Entry, Kind, Listing},
};

const PACKAGES: &str = "node_modules";

/// A file of this size is worth a bundle of its own.
const LARGE_BYTES: u64 = 1 << 20;

/// File systems round times, so a file that was changed this recently may change again and keep its stamp. See
/// <https://git-scm.com/docs/racy-git>.
const SETTLED: Duration = Duration::from_secs(2);

/// An entry of the code that is a bundle of its own.
#[derive(Debug)]
pub(crate) struct Part {
    pub path: String,
    pub blob: Blob,
    /// `None` if the cluster has it already.
    pub archive: Option<Archive>,
}

/// Whether [`take`] may find anything.
pub(crate) fn may_have_any(listing: &Listing) -> bool {
    let is_candidate = |entry: &Entry| entry.bytes() >= LARGE_BYTES || entry.path.ends_with(PACKAGES);
    listing.entries.iter().any(is_candidate)
}

/// Takes the largest such entries out of a listing, each with its contents.
pub(super) fn take(dir: &Path, entries: &mut Vec<Entry>, with_files: bool) -> BTreeMap<String, Vec<Entry>> {
    let mut sizes = BTreeMap::<&Path, u64>::new();
    for entry in entries.iter() {
        let packages = entry
            .path
            .ancestors()
            .filter(|one| one.ends_with(PACKAGES))
            .last();
        match (packages, &entry.kind) {
            // Each file costs as much as some kilobytes.
            (Some(root), kind) if root != entry.path || *kind == Kind::Directory => {
                *sizes.entry(root).or_default() += entry.bytes() + 4096;
            }
            (None, _)
                if with_files && entry.bytes() >= LARGE_BYTES && !is_database(&dir.join(&entry.path)) =>
            {
                sizes.insert(&entry.path, entry.bytes());
            }
            _ => {}
        }
    }
    let is_valid = |path: &&str| path.len() <= MAX_PART_PATH && is_plain(path);
    let named = sizes
        .into_iter()
        .filter_map(|(path, size)| Some((Reverse(size), path.to_str().filter(is_valid)?.to_owned())));
    let mut largest = Vec::from_iter(named);
    largest.sort();
    let mut parts = BTreeMap::from_iter(
        largest
            .into_iter()
            .take(MAX_CODE_PARTS)
            .map(|(_, path)| (path, Vec::new())),
    );
    for entry in std::mem::take(entries) {
        match parts.iter_mut().find(|(path, _)| entry.path.starts_with(path)) {
            Some((_, part)) => part.push(entry),
            None => entries.push(entry),
        }
    }
    parts
}

/// The files of an SQLite database are judged together, so they stay in one bundle.
fn is_database(path: &Path) -> bool {
    let mut start = [0; SQLITE_HEADER.len()];
    let is_log = ["-wal", "-journal", "-shm"]
        .iter()
        .any(|suffix| path.to_string_lossy().ends_with(suffix));
    is_log
        || File::open(path)
            .and_then(|mut file| file.read_exact(&mut start))
            .is_ok()
            && start == SQLITE_HEADER
}

/// The record of the parts that were packed on this machine. It has one small file for each path, and works without any.
pub(crate) struct PartCache<'a> {
    /// Whether the cluster has a bundle.
    pub is_stored: &'a dyn Fn(Blob) -> bool,
    /// Whether large files are parts too. A release command may delete one, which only the code's own bundle can express.
    pub with_files: bool,
    /// A time before the files were listed.
    pub began: SystemTime,
}

impl PartCache<'_> {
    /// The bundle with exactly these entries, if the cluster has it.
    pub(super) fn find(&self, dir: &Path, entries: &[Entry]) -> Option<Blob> {
        let text = fs::read_to_string(record_of(dir, entries)?).ok()?;
        let (id, bytes) = text.strip_prefix(&fingerprint(entries))?.trim().split_once(' ')?;
        let blob = Blob {
            id: id.parse().ok()?,
            bytes: bytes.parse().ok()?,
        };
        (self.is_stored)(blob).then_some(blob)
    }

    pub(super) fn remember(&self, dir: &Path, entries: &[Entry], blob: Blob) {
        let is_settled = |entry: &Entry| match entry.kind {
            Kind::File(stamp) => stamp.changed() + SETTLED < self.began,
            Kind::Directory | Kind::Link(_) => true,
        };
        if let Some(record) = record_of(dir, entries).filter(|_| entries.iter().all(is_settled)) {
            // Without a record, the next deploy packs it again.
            let _ = fs::write(
                record,
                format!("{} {} {}\n", fingerprint(entries), blob.id, blob.bytes),
            );
        }
    }
}

fn record_of(dir: &Path, entries: &[Entry]) -> Option<PathBuf> {
    let mut digest = Digest::default();
    digest.update(dir.join(&entries.first()?.path).as_os_str().as_encoded_bytes());
    Some(cache_dir().ok()?.join(format!("part-{}", digest.finish().id)))
}

/// Changes with any entry, and with the release, which may pack or check them in another way.
fn fingerprint(entries: &[Entry]) -> String {
    let mut bytes = Collector(env!("CARGO_PKG_VERSION").into());
    for entry in entries {
        (entry.path.as_os_str(), &entry.kind).hash(&mut bytes);
    }
    let mut digest = Digest::default();
    digest.update(&bytes.0);
    digest.finish().id.to_string()
}

/// Collects the bytes of a value for a cryptographic hash.
struct Collector(Vec<u8>);

impl Hasher for Collector {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.len() as u64
    }
}
