//! Prepares the container of an image pool before its first start.
//!
//! Its first process is the `quorate` binary, which only waits, so the image needs no program of its own for that. The image's
//! entry point, volumes and working directory are saved beside the binary, where the runner finds them. Copying these again is harmless.

use super::{
    archive::Upload,
    inside::{InsideError, RunningContainer},
    program::Program,
};
use crate::{
    connection::calls::Connection,
    model::{
        ContainerSpec, ENTRY_POINT_FILE, EntryPoint, IMAGE_VOLUMES_FILE, IMAGE_WORKDIR_FILE, SECRETS_LINK,
        text::sanitize,
    },
};

/// Where the binary is. Adoption replaces this file with its own copy.
pub(crate) const BINARY: &str = "/.quorate/quorate";

/// Copies the binary, the entry point of `image` and the links to secrets into a container that was created from it.
///
/// # Errors
/// Why the container cannot be started, for a person to act on.
pub(crate) async fn install(
    connection: &Connection,
    container: &str,
    image: &str,
    program: &Program,
    settings: Option<&ContainerSpec>,
) -> Result<(), InsideError> {
    let image = connection.inspect_image(image).await?;
    let ours = program.machine();
    if let Some(theirs) = image
        .architecture
        .filter(|theirs| !theirs.is_empty() && theirs != ours)
    {
        let theirs = sanitize(&theirs, 32);
        return Err(InsideError::Failed(format!(
            "the image is for {theirs}, but the managers' `adoption.binary` is for {ours}"
        )));
    }
    let config = image.config.unwrap_or_default();
    let entry_point = EntryPoint {
        entrypoint: config.entrypoint.unwrap_or_default(),
        cmd: config.cmd.unwrap_or_default(),
    };
    let mut upload = Upload::new();
    for (path, secret) in settings.into_iter().flat_map(|settings| &settings.secrets) {
        upload.link(path, &format!("{SECRETS_LINK}/{secret}"))?;
    }
    upload.directory("/.quorate/", 0o755, 0)?;
    upload.file(
        ENTRY_POINT_FILE,
        serde_json::json!(entry_point).to_string().as_bytes(),
    )?;
    let volumes = Vec::from_iter(config.volumes.unwrap_or_default().into_keys());
    upload.file(
        IMAGE_VOLUMES_FILE,
        serde_json::json!(volumes).to_string().as_bytes(),
    )?;
    upload.file(
        IMAGE_WORKDIR_FILE,
        config.working_dir.unwrap_or_default().as_bytes(),
    )?;
    let inside = RunningContainer {
        connection: connection.clone(),
        container: container.to_owned(),
    };
    inside.upload("/", upload, BINARY, program.path()).await
}
