//! Saves the archive of a state directory: receives the chunks that the replica does not have yet, then records the checkpoint.

use std::{collections::BTreeSet, mem, time::Duration};

use tokio::{task::JoinSet, time::Instant};

use super::{
    calls::{CallResult, commit, failed, following, read_argument, receive, refused, replica_of, say},
    room,
};
use crate::{
    blobs::Uploader,
    command::{CheckpointCommand, Command, SaveCommand, Stored, Writer},
    model::{
        Blob, CallResponse, MAX_CHUNK_BYTES, MAX_CHUNK_LIST_BYTES, MAX_CHUNKS, MAX_STATE_DIR_BYTES,
        ReplicaId, Revision, save::MAX_SEGMENT_BYTES,
    },
    session::{Core, access::proposer::RunnerProposer},
    task::SpawnBoxed,
    wire::streams::Stream,
};

/// Received chunks are staged at least this often, well before their blobs could be collected.
const STAGE_EVERY: Duration = Duration::from_secs(1);

/// The chunks of one save that are being received, synced or replicated at a time. They are on disk, not in memory.
const IN_FLIGHT: usize = 3;

/// The largest archive. It is larger than its files, by a header and padding for each.
const MAX_ARCHIVE_BYTES: u64 = 2 * MAX_STATE_DIR_BYTES;

pub(super) async fn put(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    (blob, after): (Blob, Option<Revision>),
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let chunks = read_chunk_list(stream, MAX_CHUNK_BYTES).await?;
    if blob.bytes > MAX_ARCHIVE_BYTES {
        return Err(too_large());
    }
    let replica = stage(core, author, writer, &chunks, (core.blobs.quota(), false), stream).await?;
    let put = CheckpointCommand::PutDirectory {
        replica,
        writer,
        blob,
        chunks,
        condition: following(after),
    };
    commit(core, author, replica, put).await
}

fn too_large() -> CallResponse {
    CallResponse::Quota("the archive of the state directory is too large".into())
}

pub(super) async fn read_chunk_list(stream: &mut Stream, max_chunk: u32) -> Result<Vec<Blob>, CallResponse> {
    let chunks: Vec<Blob> = read_argument(stream, MAX_CHUNK_LIST_BYTES).await?;
    let are_valid = chunks
        .iter()
        .all(|chunk| (1..=max_chunk.into()).contains(&chunk.bytes));
    (are_valid && chunks.len() <= MAX_CHUNKS)
        .then_some(chunks)
        .ok_or_else(too_large)
}

/// Requests, stores and stages the chunks that the writer's replica lacks. Returns that replica.
///
/// `shrinks` says that the save makes the directory smaller, which a namespace's quota always allows.
pub(super) async fn stage(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    chunks: &[Blob],
    (quota, shrinks): (u64, bool),
    stream: &mut Stream,
) -> Result<ReplicaId, CallResponse> {
    let state = core.consensus.read().await.map_err(failed)?;
    let replica = replica_of(&state, author, writer.placement)?;
    state.may_save(replica, Some(writer)).map_err(refused)?;
    let mut known: BTreeSet<_> = state.chunks_of(replica);
    known.retain(|chunk| !state.is_blob_lost(chunk.id));
    let (mut missing, mut bitmap) = (Vec::new(), vec![0; chunks.len().div_ceil(8)]);
    for (at, chunk) in chunks
        .iter()
        .enumerate()
        .filter(|(_, chunk)| known.insert(**chunk))
    {
        bitmap[at / 8] |= 1 << (at % 8);
        missing.push(*chunk);
    }
    let bytes = missing.iter().map(|chunk| chunk.weight()).sum();
    state
        .room_for_save(replica, bytes, shrinks, quota)
        .map_err(refused)?;
    let has_leftovers = state.is_v4() && !state.staged_chunks(replica).is_empty();
    drop(state);
    // Deleting files is the way out of a full disk, so a small save that shrinks the directory may use the headroom.
    let needed = if shrinks && bytes <= MAX_SEGMENT_BYTES.into() {
        0
    } else {
        bytes
    };
    let reserved = room::reserve(core, author.container, needed).await;
    if has_leftovers && matches!(reserved, Err(CallResponse::Quota(_))) {
        let unstage = SaveCommand::Unstage { replica, writer };
        author.propose(unstage.into()).await.map_err(failed)?;
    }
    let mut reserved = reserved?;
    say(stream, &CallResponse::MissingChunks(bitmap)).await?;

    let (mut stored, mut staged_at) = (Vec::new(), Instant::now());
    let mut storing = JoinSet::new();
    for (at, chunk) in missing.iter().enumerate() {
        let upload = core
            .blobs
            .upload(Uploader::Runner(writer.placement), *chunk)
            .await;
        let mut upload = upload.map_err(failed)?;
        // The runner sends each chunk from its start, whatever an earlier attempt has left here.
        upload.restart();
        receive(stream, &mut upload).await?;
        reserved.release(chunk.weight());
        let blobs = core.blobs.clone();
        storing.spawn_boxed(async move { blobs.store(upload).await });
        // Staging waits for all received chunks, so that none is left to be collected on a slow link.
        let is_due = at + 1 == missing.len() || staged_at.elapsed() >= STAGE_EVERY;
        while (is_due || storing.len() >= IN_FLIGHT)
            && let Some(joined) = storing.join_next().await
        {
            stored.push(Stored {
                quota,
                ..joined.map_err(failed)?.map_err(failed)?
            });
        }
        if is_due {
            let stage = CheckpointCommand::StageChunks {
                replica,
                writer,
                chunks: mem::take(&mut stored),
            };
            let reply = author.propose(Command::Checkpoint(stage)).await.map_err(failed)?;
            reply.result.map_err(refused)?;
            staged_at = Instant::now();
        }
    }
    Ok(replica)
}
