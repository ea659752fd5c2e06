//! Receives a checkpoint from an agent into a file of the runner's own.

use std::{io, path::Path, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::{fs::File, io::AsyncWriteExt, time::timeout};

use crate::{
    files::disk::ignore_absent,
    http::{Code, Problem},
    model::{Blob, MAX_BLOB_BYTES, digest::Digest},
};

/// The timeout for the next part of the body.
const SILENT: Duration = Duration::from_secs(10);

pub(super) async fn spool<E>(
    path: &Path,
    mut body: impl Stream<Item = Result<Bytes, E>> + Unpin,
) -> Result<Blob, Problem> {
    let full = |error: io::Error| {
        Problem::new(
            Code::NoRoom,
            format!("cannot write the checkpoint to the container's disk: {error}"),
        )
    };
    ignore_absent(tokio::fs::remove_file(path).await).map_err(full)?;
    let opened = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .await;
    let (mut file, mut digest) = (opened.map_err(full)?, Digest::default());
    let late = |_| {
        Problem::new(
            Code::BodyTimeout,
            "timed out reading the request body: send it again",
        )
    };
    while digest.bytes() <= MAX_BLOB_BYTES
        && let Some(part) = timeout(SILENT, body.next()).await.map_err(late)?
    {
        let part = part.map_err(|_| Problem::new(Code::InvalidRequest, "the request body is incomplete"))?;
        digest.update(&part);
        file.write_all(&part).await.map_err(full)?;
    }
    file.flush().await.map_err(full)?;
    let code = if digest.bytes() == 0 {
        Code::InvalidRequest
    } else {
        Code::TooLarge
    };
    Blob::check_size(digest.bytes()).map_err(|why| Problem::new(code, why))?;
    Ok(digest.finish())
}
