//! Decides whether the code is split into parts, and uploads a project's bundles.

use std::collections::BTreeMap;

use super::Deployment;
use crate::{
    CliError,
    client::Page,
    model::{BundleId, Capabilities},
    output::all_pages,
    project::{
        bundles::{
            BundleStore,
            pack::{Archive, Code},
            parts,
        },
        directory::{Project, files::Listing},
        drafts::plan::Plan,
    },
};

impl Deployment<'_> {
    /// The parts that the project's agents use, or `None` if its code stays in one bundle.
    pub(super) async fn stored_parts(&self, project: &Project, listing: &Listing) -> Option<Vec<BundleId>> {
        if project.settings.writable == Some(false) || !parts::may_have_any(listing) {
            return None;
        }
        // A cluster or a runner that is not upgraded yet must still be able to run the code.
        let client = &self.context.client;
        let (status, containers) = tokio::join!(
            self.lookup(client.cluster_status()),
            self.lookup(all_pages(Page::default(), async |page| client
                .containers(page)
                .await))
        );
        let is_old = |runner: &Capabilities| !runner.runner.is_empty() && !runner.is_0_5_or_later();
        let has_old_runner = containers
            .ok()??
            .items
            .iter()
            .any(|one| is_old(&one.capabilities));
        let all = project.existing.iter().filter_map(|spec| spec.bundles.as_ref());
        (status.ok()??.version >= 5 && !has_old_runner)
            .then(|| all.flat_map(|one| one.parts.values().copied()).collect())
    }

    /// Returns the number of bytes sent.
    pub(super) async fn upload(&self, code: &Code, dependencies: Option<&Archive>) -> Result<u64, CliError> {
        let client = &self.context.client;
        let parts = code
            .parts
            .iter()
            .filter_map(|part| Some((part.path.as_str(), part.archive.as_ref()?)));
        let all = dependencies
            .map(|archive| ("dependencies", archive))
            .into_iter()
            .chain(parts);
        let mut bytes = 0;
        for (what, archive) in all.chain([("code", &code.archive)]) {
            bytes += client.upload_archive(what, archive).await?;
        }
        Ok(bytes)
    }

    /// Uploads the dependencies that the agents do not all share, so that a full quota refuses them before any agent is changed.
    pub(super) async fn upload_other_dependencies(&self, plan: &Plan) -> Result<u64, CliError> {
        let all = plan.agents.iter().filter_map(|(_, archive)| archive.as_ref());
        let distinct = BTreeMap::from_iter(all.map(|archive| (archive.blob.id, archive)));
        let mut bytes = 0;
        if distinct.len() > 1 {
            for archive in distinct.into_values() {
                bytes += self
                    .context
                    .client
                    .upload_archive("dependencies", archive)
                    .await?;
            }
        }
        Ok(bytes)
    }
}
