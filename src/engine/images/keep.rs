//! Marks the images that a cluster uses but did not bring, so that a rebuild or a pull of their tag does not delete them.
//!
//! These marks have repositories of their own. The engine drops `name@digest` together with the last tag of `name`, so a mark in
//! the image's repository would take a user's reference with it.

use std::collections::BTreeMap;

use super::{Mark, familiar};
use crate::{
    connection::{error::CallError, responses::Image},
    model::{BlobId, UPLOAD_REGISTRY, registry_of, repository, sha256_of},
    pools::{PoolEngine, PoolError},
};

/// The registry in these marks. The domain is reserved by RFC 2606.
pub(super) const KEPT_REGISTRY: &str = "kept.invalid";

/// A tag as an engine lists it.
fn listed_tag(image: &str) -> String {
    let default = if repository(image) == image { ":latest" } else { "" };
    format!("{}{default}", familiar(image))
}

/// The repository of a mark which also records that the image had the tag `image` on this engine.
pub(super) fn former_tag_repository(image: &str) -> String {
    let tag = listed_tag(image).to_lowercase();
    let words = tag.split(|c: char| !c.is_ascii_alphanumeric());
    let name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    // A repository has at most 255 characters.
    let end = &name[name.len().saturating_sub(200)..];
    format!("{KEPT_REGISTRY}/{}", end.trim_start_matches('-'))
}

/// The SHA-256 in `sha256:HEX` or `name@sha256:HEX`.
pub fn digest_in(reference: &str) -> Option<BlobId> {
    sha256_of(reference.rsplit('@').next()?)
}

impl PoolEngine {
    /// Marks the image that the name `image` was resolved to, if the engine has it. A failure is only logged: the image can
    /// still run, and [`Self::keep_images`] retries.
    pub async fn keep_image(&self, image: &str, digest: &str) {
        if let Some(digest) = digest_in(digest)
            && let Err(error) = self.try_keep(image, digest).await
        {
            tracing::warn!(
                image,
                detail = error.detail(),
                "cannot tag an image, so a rebuild may delete it"
            );
        }
    }

    /// Marks each of the `used` images that the engine has without a mark. The values are their names.
    pub async fn keep_images(&self, used: &BTreeMap<BlobId, String>) -> Result<(), PoolError> {
        let mut unmarked = BTreeMap::new();
        let listed = self.connection.images(|image| {
            for reference in image.repo_digests.iter().flatten().chain(&image.id) {
                let digest = digest_in(reference).filter(|digest| !self.has_marked(&image, *digest));
                unmarked.extend(digest.and_then(|digest| Some((digest, used.get(&digest)?.clone()))));
            }
            Ok(())
        });
        listed.await?;
        for (digest, image) in unmarked {
            self.keep_image(&image, &format!("sha256:{digest}")).await;
        }
        Ok(())
    }

    fn has_marked(&self, image: &Image, digest: BlobId) -> bool {
        Mark::all_of(image).any(|mark| mark.cluster == self.cluster && mark.digest == digest)
    }

    async fn try_keep(&self, image: &str, digest: BlobId) -> Result<(), CallError> {
        // Without a cluster, nothing would remove the mark. The managers have their own copy of an upload.
        if self.cluster.is_empty() || registry_of(image) == UPLOAD_REGISTRY {
            return Ok(());
        }
        let pinned = format!("{}@sha256:{digest}", repository(image));
        let Some((reference, found)) = self.find_pinned(&pinned).await? else {
            return Ok(());
        };
        match self.missing_mark(image, &found, digest) {
            Some(repository) => self.add_mark(&reference, &repository, digest).await,
            None => Ok(()),
        }
    }

    /// The repository of the mark that an image still needs.
    fn missing_mark(&self, image: &str, found: &Image, digest: BlobId) -> Option<String> {
        let has_tag = |wanted: &str| {
            found
                .repo_tags
                .iter()
                .flatten()
                .any(|tag| familiar(tag) == wanted)
        };
        if !image.contains('@') && has_tag(&listed_tag(image)) {
            let repository = former_tag_repository(image);
            let mark = format!("{repository}:{}", Mark::tag(&self.cluster, digest));
            return (!has_tag(&mark)).then_some(repository);
        }
        // Removing the mark would delete an image that its owner keeps without a name.
        let has_name = found
            .repo_tags
            .iter()
            .chain(&found.repo_digests)
            .any(|names| !names.is_empty());
        (has_name && !self.has_marked(found, digest)).then(|| format!("{KEPT_REGISTRY}/image"))
    }
}
