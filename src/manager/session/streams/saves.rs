//! A runner's calls for the incremental saves of a state directory: opens it, and reads a save.

use std::time::Duration;

use tokio::{io::AsyncWriteExt, time::timeout};

use super::calls::{CallResult, failed, refused, replica_of, say};
use crate::{
    command::{SaveCommand, Writer},
    model::{CallResponse, PlacementId, ReplicaId, Revision, save::MAX_SAVE_FRAME_BYTES},
    save_format::Source,
    saves::StoredSave,
    session::{Core, access::proposer::RunnerProposer},
    state::State,
    wire::{self, streams::Stream},
};

/// How long a reader may take to receive a response, or to send its next request.
const READER_IDLE: Duration = Duration::from_secs(120);

pub(super) async fn open(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    restore: Option<u64>,
) -> CallResult<CallResponse> {
    let state = core.consensus.read().await.map_err(failed)?;
    let replica = replica_of(&state, author, writer.placement)?;
    state.may_save(replica, Some(writer)).map_err(refused)?;
    if !state.is_directory_open(replica, restore) {
        let reply = author
            .propose(
                SaveCommand::Open {
                    replica,
                    writer,
                    restore,
                }
                .into(),
            )
            .await;
        reply.map_err(failed)?.result.map_err(refused)?;
    }
    Ok(opened(&state, replica))
}

pub(super) fn opened(state: &State, replica: ReplicaId) -> CallResponse {
    CallResponse::Opened {
        latest: state.checkpoint(replica),
        takes_delta: state.takes_delta(replica),
    }
}

pub(super) async fn read(
    core: &Core,
    author: &RunnerProposer,
    placement: PlacementId,
    version: Revision,
    stream: &mut Stream,
) -> CallResult {
    let mut save = {
        // An older state could name segments that have been folded and deleted.
        let state = core.consensus.read().await.map_err(failed)?;
        let replica = replica_of(&state, author, placement)?;
        let latest = state.checkpoint(replica);
        // A lost save may stay in the history. The target of a move must not wait for it once the replica has saved again.
        let is_superseded =
            latest.is_some_and(|latest| latest.version != version) && state.is_save_lost(replica, version);
        let segments = state.save_segments(replica, version).filter(|_| !is_superseded);
        StoredSave::open(&core.blobs, segments.ok_or(CallResponse::Latest(latest))?)
    };
    let bytes_follow = CallResponse::Bytes { offset: 0 };
    say(stream, &bytes_follow).await?;
    wire::write_frame(stream, &save.sizes(), MAX_SAVE_FRAME_BYTES)
        .await
        .map_err(failed)?;
    while let Ok(Ok(Some(request))) =
        timeout(READER_IDLE, wire::read_frame(stream, MAX_SAVE_FRAME_BYTES)).await
    {
        let bytes = save.read(request).await.map_err(failed)?;
        say(stream, &bytes_follow).await?;
        if !matches!(timeout(READER_IDLE, stream.write_all(&bytes)).await, Ok(Ok(()))) {
            break;
        }
    }
    Ok(())
}
