//! Packs a project's files into bundles, and names the interface through which they are uploaded.

pub(crate) mod pack;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use self::pack::{Archive, Code};
use super::{
    blocking,
    directory::{Project, files, git},
    infer::commands::LAUNCHER,
};
use crate::{model::Blob, terminal::error::CliError};

/// The place that bundles are uploaded to.
pub(crate) trait BundleStore {
    /// Whether it has all bytes of this bundle.
    async fn has_whole(&self, blob: Blob) -> bool;

    /// Uploads what it lacks of an archive, and returns the number of bytes sent. `what` names the archive in messages.
    async fn upload_archive(&self, what: &str, archive: &Archive) -> Result<u64, CliError>;
}

/// Returns the directory that is bundled, its files, and the name of the project's source.
pub(crate) async fn list_project(project: Project) -> Result<(PathBuf, files::Listing, String), CliError> {
    blocking(move || {
        let dir = project.code_dir()?;
        let listing = project.code(&dir)?;
        Ok((dir, listing, git::source(&project.location)))
    })
    .await
}

/// Returns the code and its git commit.
pub(crate) async fn pack_project(
    project: Project,
    with_launcher: bool,
) -> Result<(Code, Option<String>), CliError> {
    blocking(move || {
        let dir = project.code_dir()?;
        let code = pack::pack_code(&dir, with_launcher.then_some(LAUNCHER), || project.code(&dir))?;
        let sources = project.build_output().map(|_| project.sources()).transpose()?;
        let commit = git::commit(&project.location, sources.as_ref().unwrap_or(&code.listing));
        Ok((code, commit))
    })
    .await
}
