//! One attempt to download a bundle from the manager. It resumes where an earlier attempt stopped.

use std::{fmt, io, path::Path};

use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{
    model::{BundleId, CallResponse, RunnerCall},
    runner::{
        checkpoints::transfer::{MOVED, hear},
        streams::uplink::Uplink,
    },
};

/// Why a bundle is not available.
#[derive(Debug)]
pub(super) enum FetchError {
    /// The runner has no connection to a manager.
    Unreachable(String),
    /// Another attempt may succeed.
    Temporary(String),
    /// The bundle is invalid, or the container's disk cannot hold it.
    Permanent(String),
}

impl FetchError {
    pub(super) fn disk(error: io::Error) -> Self {
        Self::Permanent(format!("cannot write to the container's disk: {error}"))
    }

    /// Names the bundle in the message.
    pub(super) fn about(mut self, id: BundleId) -> Self {
        let (Self::Unreachable(why) | Self::Temporary(why) | Self::Permanent(why)) = &mut self;
        *why = format!("bundle {}: {why}", id.short());
        self
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unreachable(why) | Self::Temporary(why) | Self::Permanent(why)) = self;
        f.write_str(why)
    }
}

/// Appends to the file at `path` what it lacks of a bundle's archive.
pub(super) async fn download(uplink: &Uplink, bundle: BundleId, path: &Path) -> Result<(), FetchError> {
    let opened = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .await;
    let mut file = opened.map_err(FetchError::disk)?;
    let offset = file.metadata().await.map_err(FetchError::disk)?.len();
    let call = RunnerCall::GetBundle { bundle, offset };
    let (mut stream, _place) = uplink.call(&call).await.map_err(FetchError::Unreachable)?;
    let bytes = match hear(&mut stream).await.unwrap_or_else(|failure| failure) {
        CallResponse::Bundle { bytes } => bytes,
        CallResponse::Failed(why) => return Err(FetchError::Temporary(why)),
        _ => {
            return Err(FetchError::Temporary(
                "unexpected response from the manager".into(),
            ));
        }
    };
    let (mut rest, mut buffer) = (stream.take(bytes.saturating_sub(offset)), vec![0; 256 << 10]);
    while let Ok(Ok(read @ 1..)) = timeout(MOVED, rest.read(&mut buffer)).await {
        file.write_all(&buffer[..read]).await.map_err(FetchError::disk)?;
    }
    file.flush().await.map_err(FetchError::disk)?;
    match rest.limit() {
        0 => Ok(()),
        _ => Err(FetchError::Temporary("the download was interrupted".into())),
    }
}
