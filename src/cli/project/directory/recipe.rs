//! The setting that says which Dockerfile is built, and with which options.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

pub(crate) const DOCKERFILE: &str = "Dockerfile";

/// The key `dockerfile` of a project file.
#[derive(Debug, Clone, Deserialize)]
#[serde(
    untagged,
    expecting = "expected true, false, a file's name, or a table with `file`, `target` and `args`"
)]
pub(crate) enum Setting {
    Enabled(bool),
    File(PathBuf),
    Table(Recipe),
}

/// The options of `docker build`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Recipe {
    pub file: PathBuf,
    pub target: Option<String>,
    /// A Compose service's `platform`.
    #[serde(skip)]
    pub platform: Option<String>,
    pub args: BTreeMap<String, String>,
}

impl Default for Recipe {
    fn default() -> Self {
        Self {
            file: DOCKERFILE.into(),
            target: None,
            platform: None,
            args: BTreeMap::new(),
        }
    }
}
