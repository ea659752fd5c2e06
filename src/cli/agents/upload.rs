//! Uploads bundles to the cluster, with a progress bar.

use crate::{
    CliError,
    client::{Client, UploadError},
    model::{Blob, BundleId, error_chain},
    output::bytes,
    project::bundles::{BundleStore, pack::Archive},
    terminal::progress,
};

impl BundleStore for Client {
    async fn has_whole(&self, blob: Blob) -> bool {
        let stored = self.bundle(BundleId(blob.id)).await;
        stored.is_ok_and(|stored| stored.complete && stored.bytes == blob.bytes)
    }

    async fn upload_archive(&self, what: &str, archive: &Archive) -> Result<u64, CliError> {
        let bar = progress::labelled(&format!("uploading {what}"), archive.blob.bytes);
        let sent = self
            .upload_open_bundle(archive.file.clone(), archive.blob, |done| bar.set_position(done))
            .await;
        drop(bar);
        let sent = sent.map_err(|error| match error {
            UploadError::Request(error) => error.into(),
            unreadable => CliError::local(error_chain(&unreadable), "deploy again"),
        })?;
        if sent > 0 {
            eprintln!(
                "uploaded {what} {} ({})",
                BundleId(archive.blob.id).short(),
                bytes(sent)
            );
        }
        Ok(sent)
    }
}
