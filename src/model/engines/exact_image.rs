//! The exact image of a generation: the digest that its tag resolved to, or an image that was uploaded as bundles.
//!
//! Agents share an image pool only if both the name and the digest are equal, and they have no `container` settings. An
//! *image key* identifies a pool: `IMAGE`, `IMAGE#DIGEST`, or `IMAGE#[DIGEST]#SERVICE`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AgentSpec, BlobId, BundleId, Container, PoolSpec, SERVICE_LABEL, SpecError,
    agents::spec::validation::bounded, encoding::named::named,
};

/// The label with the digest that an image pool and its containers are reserved for, if their agents record one.
pub const IMAGE_DIGEST_LABEL: &str = "quorate.image-digest";

/// The registry in the names of uploaded images. The domain is reserved by RFC 2606, so nothing can be pulled from it.
pub const UPLOAD_REGISTRY: &str = "upload.invalid";

/// The most layers of an uploaded image. Docker's own limit is lower.
pub const MAX_IMAGE_LAYERS: usize = 128;

/// Separates the parts of an image key. No image reference contains it.
const KEY_SEPARATOR: &str = "#";

/// An image whose files are stored as bundles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct UploadedImage {
    /// The image's configuration, as JSON in the OCI format.
    pub config: BundleId,
    /// The image's layers, the lowest first. Each is a tar archive, plain or compressed with gzip.
    #[schema(max_items = 128)]
    pub layers: Vec<BundleId>,
    /// Whether a release command has run for this image. A failure during the rollout's probation is then reported and not reverted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
}

named!(UploadedImage, omit & ["released"]);

impl UploadedImage {
    /// The value of `image` for an agent that runs an uploaded image.
    pub fn name_for(agent: &str) -> String {
        format!("{UPLOAD_REGISTRY}/{agent}")
    }

    /// The digest of the configuration, which lists the digests of the layers.
    pub fn digest(&self) -> String {
        format!("sha256:{}", self.config)
    }

    /// The configuration, and then the layers.
    pub fn ids(&self) -> impl Iterator<Item = BundleId> {
        [self.config].into_iter().chain(self.layers.iter().copied())
    }
}

/// Whether agents may run uploaded images, and as which user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UploadPolicy {
    /// Uploaded images are not allowed.
    #[default]
    None,
    /// They are allowed, and run like other images.
    Allow,
    /// They are allowed, and run as the image's user even without `as_image_user`.
    AsImageUser,
}

impl UploadPolicy {
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// The SHA-256 in a digest of the form `sha256:HEX`.
pub fn sha256_of(digest: &str) -> Option<BlobId> {
    digest.strip_prefix("sha256:")?.parse().ok()
}

/// An image's name without its tag and its digest.
pub fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    name.rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .map_or(name, |(name, _)| name)
}

/// The host, and any port, that an image is pulled from. The rule is Docker's.
pub fn registry_of(image: &str) -> &str {
    let is_host = |first: &str| {
        first == "localhost" || first.contains(|c: char| matches!(c, '.' | ':') || c.is_ascii_uppercase())
    };
    match image.split_once('/') {
        Some((first, _)) if is_host(first) && first != "index.docker.io" => first,
        _ => "docker.io",
    }
}

fn image_key(image: &str, digest: Option<&str>, service: Option<&str>) -> String {
    let key = [image, digest.unwrap_or_default(), service.unwrap_or_default()].join(KEY_SEPARATOR);
    key.trim_end_matches(KEY_SEPARATOR).to_owned()
}

fn key_part(key: &str, at: usize) -> Option<&str> {
    key.split(KEY_SEPARATOR).nth(at).filter(|part| !part.is_empty())
}

/// The name and the digest in an image key.
pub fn split_image_key(key: &str) -> (&str, Option<&str>) {
    (key_part(key, 0).unwrap_or_default(), key_part(key, 1))
}

/// The value of [`SERVICE_LABEL`] in an image key.
pub fn service_of_key(key: &str) -> Option<&str> {
    key_part(key, 2)
}

