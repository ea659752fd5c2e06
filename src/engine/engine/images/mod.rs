//! The images of pools on an engine: resolves tags, pulls and loads images, and removes them again.
//!
//! An image that a cluster brings gets a *mark*: a tag with the cluster's id and the image's digest. Quorate creates and removes
//! no other tag, and the engine deletes an image only together with its last one. So an image that somebody else has built,
//! pulled or tagged stays.

mod load;
mod pull;
#[cfg(test)]
mod tests;
mod unused;

use bollard::query_parameters::RemoveImageOptionsBuilder;

pub use self::pull::PullFailure;
#[doc(hidden)]
pub use self::{load::ImageFile, unused::UnusedUploads};
use super::pools::{PoolEngine, PoolError, changed};
use crate::model::BlobId;

/// The start of the tag of every cluster's marks.
const MARK_PREFIX: &str = "quorate-";

/// A tag that a cluster has put on an image.
#[derive(Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Mark {
    /// The repository and the tag.
    reference: String,
    cluster: String,
    digest: BlobId,
}

impl Mark {
    fn tag(cluster: &str, digest: BlobId) -> String {
        format!("{MARK_PREFIX}{cluster}-{digest}")
    }

    fn parse(reference: &str) -> Option<Self> {
        // It comes from the engine, and becomes part of a request's path.
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "._/:-".contains(c);
        if reference.len() > 400 || !reference.chars().all(is_safe) || reference.contains("..") {
            return None;
        }
        let tag = reference.rsplit_once(':')?.1;
        let (cluster, digest) = tag.strip_prefix(MARK_PREFIX)?.rsplit_once('-')?;
        Some(Self {
            reference: reference.to_owned(),
            cluster: cluster.to_owned(),
            digest: digest.parse().ok()?,
        })
    }
}

impl PoolEngine {
    /// Marks the images that it brings as those of this cluster.
    #[doc(hidden)]
    pub fn for_cluster(self, cluster: &str) -> Self {
        let cluster = cluster.to_owned();
        Self { cluster, ..self }
    }

    /// This cluster's marks.
    #[doc(hidden)]
    pub async fn marks(&self) -> Result<Vec<Mark>, PoolError> {
        let mut marks = Vec::new();
        let listed = self.connection.images(|image| {
            let tags = image.repo_tags.into_iter().flatten();
            let all = tags.filter_map(|tag| Mark::parse(&tag));
            // An image has one for each repository that it was pulled from.
            marks.extend(all.filter(|mark| mark.cluster == self.cluster).take(8));
            Ok(())
        });
        listed.await?;
        Ok(marks)
    }

    /// Removes a mark, and with it an image that has no other tag. The engine refuses while a container uses that image.
    async fn remove_mark(&self, mark: &Mark) -> Result<(), PoolError> {
        // The parents of an image that was also built on this engine are its builder's cache.
        let options = RemoveImageOptionsBuilder::new().noprune(true).build();
        let docker = &self.connection.docker;
        match changed(docker.remove_image(&mark.reference, Some(options), None)).await {
            Ok(_) => tracing::info!(image = mark.reference, "removed an unused image"),
            Err(error) if matches!(error.status(), Some(404 | 409)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
