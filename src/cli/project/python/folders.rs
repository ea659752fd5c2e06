//! Local directories that packages are built from: workspace members, path dependencies and the project itself.

use std::{
    fs,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The most entries of a directory tree that are examined.
const MAX_ENTRIES: usize = 200_000;

/// The state of a directory when a package was built from it.
#[derive(Serialize, Deserialize)]
pub(super) struct Folder {
    path: PathBuf,
    digest: String,
}

impl Folder {
    pub(super) fn of(path: &Path) -> Self {
        let mut walk = ignore::WalkBuilder::new(path);
        walk.standard_filters(false).hidden(true).follow_links(true);
        walk.sort_by_file_name(Ord::cmp).filter_entry(|entry| {
            let is_marked = ["pyvenv.cfg", "CACHEDIR.TAG"]
                .iter()
                .any(|mark| entry.path().join(mark).exists());
            let is_generated = entry.file_name() == "__pycache__" || entry.file_name() == "node_modules";
            !is_marked && !is_generated
        });
        let mut hash = Sha256::new();
        for entry in walk.build().flatten().take(MAX_ENTRIES) {
            if let Some(file) = entry.metadata().ok().filter(fs::Metadata::is_file) {
                hash.update(entry.path().as_os_str().as_bytes());
                hash.update(format!("\0{} {:?}\0", file.len(), file.modified().ok()));
            }
        }
        Self {
            path: path.to_owned(),
            digest: data_encoding::HEXLOWER.encode(&hash.finalize()),
        }
    }

    pub(super) fn is_unchanged(&self) -> bool {
        Self::of(&self.path).digest == self.digest
    }
}

/// Removes the directories that setuptools has created in `folder` since `began`. The next deploy would bundle them as code, and
/// the next build would take deleted modules from them.
pub(super) fn remove_build_output(folder: &Path, began: SystemTime) {
    let dirs = [folder.to_owned(), folder.join("src")];
    for entry in dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
        let path = entry.path();
        let is_output = path == folder.join("build") || path.extension().is_some_and(|end| end == "egg-info");
        let created = entry.metadata().and_then(|metadata| metadata.created());
        if is_output && created.is_ok_and(|created| created >= began) {
            // What stays does no more harm than after `pip install`.
            let _ = fs::remove_dir_all(path);
        }
    }
}
