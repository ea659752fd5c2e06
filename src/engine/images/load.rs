//! Loads an uploaded image into an engine, as `docker load` does.
//!
//! The manager writes the archive's manifest itself, so the only tag in it is the image's mark, whatever was uploaded. It
//! streams the files without interpreting them: the engine unpacks the layers and verifies them against the configuration.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bollard::{body_try_stream, errors::Error as Bollard, query_parameters::ImportImageOptionsBuilder};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use serde_json::json;
use tar::{EntryType, Header};
use tokio::sync::Mutex;

use super::Mark;
use crate::{
    connection::{error::CallError, timeouts::Step},
    model::{BlobId, UPLOAD_REGISTRY, error_chain},
    pools::{PoolEngine, PoolError},
};

const BLOCK: u64 = 512;

/// The configuration or a layer of an image.
pub struct ImageFile {
    pub bytes: u64,
    pub content: BoxStream<'static, io::Result<Bytes>>,
}

impl PoolEngine {
    /// Makes sure that the engine has an uploaded image, and returns a reference to it. `files` are its configuration and then
    /// its layers, or `None` if the managers have lost one. `turn` lets one load at a time into the engine.
    pub async fn load(
        &self,
        digest: BlobId,
        files: Option<Vec<ImageFile>>,
        turn: &Mutex<()>,
    ) -> Result<String, PoolError> {
        let reference = format!("{UPLOAD_REGISTRY}/image:{}", Mark::tag(&self.cluster, digest));
        if self.find(&reference).await?.is_some() {
            return Ok(reference);
        }
        // The other containers of the pool wait here, and then find the image.
        let _turn = turn.lock().await;
        if self.find(&reference).await?.is_some() {
            return Ok(reference);
        }
        let is_lost = Arc::new(AtomicBool::new(false));
        let noted = is_lost.clone();
        let body = archive(&reference, files.ok_or(PoolError::UploadLost)?).inspect_err(move |error| {
            tracing::warn!(error = error_chain(error), "cannot read an uploaded image");
            noted.store(true, Ordering::Relaxed);
        });
        let docker = &self.connection.docker;
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let mut progress = docker.import_image(options, body_try_stream(body), None).boxed();
        let loading = async {
            while let Some(line) = progress.try_next().await? {
                // The containerd image store reports this as ordinary output, and keeps the unusable image.
                if let Some(error) = line.stream.filter(|text| text.contains("Error unpacking image")) {
                    return Err(Bollard::DockerStreamError { error });
                }
            }
            Ok(())
        };
        if let Err(error) = self
            .connection
            .call(Step::transfer("loading the uploaded image"), loading)
            .await
            && !was_loaded_meanwhile(&error)
        {
            if is_lost.load(Ordering::Relaxed) {
                return Err(PoolError::UploadLost);
            }
            if error.status() == Some(200)
                && let Some(mark) = Mark::parse(&reference)
            {
                self.remove_mark(&mark).await?;
            }
            return Err(load_error(error));
        }
        let found = self.find(&reference).await?;
        found.map(|_| reference).ok_or(PoolError::UploadDamaged)
    }
}

/// Whether the containerd image store has rejected a load only because another one created the same image first. `turn` cannot
/// prevent that if the other load is a previous leader's, or if two workers offer one engine.
fn was_loaded_meanwhile(error: &CallError) -> bool {
    matches!(error, CallError::Refused { words, .. } if words.starts_with("AlreadyExists: image "))
}

fn load_error(error: CallError) -> PoolError {
    if error.status().is_none() || error.is_full() || error.is_transient() || error.is_denied() {
        return error.into();
    }
    tracing::warn!(detail = error.detail(), "cannot load an uploaded image");
    PoolError::UploadDamaged
}

/// The archive that `docker save` would write for one image with one tag.
pub(super) fn archive(reference: &str, files: Vec<ImageFile>) -> BoxStream<'static, io::Result<Bytes>> {
    let layers: Vec<_> = (1..files.len()).map(|number| format!("{number}.tar")).collect();
    let manifest = json!([{"Config": "config.json", "RepoTags": [reference], "Layers": layers}]).to_string();
    let manifest = ImageFile {
        bytes: manifest.len() as u64,
        content: stream::iter([Ok(manifest.into())]).boxed(),
    };
    let names = ["manifest.json", "config.json"].map(str::to_owned);
    let entries = names
        .into_iter()
        .chain(layers)
        .zip([manifest].into_iter().chain(files));
    let zeros = |count: u64| stream::iter([Ok(Bytes::from(vec![0; count as usize]))]);
    let entries = stream::iter(entries).flat_map(move |(name, ImageFile { bytes, content })| {
        let padding = zeros(bytes.next_multiple_of(BLOCK) - bytes);
        stream::iter([header(&name, bytes)]).chain(content).chain(padding)
    });
    entries.chain(zeros(2 * BLOCK)).boxed()
}

fn header(name: &str, bytes: u64) -> io::Result<Bytes> {
    let mut header = Header::new_gnu();
    header.set_path(name)?;
    header.set_entry_type(EntryType::Regular);
    header.set_size(bytes);
    header.set_mode(0o644);
    header.set_cksum();
    Ok(Bytes::copy_from_slice(header.as_bytes()))
}
