//! Tells a merge whose version of a file stays if both the deploy and the replica have changed it.

use std::{collections::BTreeSet, ffi::OsString, path::Path};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::model::{AgentSpec, ConflictSide, FilesPolicy};

pub(super) struct Sides {
    policy: FilesPolicy,
    excluded: Gitignore,
}

impl Sides {
    pub(super) fn new(spec: &AgentSpec) -> Self {
        let policy = spec.files_policy().cloned().unwrap_or_default();
        let mut excluded = GitignoreBuilder::new("");
        for pattern in &policy.exclude {
            // A save ignores a pattern that cannot be parsed, too.
            let _ = excluded.add_line(None, pattern);
        }
        Self {
            excluded: excluded.build().unwrap_or_else(|_| Gitignore::empty()),
            policy,
        }
    }

    /// The side of a path relative to the code. An excluded file is in no save, so it is the bundle's after a move in any case.
    pub(super) fn of(&self, path: &Path) -> Option<ConflictSide> {
        let is_excluded = || self.excluded.matched_path_or_any_parents(path, false).is_ignore();
        self.policy
            .side_of(path)
            .or_else(|| is_excluded().then_some(ConflictSide::Bundle))
    }

    /// Whether the bundle's side has been chosen for one of the replica's files that an earlier merge has left in place.
    pub(super) fn replaces_any(&self, hidden: &BTreeSet<OsString>) -> bool {
        hidden
            .iter()
            .any(|path| self.of(path.as_ref()) == Some(ConflictSide::Bundle))
    }
}
