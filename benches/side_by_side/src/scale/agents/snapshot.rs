//! A manager's snapshot, as its directory shows it. No call and no metric tells of it.

use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use quorate_model::Revision;
use serde::Serialize;

/// A snapshot's name is this and its revision.
const PREFIX: &str = "snapshot-";

/// A snapshot that is whole.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Snapshot {
    pub revision: Revision,
    pub bytes: u64,
    /// From the making of its file until that was synced and got its name. None where the file system does not know.
    pub seconds: Option<f64>,
}

impl Snapshot {
    /// The newest one in a directory, if there is one.
    pub fn newest(dir: &Path) -> Option<Self> {
        let all = fs::read_dir(dir).ok()?.filter_map(|entry| {
            let entry = entry.ok()?;
            let revision = entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()?;
            let file = entry.metadata().ok()?;
            Some(Self {
                revision,
                bytes: file.len(),
                seconds: written_in(&file).map(|time| time.as_secs_f64()),
            })
        });
        all.max_by_key(|snapshot| snapshot.revision)
    }
}

/// The rename is the last change of the file's status.
fn written_in(file: &Metadata) -> Option<Duration> {
    let renamed = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    (UNIX_EPOCH + renamed).duration_since(file.created().ok()?).ok()
}