/// Whether an image key names an uploaded image.
pub fn is_upload_key(key: &str) -> bool {
    let (image, digest) = split_image_key(key);
    digest.is_some() && registry_of(image) == UPLOAD_REGISTRY
}

impl AgentSpec {
    /// The image key of the pool that runs it.
    pub fn image_key(&self) -> Option<String> {
        let (image, service) = (self.image.as_deref()?, self.service_id());
        Some(image_key(image, self.image_digest.as_deref(), service.as_deref()))
    }

    /// Whether `image` is the name of the agent's own uploaded image.
    pub fn names_upload(&self) -> bool {
        self.image == Some(UploadedImage::name_for(&self.name))
    }

    /// All bundles that the managers must keep for it: those that its runner unpacks, and those of its image and container.
    pub fn stored_bundle_ids(&self) -> impl Iterator<Item = BundleId> {
        self.bundle_ids()
            .chain(self.image_upload.iter().flat_map(|upload| upload.ids()))
            .chain(self.container.iter().flat_map(|container| container.archives()))
    }

    /// The size that the digest and the upload add to [`Self::bytes`].
    pub(crate) fn exact_image_bytes(&self) -> u64 {
        let ids = self.image_upload.iter().flat_map(|upload| upload.ids());
        self.image_digest.as_ref().map_or(0, |_| 96) + 32 * ids.count() as u64
    }

    pub(crate) fn check_exact_image(&self) -> Result<(), SpecError> {
        if self.image.is_some() && self.resources.gpus > 0 {
            return Err(SpecError::Rule(
                "the containers of an `image` get no GPUs: start a container with GPUs and a runner, and remove `image`",
            ));
        }
        if self
            .image_digest
            .as_ref()
            .is_some_and(|one| sha256_of(one).is_none())
        {
            return Err(SpecError::Rule(
                "`image_digest` is not of the form `sha256:HEX`: remove it, because the managers set it",
            ));
        }
        let layers = self.image_upload.as_ref().map_or(0, |upload| upload.layers.len());
        bounded("image_upload.layers", layers, MAX_IMAGE_LAYERS)
    }
}

impl PoolSpec {
    /// The image key of an image pool.
    pub fn image_key(&self) -> String {
        let label = |key| self.labels.get(key);
        image_key(&self.image, label(IMAGE_DIGEST_LABEL), label(SERVICE_LABEL))
    }
}

impl Container {
    /// The digest that goes with [`Self::reserved_image`].
    pub fn reserved_digest(&self) -> Option<&str> {
        self.reserved_image()?;
        self.labels.engine.get(IMAGE_DIGEST_LABEL)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reference_is_split_as_docker_does() {
        for (image, registry, name) in [
            ("python", "docker.io", "python"),
            ("python:3.13", "docker.io", "python"),
            ("team/app:1.2", "docker.io", "team/app"),
            ("index.docker.io/a/b", "docker.io", "index.docker.io/a/b"),
            ("localhost/app", "localhost", "localhost/app"),
            ("Host/app", "Host", "Host/app"),
            ("host:5000/app", "host:5000", "host:5000/app"),
            ("a.example/app:1@sha256:00", "a.example", "a.example/app"),
        ] {
            assert_eq!((registry_of(image), repository(image)), (registry, name));
        }
    }

    #[test]
    fn specs_that_could_never_run_are_rejected() {
        let id = BundleId(BlobId([1; 32]));
        for (field, value, words) in [
            ("resources", json!({"gpus": 1}), "no GPUs"),
            ("image_digest", json!("sha256:00"), "`image_digest`"),
            (
                "image_upload",
                json!({"config": id, "layers": vec![id; 129]}),
                "image_upload.layers",
            ),
        ] {
            let spec = json!({"name": "web", "image": "app", field: value});
            let spec: AgentSpec = serde_json::from_value(spec).unwrap();
            let error = spec.check().unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
