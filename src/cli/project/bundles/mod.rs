//! Packs a project's files into bundles, and names the interface through which they are uploaded.

pub(crate) mod output;
pub(crate) mod pack;
pub(crate) mod parts;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use self::{
    pack::{Archive, Code},
    parts::PartCache,
};
use super::{
    blocking,
    credentials::report_cluster_credentials,
    directory::{Project, files, git},
    infer::commands::LAUNCHER,
};
use crate::{
    model::{Blob, BundleId},
    terminal::error::CliError,
};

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

/// The first program or native module in the Mach-O format, which Linux cannot load.
fn built_for_macos<'a>(dir: &Path, listing: &'a files::Listing) -> Option<&'a Path> {
    let may_be_native = |path: &&Path| {
        path.extension()
            .is_none_or(|found| ["node", "so", "dylib"].iter().any(|one| found == *one))
    };
    listing.files().filter(may_be_native).find(|path| {
        let mut magic = [0; 4];
        let read = File::open(dir.join(path)).and_then(|mut file| file.read_exact(&mut magic));
        // A 64-bit binary, or a universal one.
        read.is_ok() && matches!(magic, [0xcf, 0xfa, 0xed, 0xfe] | [0xca, 0xfe, 0xba, 0xbe])
    })
}

/// Returns the code and its git commit. `stored` is `None` if the cluster takes no parts, and otherwise has the parts of the project's
/// agents. The files are listed again only if one has changed since `listing`.
pub(crate) async fn pack_project(
    project: Project,
    listing: files::Listing,
    with_launcher: bool,
    has_release: bool,
    stored: Option<Vec<BundleId>>,
) -> Result<(Code, Option<String>), CliError> {
    blocking(move || {
        let dir = project.code_dir()?;
        let parts = PartCache {
            is_stored: &|blob| stored.iter().flatten().any(|id| id.0 == blob.id),
            with_files: !has_release,
            began: listing.began.unwrap_or(UNIX_EPOCH),
        };
        let parts = stored.is_some().then_some(&parts);
        let mut first = Some(listing);
        let list = || first.take().map_or_else(|| project.code(&dir), Ok);
        let code = pack::pack_code(&dir, with_launcher.then_some(LAUNCHER), parts, list)?;
        report_cluster_credentials(&code.listing.cluster_credentials);
        // On Linux, such files come from packages that have binaries for several systems.
        if cfg!(target_os = "macos")
            && let Some(path) = built_for_macos(&dir, &code.listing)
        {
            eprintln!(
                "warning: {path:?} was compiled for macOS; if the program needs such files, deploy it from a Dockerfile"
            );
        }
        let sources = project.build_output().map(|_| project.sources()).transpose()?;
        let commit = git::commit(&project.location, sources.as_ref().unwrap_or(&code.listing));
        Ok((code, commit))
    })
    .await
}
