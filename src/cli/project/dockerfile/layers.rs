//! Uploads an image's layers and configuration as bundles, one at a time.
//!
//! A bundle is named by its compressed bytes. A cache remembers that name for each layer, so that a layer which the cluster
//! already has is not compressed again.

use std::{
    fs,
    io::{self, BufWriter, Seek, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    build::{Scratch, damaged},
    context::IGNORE_FILE,
};
use crate::{
    archive::SavedImage,
    model::{Blob, BlobId, BundleId, MAX_BUNDLE_BYTES, UploadedImage, digest, text::byte_size},
    project::{
        blocking,
        bundles::{BundleStore, pack::Archive},
        credentials::scan,
    },
    terminal::{error::CliError, progress},
};

/// Returns the image, and the number of bytes sent. `ids` are the checksums of the uncompressed layers.
pub(crate) async fn upload(
    store: &impl BundleStore,
    image: Arc<SavedImage>,
    ids: &[BlobId],
    scratch: &Scratch,
) -> Result<(UploadedImage, u64), CliError> {
    if let Some(found) = scan::content(Path::new(""), &image.config[..]).map_err(|error| damaged(&error))? {
        let next = "remove it from the Dockerfile's `ENV`, `ARG` and `RUN` lines, and pass it as a secret (`quorate secret put`)";
        return Err(found
            .refusal("the image's configuration", IGNORE_FILE)
            .advised(Some(next.into())));
    }
    let (mut layers, mut sent) = (Vec::new(), 0);
    for (at, &id) in ids.iter().enumerate() {
        let what = format!("layer {}/{}", at + 1, ids.len());
        let archive = match uploaded(store, scratch, id).await {
            // Nothing is read, but the request keeps an unused bundle from being deleted.
            Some(blob) => Archive::new(scratch.file()?, blob),
            None => {
                let (image, scratch, what) = (image.clone(), scratch.clone(), what.clone());
                blocking(move || compress(&image, at, id, &scratch, &what)).await?
            }
        };
        sent += store.upload_archive(&what, &archive).await?;
        layers.push(BundleId(archive.blob.id));
    }
    let mut file = scratch.file()?;
    let written = file
        .write_all(&image.config)
        .and_then(|()| digest::of(&image.config[..]));
    let blob = written.map_err(|error| scratch.unwritable(&error))?;
    sent += store
        .upload_archive("image configuration", &Archive::new(file, blob))
        .await?;
    let config = BundleId(blob.id);
    Ok((
        UploadedImage {
            config,
            layers,
            released: false,
        },
        sent,
    ))
}

fn compress(
    image: &SavedImage,
    at: usize,
    id: BlobId,
    scratch: &Scratch,
    what: &str,
) -> Result<Archive, CliError> {
    let (mut file, layer) = (scratch.file()?, image.layers[at]);
    // This also covers the files of a base image that was built elsewhere, and those that a later layer deletes.
    let found = image.find_in_layer(layer, |path, content| scan::content(path, content));
    if let Some((path, found)) = found.map_err(|error| damaged(&format!("{what}: {error}")))? {
        let file = format!("the image's file {:?} ({what})", Path::new("/").join(path));
        return Err(found.refusal(&file, IGNORE_FILE));
    }
    let bar = progress::labelled(&format!("packing {what}"), layer.bytes);
    let written = image.write_layer(layer, id, BufWriter::new(&file), |read| bar.inc(read));
    let blob = written
        .and_then(|()| file.rewind())
        .and_then(|()| digest::of(&file));
    let blob = blob.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => damaged(&format!("{what}: {error}")),
        _ => scratch.unwritable(&error),
    })?;
    check_size(what, blob.bytes)?;
    // Without the cache, the next deployment only takes longer.
    let _ = fs::write(slot(scratch, id), format!("{id} {} {}", blob.id, blob.bytes));
    Ok(Archive::new(file, blob))
}

pub(crate) fn check_size(what: &str, size: u64) -> Result<(), CliError> {
    if size <= MAX_BUNDLE_BYTES {
        return Ok(());
    }
    Err(CliError::local(
        format!(
            "{what} of the image has {} when compressed, and the limit is 2 GiB",
            byte_size(size)
        ),
        "split its `RUN` or `COPY` instruction, or push the image to a registry and deploy it with --image; nothing was changed",
    ))
}

/// The cache has 4,096 files, and layers that share one replace each other.
fn slot(scratch: &Scratch, layer: BlobId) -> PathBuf {
    scratch.dir.join(format!("layer-{:.3}", layer.to_string()))
}

/// The bundle of a layer, if this machine has compressed it before and the cluster has it.
async fn uploaded(store: &impl BundleStore, scratch: &Scratch, layer: BlobId) -> Option<Blob> {
    let entry = fs::read_to_string(slot(scratch, layer)).ok()?;
    let (id, size) = entry.strip_prefix(&format!("{layer} "))?.split_once(' ')?;
    let blob = Blob {
        id: id.parse().ok()?,
        bytes: size.parse().ok()?,
    };
    store.has_whole(blob).await.then_some(blob)
}
