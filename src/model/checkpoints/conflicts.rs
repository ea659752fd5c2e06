//! Which version stays when a deploy changes a file that the replica has changed too.
//!
//! The managers refuse such a deploy until the file has a side. The runner applies the sides, and keeps the replica's version of a
//! file without one.

use std::path::Path;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AgentSpec, FilesPolicy, SpecError,
    agents::spec::validation::{bounded, line, rule},
};

const MAX_CHOICES: usize = 64;
const MAX_PATH_BYTES: usize = 200;

/// Files and directories that tools derive from the source. A deploy must update them together with it.
const GENERATED: &str = "package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml bun.lock bun.lockb deno.lock uv.lock \
    poetry.lock pdm.lock Pipfile.lock Cargo.lock Gemfile.lock composer.lock go.sum node_modules __pycache__ .next .nuxt \
    .svelte-kit .quorate";
const GENERATED_EXTENSIONS: [&str; 3] = ["pyc", "egg-info", "tsbuildinfo"];

/// Files that describe one machine's processes. A bundled one is a leftover of a local run.
const LOCAL_EXTENSIONS: [&str; 2] = ["log", "pid"];

/// The version of a file that stays when both a deploy and the replica have changed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConflictSide {
    /// The replica's version stays.
    Replica,
    /// The deploy's version is used, and the replica's is moved to `../replaced`.
    Bundle,
}

impl FilesPolicy {
    /// The side of a path relative to the code: the nearest choice, or else the default for its kind of file.
    pub fn side_of(&self, path: &Path) -> Option<ConflictSide> {
        let has_extension = |path: &Path, all: &[&str]| {
            path.extension()
                .is_some_and(|found| all.iter().any(|one| found == *one))
        };
        let is_generated = path.iter().any(|name| {
            GENERATED.split_whitespace().any(|one| name == one)
                || has_extension(name.as_ref(), &GENERATED_EXTENSIONS)
        });
        path.ancestors()
            .find_map(|one| self.prefer.get(one.to_str()?).copied())
            .or(is_generated.then_some(ConflictSide::Bundle))
            .or(has_extension(path, &LOCAL_EXTENSIONS).then_some(ConflictSide::Replica))
    }

    /// Adds the earlier choices for other paths. A full table forgets those for the bundle first, which only makes the managers ask again.
    pub(crate) fn inherit_choices(&mut self, earlier: &Self) {
        for wanted in [ConflictSide::Replica, ConflictSide::Bundle] {
            for (path, side) in earlier.prefer.iter().filter(|(_, side)| **side == wanted) {
                if self.prefer.len() < MAX_CHOICES {
                    self.prefer.entry(path.clone()).or_insert(*side);
                }
            }
        }
    }

    pub(crate) fn check_choices(&self) -> Result<(), SpecError> {
        rule(
            self.prefer.len() <= MAX_CHOICES,
            "`files.prefer` takes at most 64 paths: name a directory in place of its files",
        )?;
        self.prefer.keys().try_for_each(|path| {
            line("files.prefer", path)?;
            bounded("files.prefer", path.len(), MAX_PATH_BYTES)?;
            rule(
                path.split('/').all(|part| !matches!(part, "" | "." | "..")),
                "`files.prefer` takes paths relative to the code, without `.` or `..`, such as `data/orders.json`",
            )
        })
    }
}

impl AgentSpec {
    /// The paths for which the user has chosen a side.
    pub fn conflict_choices(&self) -> impl Iterator<Item = (&String, &ConflictSide)> {
        self.files.iter().flat_map(|files| &files.prefer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{ConflictSide::*, *};

    fn policy(prefer: Value) -> FilesPolicy {
        serde_json::from_value(json!({"prefer": prefer})).unwrap()
    }

    #[test]
    fn the_nearest_choice_wins_over_the_kind_of_file() {
        let files = policy(json!({"static": "bundle", "static/own": "replica", "uv.lock": "replica"}));
        for (path, side) in [
            ("static/app.css", Some(Bundle)),
            ("static/own/logo.png", Some(Replica)),
            ("static.json", None),
            ("uv.lock", Some(Replica)),
            ("web/package-lock.json", Some(Bundle)),
            ("shop.egg-info/SOURCES.txt", Some(Bundle)),
            ("logs/app.log", Some(Replica)),
        ] {
            assert_eq!(files.side_of(path.as_ref()), side, "{path}");
        }
    }

    #[test]
    fn a_choice_lasts_until_another_replaces_it_or_the_table_is_full() {
        let earlier = policy(json!({"a": "bundle", "b": "bundle", "c": "replica"}));
        let mut files = policy(json!({"a": "replica"}));
        files.inherit_choices(&earlier);
        assert_eq!(
            json!(files.prefer),
            json!({"a": "replica", "b": "bundle", "c": "replica"})
        );

        files.prefer = (1..MAX_CHOICES).map(|n| (n.to_string(), Bundle)).collect();
        files.inherit_choices(&earlier);
        assert_eq!((files.prefer.len(), files.prefer["c"]), (MAX_CHOICES, Replica));
    }
}
