//! One attempt at sending a checkpoint to the manager, or at fetching one. Both go on where an earlier attempt broke off.

use std::{
    io::{self, SeekFrom},
    path::Path,
    time::Duration,
};

use tokio::{
    fs::File,
    io::{AsyncRead, AsyncReadExt, AsyncSeekExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use crate::{
    model::{
        Blob, CallResponse, Checkpoint, MAX_CALL_ANSWER_BYTES, MAX_CHUNK_LIST_BYTES, PlacementId, RunnerCall,
        error_chain,
    },
    streams::uplink::Uplink,
    wire::{self, streams::Stream},
};

/// For the next bytes to go or to come.
pub(crate) const MOVED: Duration = Duration::from_secs(15);

/// For an answer. Before it the manager may have to copy the largest blob to another one, over a slow way.
const ANSWER: Duration = Duration::from_secs(150);

pub(crate) fn failed(error: impl std::error::Error + 'static) -> CallResponse {
    CallResponse::Failed(error_chain(&error))
}

pub(crate) async fn hear(stream: &mut (impl AsyncRead + Unpin)) -> Result<CallResponse, CallResponse> {
    let answer = timeout(ANSWER, wire::read_frame(stream, MAX_CALL_ANSWER_BYTES)).await;
    let answer = answer.map_err(failed)?.map_err(failed)?;
    answer.ok_or_else(|| CallResponse::Failed("the manager did not respond".into()))
}

/// The offset of the bytes that are to follow; any other answer is the last one.
pub(crate) async fn hear_offset(stream: &mut (impl AsyncRead + Unpin)) -> Result<u64, CallResponse> {
    match hear(stream).await? {
        CallResponse::Bytes { offset } => Ok(offset),
        last => Err(last),
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut part = vec![0; 256 << 10];
    while let read @ 1.. = timeout(MOVED, from.read(&mut part)).await?? {
        write_all(&mut to, &part[..read]).await?;
    }
    Ok(())
}

pub(crate) async fn write_all(mut to: impl AsyncWrite + Unpin, bytes: &[u8]) -> io::Result<()> {
    // Smaller writes keep a slow link within the timeout.
    for piece in bytes.chunks(64 << 10) {
        timeout(MOVED, to.write_all(piece)).await??;
    }
    Ok(())
}

/// Sends a list of chunks, and returns for each whether the manager needs it. Any other response is the last one.
pub(crate) async fn offer_chunks(stream: &mut Stream, chunks: &[Blob]) -> Result<Vec<bool>, CallResponse> {
    let listed = timeout(MOVED, wire::write_frame(stream, chunks, MAX_CHUNK_LIST_BYTES)).await;
    listed.map_err(failed)?.map_err(failed)?;
    let bitmap = match hear(stream).await? {
        CallResponse::MissingChunks(bitmap) => bitmap,
        last => return Err(last),
    };
    Ok((0..chunks.len())
        .map(|at| bitmap.get(at / 8).is_some_and(|bits| bits & (1 << (at % 8)) != 0))
        .collect())
}

/// Makes a call that saves the file at `path`, and gives its last answer, and whether it failed in a way that may have saved
/// the file all the same.
pub(crate) async fn send(uplink: &Uplink, call: &RunnerCall, path: &Path) -> (CallResponse, bool) {
    let mut admitted = false;
    let sent = async {
        let (mut stream, _place) = uplink.call(call).await.map_err(CallResponse::Failed)?;
        let mut file = File::open(path).await.map_err(failed)?;
        let offset = hear_offset(&mut stream).await?;
        admitted = true;
        file.seek(SeekFrom::Start(offset)).await.map_err(failed)?;
        copy(file, &mut stream).await.map_err(failed)?;
        hear(&mut stream).await
    };
    let answer = sent.await.unwrap_or_else(|last| last);
    let in_doubt = admitted && matches!(answer, CallResponse::Failed(_));
    (answer, in_doubt)
}

/// Adds to the file at `path` what it lacks of a checkpoint.
///
/// # Errors
/// What the manager has said in place of the bytes, or why not all have come.
pub(crate) async fn fetch(
    uplink: &Uplink,
    placement: PlacementId,
    checkpoint: Checkpoint,
    path: &Path,
) -> Result<(), CallResponse> {
    let opened = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .await;
    let mut file = opened.map_err(failed)?;
    let offset = file.metadata().await.map_err(failed)?.len();
    let (version, left) = (checkpoint.version, checkpoint.blob.bytes.saturating_sub(offset));
    let call = RunnerCall::GetCheckpoint {
        placement,
        version,
        offset,
    };
    let (mut stream, _place) = uplink.call(&call).await.map_err(CallResponse::Failed)?;
    hear_offset(&mut stream).await?;
    let mut bytes = stream.take(left);
    let copied = copy(&mut bytes, &mut file).await;
    file.flush().await.and(copied).map_err(failed)?;
    let cut_short = || CallResponse::Failed("the download is incomplete".into());
    (bytes.limit() == 0).then_some(()).ok_or_else(cut_short)
}
