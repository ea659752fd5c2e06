//! The canary: a secret's value that must be found nowhere, and the search for it.
//!
//! Every version of it begins with the same mark, so one search finds them all. The history never holds a version, only its
//! fingerprint. A search that finds nothing may have looked in the wrong way. So specs carry a **decoy**, which is no secret,
//! and which the same search has to find wherever specs are kept.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// How every version begins. Its length is a multiple of three, so that the base64 of each version begins alike, too.
pub const MARK: &str = "canary-7f3a9c1e5b2d48";
const MARK_IN_BASE64: &str = "Y2FuYXJ5LTdmM2E5YzFlNWIyZDQ4";

/// What specs carry in the clear.
pub const DECOY: &str = "decoy-4c8e1a6f0d93b7";

/// The version with this number.
pub fn version(number: u64) -> String {
    format!("{MARK}-{number}")
}

/// Tells a value from others, and does not show it. It is never 0, which stands for no value.
pub fn fingerprint(value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(value);
    hasher.finish() | 1
}

/// Whether a text shows any version: as it is, in base64, in hex, or as a list of numbers.
pub fn is_in(text: &str) -> bool {
    let numbers: Vec<_> = MARK.bytes().map(|byte| byte.to_string()).collect();
    let hex: Vec<_> = MARK.bytes().map(|byte| format!("{byte:02x}")).collect();
    let (hex, in_json, in_debug) = (hex.concat(), numbers.join(","), numbers.join(", "));
    [MARK, MARK_IN_BASE64, &hex, &in_json, &in_debug]
        .iter()
        .any(|form| text.contains(form))
}

/// What kind of thing is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// What managers and runners have logged.
    Logs,
    /// The managers' data directories, with the rows of their logs.
    Data,
    /// The snapshots in them.
    Snapshots,
    /// The runners' directories.
    Runners,
    /// The events and the audit, as the API gives them.
    Events,
    /// Agents, their earlier specs and secrets, as the API shows them.
    Views,
}

impl Source {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Logs,
        Self::Data,
        Self::Snapshots,
        Self::Runners,
        Self::Events,
        Self::Views,
    ];

    /// Whether the decoy has to be found there.
    pub fn holds_specs(self) -> bool {
        matches!(self, Self::Data | Self::Snapshots | Self::Views)
    }
}

/// A file or a directory that is searched.
#[derive(Debug, Clone)]
pub struct SearchedPath {
    pub source: Source,
    pub path: PathBuf,
}

/// What came of searching one kind of thing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Searched {
    /// How much was read.
    pub bytes: usize,
    /// Whether the decoy was there.
    pub decoy: bool,
    /// Where the canary was.
    pub found: Vec<String>,
}

impl Searched {
    /// Searches these bytes, which are from `origin`.
    pub fn add(&mut self, origin: &str, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        self.bytes += bytes.len();
        self.decoy = self.decoy || text.contains(DECOY);
        if is_in(&text) {
            self.found.push(origin.to_owned());
        }
    }

    /// Searches a file, or all files below a directory. Blocks.
    ///
    /// # Errors
    /// Something is there and can't be read. What goes away meanwhile is passed over.
    pub fn add_files(&mut self, path: &Path) -> io::Result<()> {
        let searched = fs::symlink_metadata(path).and_then(|found| {
            if found.is_dir() {
                return fs::read_dir(path)?.try_for_each(|entry| self.add_files(&entry?.path()));
            }
            if found.is_file() {
                self.add(&path.to_string_lossy(), &fs::read(path)?);
            }
            Ok(())
        });
        match searched {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}
