//! Snapshots on their way from one manager to another: a connection for each, one part after the other.
//!
//! What was begun and not ended leaves no trace.

use std::{io::Read, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::try_join;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use tokio::{io::WriteHalf, time::timeout};

use super::{runtime::blocking, terms::check_log};
use crate::{
    core::Core,
    model::{ManagerId, Member},
    peers::{BoxedStream, Channel, ConnectionKind, Peers, RequestError},
    snapshot_store::{Incoming, SnapshotError},
    types::{Snapshot, SnapshotMeta, TypeConfig, Vote},
    wire::FramedWriter,
};

/// Bytes of a snapshot sent at a time.
const PART: usize = 1 << 20;

/// One part of a snapshot, or its installation, may take this long.
pub(super) const STEP: Duration = Duration::from_secs(60);

/// A peer that says nothing for this long, or takes none of our answers, is gone. No entry goes to a manager while a snapshot is
/// on its way to it, so a connection that a power cut has left open must not be waited on for a whole [`STEP`].
const STUCK: Duration = Duration::from_secs(5);

/// Between two signs of life of a receiver that has no answer yet.
const ALIVE: Duration = Duration::from_secs(1);

/// One message of a snapshot transfer. Each is acknowledged before the next is sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotChunk {
    /// The header.
    Begin {
        /// The vote of the sending leader.
        vote: Vote,
        /// The snapshot's metadata.
        meta: SnapshotMeta,
    },
    /// The next bytes.
    Part(Bytes),
    /// The end of the snapshot.
    End,
}

/// The response to a [`SnapshotChunk`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ChunkAck {
    /// The receiver is ready for the next chunk.
    More,
    /// The snapshot is installed.
    Installed(SnapshotResponse<TypeConfig>),
    /// The transfer failed, for the given reason.
    Failed(String),
    /// There is no result yet: the chunk is still arriving or being processed.
    Busy,
}

/// Sends a snapshot and waits until it is in place.
///
/// # Errors
/// [`RequestError`].
pub(crate) async fn send(
    peers: &Peers,
    target: ManagerId,
    member: &Member,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, RequestError> {
    let not_sent = |error: std::io::Error| RequestError::NotSent(error.to_string());
    let stream = peers.connect(ConnectionKind::SNAPSHOT, target, member).await;
    let mut channel: Channel = stream.map_err(not_sent)?.into();
    let meta = snapshot.meta;
    step(&mut channel, &SnapshotChunk::Begin { vote, meta }).await?;
    let mut file = snapshot.snapshot.raw_reader();
    loop {
        let read = move || {
            let mut part = Vec::with_capacity(PART);
            (&mut file)
                .take(PART as u64)
                .read_to_end(&mut part)
                .map(|_| (file, part))
        };
        let (left, part) = blocking(read).await.flatten().map_err(not_sent)?;
        if part.is_empty() {
            break;
        }
        file = left;
        step(&mut channel, &SnapshotChunk::Part(part.into())).await?;
    }
    match step(&mut channel, &SnapshotChunk::End).await? {
        ChunkAck::Installed(answer) => Ok(answer),
        _ => Err(RequestError::Refused(
            "the receiver did not confirm that it installed the snapshot".into(),
        )),
    }
}

async fn step(channel: &mut Channel, piece: &SnapshotChunk) -> Result<ChunkAck, RequestError> {
    let Channel { reader, writer } = channel;
    let lost = |why: String| RequestError::Lost(why);
    let sent = async { writer.send(piece).await.map_err(|error| lost(error.to_string())) };
    let answered = async {
        loop {
            match timeout(STUCK, reader.read::<ChunkAck>()).await {
                Ok(Ok(Some(ChunkAck::Busy))) => {}
                Ok(Ok(Some(ChunkAck::Failed(why)))) => return Err(RequestError::Refused(why)),
                Ok(Ok(Some(taken))) => return Ok(taken),
                Ok(Ok(None)) => return Err(lost("the connection closed".into())),
                Ok(Err(error)) => return Err(lost(error.to_string())),
                Err(_) if planted!(SilentSnapshotReceiverAwaited) => {}
                Err(_) => return Err(lost(format!("the receiver was unresponsive for {STUCK:?}"))),
            }
        }
    };
    let exchange = timeout(STEP, try_join(sent, answered)).await;
    let ((), taken) = exchange.map_err(|_| lost(format!("timed out after {STEP:?}")))??;
    Ok(taken)
}

/// A snapshot that is being received.
struct IncomingSnapshot {
    vote: Vote,
    meta: SnapshotMeta,
    receiver: Incoming,
}

/// Takes snapshots in.
pub(crate) async fn serve(core: Arc<Core>, stream: BoxedStream) {
    let Channel {
        mut reader,
        mut writer,
    } = stream.into();
    let mut arriving: Option<IncomingSnapshot> = None;
    loop {
        let mut next = pin!(async {
            let piece = timeout(STEP, reader.read::<SnapshotChunk>()).await.ok()?.ok()??;
            if let Some(IncomingSnapshot { vote, .. }) = &arriving {
                core.heard(vote);
            }
            Some(
                take(&core, &mut arriving, piece)
                    .await
                    .unwrap_or_else(ChunkAck::Failed),
            )
        });
        let taken = loop {
            match timeout(ALIVE, &mut next).await {
                Ok(taken) => break taken,
                // An installation is not broken off, whatever becomes of its sender.
                Err(_) if !say(&mut writer, &ChunkAck::Busy).await => break next.await,
                Err(_) => {}
            }
        };
        let Some(taken) = taken else { return };
        if !say(&mut writer, &taken).await {
            return;
        }
    }
}

/// Whether the sender has taken it.
async fn say(writer: &mut FramedWriter<WriteHalf<BoxedStream>>, taken: &ChunkAck) -> bool {
    writer.push(taken).is_ok() && matches!(timeout(STUCK, writer.flush()).await, Ok(Ok(())))
}

async fn take(
    core: &Core,
    arriving: &mut Option<IncomingSnapshot>,
    piece: SnapshotChunk,
) -> Result<ChunkAck, String> {
    let begun = arriving.take();
    // The leader tries again, and finds out when there is room.
    if !matches!(piece, SnapshotChunk::End) && !core.rooms.takes_entries() {
        return Err("this manager's disk is almost full".into());
    }
    match (piece, begun) {
        (SnapshotChunk::Begin { vote, meta }, _) => {
            core.terms.check(&vote)?;
            check_log(&vote, [meta.last_log_id.as_ref()])?;
            let snapshots = core.snapshots.clone();
            let receiver = file_work(move || snapshots.receive()).await?;
            *arriving = Some(IncomingSnapshot { vote, meta, receiver });
            Ok(ChunkAck::More)
        }
        (SnapshotChunk::Part(part), Some(mut begun)) => {
            *arriving = Some(file_work(move || begun.receiver.append(&part).map(|()| begun)).await?);
            Ok(ChunkAck::More)
        }
        (SnapshotChunk::End, Some(IncomingSnapshot { vote, meta, receiver })) => {
            core.install(vote, meta, receiver).await.map(ChunkAck::Installed)
        }
        (SnapshotChunk::Part(_) | SnapshotChunk::End, None) => {
            Err("no snapshot transfer was started, or an earlier part failed".into())
        }
    }
}

/// Does file work where it holds nobody up.
async fn file_work<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, String> {
    match blocking(work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
