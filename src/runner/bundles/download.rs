//! One attempt to download a bundle from the manager. It resumes where an earlier attempt stopped.

use std::{convert::Infallible, fmt, io, path::Path, time::Duration};

use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use crate::{
    archive::extend_digest,
    blocking,
    files::remote::transfer::{MOVED, hear},
    model::{BundleId, CallResponse, RunnerCall, digest::Digest},
    streams::uplink::Uplink,
};

/// The most bytes that one blocking task hashes during a download.
const HASH_STEP_BYTES: u64 = 4 << 20;

/// How long hashing pauses when it has caught up with the download.
const HASH_PAUSE: Duration = Duration::from_millis(50);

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
///
/// Returns the digest of a prefix of the file. SHA-256 can be slower than the network, so hashing starts during the download.
/// The caller hashes the rest while it unpacks the archive.
pub(super) async fn download(uplink: &Uplink, bundle: BundleId, path: &Path) -> Result<Digest, FetchError> {
    let mut prefix = Digest::default();
    let received = tokio::select! {
        received = receive(uplink, bundle, path) => received,
        never = keep_hashing(path, &mut prefix) => match never {},
    };
    received.map(|()| prefix)
}

/// Advances `prefix` over a file that is only appended to. Safe to cancel.
async fn keep_hashing(path: &Path, prefix: &mut Digest) -> Infallible {
    loop {
        sleep(HASH_PAUSE).await;
        while hash_step(path, prefix).await {}
    }
}

/// Adds the file's next bytes to `prefix`, and returns whether more may be available. Safe to cancel.
async fn hash_step(path: &Path, prefix: &mut Digest) -> bool {
    let (path, before) = (path.to_owned(), prefix.clone());
    let step = move || extend_digest(&path, &before, |file| io::Read::take(file, HASH_STEP_BYTES));
    // A persistent read error is reported when the rest of the file is hashed.
    let Ok(after) = blocking(step).await else {
        return false;
    };
    let hashed = after.bytes() - prefix.bytes();
    *prefix = after;
    hashed == HASH_STEP_BYTES
}

async fn receive(uplink: &Uplink, bundle: BundleId, path: &Path) -> Result<(), FetchError> {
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

#[cfg(test)]
mod tests {
    use super::{Digest, HASH_STEP_BYTES, hash_step};
    use crate::{archive::resume_digest_during, model::digest};

    #[tokio::test]
    async fn each_byte_of_a_growing_download_is_hashed_once() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut prefix) = (dir.path().join("download"), Digest::default());
        let mut data: Vec<u8> = (0..HASH_STEP_BYTES + 100).map(|at| (at % 251) as u8).collect();
        let whole = digest::of(data.as_slice()).unwrap();
        assert!(!hash_step(&path, &mut prefix).await);
        std::fs::write(&path, &data[..data.len() - 30]).unwrap();
        assert!(hash_step(&path, &mut prefix).await);
        assert!(!hash_step(&path, &mut prefix).await);
        assert_eq!(prefix.bytes(), whole.bytes - 30);
        // This would change the digest if the prefix were read again.
        data[0] ^= 1;
        std::fs::write(&path, &data).unwrap();
        let (found, ()) = resume_digest_during(&path, &prefix, || ());
        assert_eq!(found.unwrap(), whole);
    }
}
