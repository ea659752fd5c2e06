//! Records in the data directory why an adopted runner exited, because the output of a process that an engine starts inside a
//! container is not visible to anyone.

use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
};

use crate::{
    model::error_chain,
    security::files::{self, Access},
};

/// `engine::adopt` reads it.
const FILE: &str = "last-words";

/// The path of the file that records why the runner exited, if there is one.
pub(crate) struct TerminationLog(Option<PathBuf>);

impl TerminationLog {
    /// With those of an earlier start removed. `dir` is the data directory of an adopted runner.
    pub(crate) fn new(dir: Option<&Path>) -> Self {
        let path = dir.map(|dir| dir.join(FILE));
        if let Some(path) = &path {
            // There need not be any.
            let _ = fs::remove_file(path);
        }
        Self(path)
    }

    /// Leaves why this start ends, with the chain of causes.
    pub(crate) fn say(&self, error: &dyn Error) {
        let Some(path) = &self.0 else { return };
        if let Err(error) = files::write(path, error_chain(error).as_bytes(), Access::Public) {
            tracing::warn!(%error, "cannot record why this runner is exiting");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunnerError;

    #[test]
    fn last_words_are_those_of_this_start() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        TerminationLog::new(Some(dir.path())).say(&RunnerError::Refused("removed".into()));
        assert!(fs::read_to_string(&file).unwrap().ends_with("removed"));
        let _ = TerminationLog::new(Some(dir.path()));
        assert!(!file.exists());
        TerminationLog::new(None).say(&RunnerError::Refused("x".into()));
    }
}
