//! Tells the runner which logs have grown, so that it never has to look at the log of an idle agent.
//!
//! A shim creates the empty file `logs/.changed/PLACEMENT` after it has written to `logs/PLACEMENT/`. The runner removes the
//! file before it reads the log, so no write is missed. Everything here blocks.

use std::{
    fs::{self, DirBuilder, File},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use crate::model::PlacementId;

const MARKERS: &str = ".changed";

/// The file that marks one log as changed.
#[derive(Debug)]
pub(crate) struct ChangeMarker(Option<PathBuf>);

impl ChangeMarker {
    pub fn of(log: &Path) -> Self {
        let parts = log.parent().zip(log.file_name());
        Self(parts.map(|(logs, name)| logs.join(MARKERS).join(name)))
    }

    /// A failure only delays the upload until the next write, or until the process ends.
    pub fn set(&self) {
        if let Some(path) = self.0.as_ref().filter(|path| !path.exists()) {
            let _ = File::create_new(path);
        }
    }

    pub fn clear(&self) {
        let _ = self.0.as_ref().map(fs::remove_file);
    }
}

/// Clears all markers in the directory of the logs, and returns their placements. Returns `None` if there was no directory
/// for markers yet, so that any log may have changed; the directory is then created.
pub(super) fn take_all(logs: &Path) -> Option<Vec<PlacementId>> {
    let dir = logs.join(MARKERS);
    let entries = match fs::read_dir(&dir) {
        Ok(entries) => entries,
        Err(error) => {
            let create = || DirBuilder::new().recursive(true).mode(0o700).create(&dir).is_ok();
            let is_new = error.kind() == ErrorKind::NotFound && create();
            return (!is_new).then(Vec::new);
        }
    };
    let placements = entries.flatten().filter_map(|entry| {
        let _ = fs::remove_file(entry.path());
        entry.file_name().to_str()?.parse().ok()
    });
    Some(placements.collect())
}
