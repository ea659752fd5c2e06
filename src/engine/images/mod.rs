//! The images of pools on an engine: resolves tags, pulls and loads images, and removes them again.
//!
//! An image that a cluster uses gets a *mark*: a tag with the cluster's id and the image's digest. Quorate creates and removes
//! no other tag, and the engine deletes an image only together with its last one. So an image that somebody else has built,
//! pulled or tagged stays for as long as it has a name of theirs.

mod keep;
mod load;
mod pull;
mod resolve;
#[cfg(test)]
mod tests;
mod unused;

use bollard::query_parameters::{RemoveImageOptionsBuilder, TagImageOptionsBuilder};

pub use self::pull::PullFailure;
pub use self::{keep::digest_in, load::ImageFile, unused::UnusedUploads};
use super::{
    connection::{error::CallError, responses::Image, timeouts::Step},
    pools::{PoolEngine, PoolError},
};
use crate::model::BlobId;

/// The start of the tag of every cluster's marks.
const MARK_PREFIX: &str = "quorate-";

/// An image's name as an engine writes it: without the default registry and its default namespace.
fn familiar(name: &str) -> &str {
    let short = name
        .strip_prefix("docker.io/")
        .or(name.strip_prefix("index.docker.io/"));
    let name = short.unwrap_or(name);
    name.strip_prefix("library/").unwrap_or(name)
}

/// A tag that a cluster has put on an image.
#[derive(Debug, PartialEq, Eq)]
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

    /// An image's marks, of any cluster.
    fn all_of(image: &Image) -> impl Iterator<Item = Self> {
        image
            .repo_tags
            .iter()
            .flatten()
            .filter_map(|tag| Self::parse(tag))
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
    pub fn for_cluster(self, cluster: &str) -> Self {
        let cluster = cluster.to_owned();
        Self { cluster, ..self }
    }

    /// This cluster's marks.
    pub async fn marks(&self) -> Result<Vec<Mark>, PoolError> {
        Ok(self.list_marks().await?)
    }

    async fn list_marks(&self) -> Result<Vec<Mark>, CallError> {
        let mut marks = Vec::new();
        let listed = self.connection.images(|image| {
            let all = Mark::all_of(&image);
            // An image has one for each name that it is used by.
            marks.extend(all.filter(|mark| mark.cluster == self.cluster).take(8));
            Ok(())
        });
        listed.await?;
        Ok(marks)
    }

    async fn add_mark(&self, image: &str, repository: &str, digest: BlobId) -> Result<(), CallError> {
        let options = TagImageOptionsBuilder::new()
            .repo(repository)
            .tag(&Mark::tag(&self.cluster, digest))
            .build();
        let request = self.connection.docker.tag_image(image, Some(options));
        self.connection
            .call(Step::change("tagging an image"), request)
            .await
    }

    /// Removes a mark, and with it an image that has no other tag. The engine refuses while a container uses that image.
    async fn remove_mark(&self, mark: &Mark) -> Result<(), PoolError> {
        // The parents of an image that was also built on this engine are its builder's cache.
        let options = RemoveImageOptionsBuilder::new().noprune(true).build();
        let docker = &self.connection.docker;
        let step = Step::change("removing an image");
        let call = docker.remove_image(&mark.reference, Some(options), None);
        match self.connection.call(step, call).await {
            Ok(_) => tracing::info!(image = mark.reference, "removed an unused image"),
            Err(error) if matches!(error.status(), Some(404 | 409)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
