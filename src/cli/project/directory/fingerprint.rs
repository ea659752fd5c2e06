//! Computes the value of [`FINGERPRINT_LABEL`](crate::client::types::FINGERPRINT_LABEL). Everything here blocks.

use std::{collections::BTreeSet, ffi::OsStr, fs, path::Path};

use ignore::WalkBuilder;

use super::Location;
use crate::{
    client::types::{FINGERPRINT_DIGITS, FINGERPRINT_HASHES},
    model::Mount,
};

/// The extensions, or whole names, of the files that people write.
const SOURCES: &str =
    "py js mjs cjs jsx ts tsx go rs rb php java kt cs ex c cpp sh html md toml yaml yml Dockerfile Procfile";

/// A viewer could test a guess against the hash of a line, so lines that may have a credential are left out.
const CREDENTIAL_WORDS: [&str; 5] = ["pass", "secret", "token", "key", "://"];

const MAX_DEPTH: usize = 6;
const MAX_ENTRIES: usize = 5_000;
const MAX_FILE_BYTES: u64 = 64 << 10;

fn is_among(words: &str, name: Option<&OsStr>) -> bool {
    words.split(' ').any(|word| name == Some(OsStr::new(word)))
}

fn is_source(path: &Path) -> bool {
    is_among(SOURCES, path.extension().or(path.file_name()))
        && path
            .metadata()
            .is_ok_and(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)
}

pub(crate) fn of(location: &Location) -> String {
    let start = location
        .script
        .as_ref()
        .map_or_else(|| location.root.clone(), |script| location.root.join(script));
    // Only the project's own ignore files count, because the others differ between machines.
    let walk = WalkBuilder::new(start)
        .parents(false)
        .git_global(false)
        .git_exclude(false)
        .require_git(false)
        .max_depth(Some(MAX_DEPTH))
        .filter_entry(|entry| !is_among(Mount::DISPOSABLE, Some(entry.file_name())))
        .sort_by_file_name(Ord::cmp)
        .build();
    let mut hashes = BTreeSet::new();
    for entry in walk
        .take(MAX_ENTRIES)
        .flatten()
        .filter(|entry| is_source(entry.path()))
    {
        let text = fs::read_to_string(entry.path())
            .unwrap_or_default()
            .to_ascii_lowercase();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            if !CREDENTIAL_WORDS.iter().any(|word| line.contains(word)) {
                hashes.insert(crc32fast::hash(line.as_bytes()) >> (32 - 4 * FINGERPRINT_DIGITS));
            }
            if hashes.len() > FINGERPRINT_HASHES {
                hashes.pop_last();
            }
        }
    }
    Vec::from_iter(hashes.iter().map(|hash| format!("{hash:0FINGERPRINT_DIGITS$x}"))).concat()
}
