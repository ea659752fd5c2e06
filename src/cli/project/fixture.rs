//! Project directories for tests.

use std::fs;

use tempfile::TempDir;

use super::directory::{Location, Project};
use crate::terminal::error::CliError;

/// A git repository, with a project in `shop`.
pub(crate) fn tree(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files.iter().chain(&[("../.git/HEAD", "")]) {
        let path = dir.path().join("shop").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

pub(crate) fn project(tree: &TempDir, path: &str) -> Result<Project, CliError> {
    Project::read(Location::of(&tree.path().join(path), None)?)
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, CliError>, words: &str) {
    let error = format!("{:?}", result.err().expect(words));
    assert!(error.contains(words), "{error}");
}
