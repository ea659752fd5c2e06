//! The options of a deployment that decide which specs a project gives.

use std::path::Path;

use serde_json::Value;

use super::spec::{Fields, unset::Unset};
use crate::{model::Name, prefix::Prefix, terminal::error::CliError};

/// The options of `quorate deploy`, as far as they concern the project.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    pub name: Option<&'a Name>,
    pub port: Option<u16>,
    pub prefix: &'a Prefix,
    /// The file of `--dockerfile`.
    pub dockerfile: Option<&'a Path>,
    pub no_dockerfile: bool,
    /// Whether the flags give a command.
    pub has_command: bool,
    /// Whether the flags give a host name.
    pub has_host: bool,
    /// Whether the flags give an image.
    pub has_image: bool,
    pub unset: &'a Unset,
    pub flags: &'a dyn SpecFlags,
}

/// The flags that set fields of a spec.
pub(crate) trait SpecFlags {
    /// The agent's name, given the `name` of its document. It reads no file, which may be a pipe.
    fn name_over(&self, name: Option<&Value>) -> Option<String>;

    /// The fields of a parsed document, with the flags on top. `source` names the document in errors.
    fn read_over(&self, document: Value, source: String) -> Result<Fields, CliError>;
}
