//! Turns a project's directory, its Compose files and its spec files into specs and bundles.
//!
//! The commands call this module, and it never imports them. It has no client either: a command passes in what is needed from the
//! cluster, as a value, a [`python::Inventory`] or a [`bundles::BundleStore`].

pub(crate) mod bundles;
pub(crate) mod compose;
pub(crate) mod credentials;
pub(crate) mod directory;
pub(crate) mod dockerfile;
pub(crate) mod drafts;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod infer;
pub(crate) mod node_packages;
pub(crate) mod options;
pub(crate) mod python;
pub(crate) mod spec;

use crate::terminal::error::CliError;

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| CliError::local(format!("cannot read the project: {error}"), "deploy again"))?
}
