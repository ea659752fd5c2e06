//! The image of a Compose service that has `build`.

use std::{path::Path, sync::Arc};

use super::{
    build::{self, Scratch, damaged},
    config::ImageConfig,
    layers,
};
use crate::{
    archive::SavedImage,
    model::{AgentSpec, BundleId, ONE_WRITER, UploadedImage, digest, text::escaped},
    project::{bundles::BundleStore, directory::recipe::Recipe},
    terminal::error::CliError,
};

/// An image that `docker build` has produced on this machine.
pub(crate) struct BuiltImage {
    image: Arc<SavedImage>,
    config: ImageConfig,
    scratch: Scratch,
}

impl BuiltImage {
    pub async fn build(
        recipe: &Recipe,
        context: &Path,
        architecture: Option<&str>,
    ) -> Result<Self, CliError> {
        let scratch = Scratch::new()?;
        let image = Arc::new(build::run(recipe, context, architecture, &scratch).await?);
        let config = ImageConfig::of(&image)?;
        Ok(Self {
            image,
            config,
            scratch,
        })
    }

    /// The image's `HEALTHCHECK`, in the form of a Compose service's `healthcheck`.
    pub fn healthcheck(&self) -> Option<serde_json::Value> {
        self.config.healthcheck()
    }

    /// Makes a spec run this image.
    pub fn assign(&self, spec: &mut AgentSpec, upload: UploadedImage) -> Result<(), CliError> {
        self.config.assign(spec)?;
        let unkept = self.config.unmounted_volumes(spec);
        match &mut spec.container {
            Some(container) if unkept.is_empty() => container.keeps_image_volumes = false,
            Some(container) if container.keeps_image_volumes && spec.replicas > 1 => {
                return Err(CliError::usage(
                    format!(
                        "agent {} has the VOLUME {}",
                        spec.name,
                        escaped(&unkept.join(", "))
                    ),
                    ONE_WRITER,
                ));
            }
            _ => {}
        }
        (spec.image_digest, spec.image_upload) = (Some(upload.digest()), Some(Box::new(upload)));
        Ok(())
    }

    pub async fn upload(&self, store: &impl BundleStore) -> Result<UploadedImage, CliError> {
        let uploaded = layers::upload(store, self.image.clone(), &self.config.layers, &self.scratch);
        Ok(uploaded.await?.0)
    }

    /// The upload as far as a comparison needs it. Its layers are those of the `current` spec, because naming them takes long.
    pub fn preview(&self, current: Option<&AgentSpec>) -> Result<UploadedImage, CliError> {
        let config = digest::of(&self.image.config[..]).map_err(|error| damaged(&error))?;
        let current = current.and_then(|spec| spec.image_upload.as_ref());
        Ok(UploadedImage {
            config: BundleId(config.id),
            layers: current.map(|upload| upload.layers.clone()).unwrap_or_default(),
            released: false,
        })
    }
}
