//! A runner's calls for the incremental saves of a state directory: opens it, saves its changes, and reads a save.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use metrics::{counter, histogram};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout},
};

use super::{
    calls::{CallResult, SILENT, failed, read_argument, refused, replica_of, say},
    directory,
};
use crate::{
    blobs::{BlobError, PART},
    command::{NewSave, SaveCommand, SaveOutcome, Writer},
    consensus::DEADLINE,
    model::{
        CallResponse, MAX_CALL_ANSWER_BYTES, PlacementId, ReplicaId, Revision, Timestamp,
        save::{
            MAX_BATCHED_BYTES, MAX_SAVE_ARCHIVE_BYTES, MAX_SAVE_FRAME_BYTES, MAX_SEGMENT_BYTES, SaveAge,
            SaveHeader, Segment,
        },
        text::sanitize,
    },
    save_format::Source,
    saves::{Committed, StoredSave},
    session::{Core, access::proposer::RunnerProposer},
    state::State,
    telemetry::{SAVE_BYTES, SAVE_LAG, SAVE_MISSED},
    wire::{self, streams::Stream},
};

/// How long a reader may take to receive a response, or to send its next request.
const READER_IDLE: Duration = Duration::from_secs(120);

/// The bounds of the check before the save after an exit. Scrubbing covers the rest.
const VERIFIED_BYTES: u64 = 256 << 20;
const VERIFIED_WITHIN: Duration = Duration::from_secs(2);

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

fn opened(state: &State, replica: ReplicaId) -> CallResponse {
    CallResponse::Opened {
        latest: state.checkpoint(replica),
        takes_delta: state.takes_delta(replica),
    }
}

pub(super) async fn put(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    header: SaveHeader,
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let (began, now, link) = (Instant::now(), SystemTime::now(), header.link);
    say(stream, &CallResponse::Bytes { offset: 0 }).await?;
    let age: SaveAge = read_argument(stream, MAX_CALL_ANSWER_BYTES).await?;
    let at = now
        .checked_sub(age.content)
        .map(Timestamp::from)
        .unwrap_or_default();
    if link.save.bytes > MAX_SAVE_ARCHIVE_BYTES
        || header
            .batched
            .is_some_and(|bytes| !(1..=MAX_BATCHED_BYTES).contains(&bytes))
    {
        return Err(CallResponse::Quota("the save is too large".into()));
    }
    let replica = replica_of(&core.consensus.objects(), author, writer.placement)?;
    let save = NewSave {
        replica,
        writer,
        link,
        at,
        segments: Vec::new(),
        lag_millis: age.oldest_write.as_millis().try_into().unwrap_or(u32::MAX),
    };
    let (outcome, stored_bytes) = match header.batched {
        Some(bytes) => put_batched(core, &save, bytes, stream).await?,
        None => put_staged(core, author, &save, stream).await?,
    };
    if let (SaveOutcome::Saved(_), Some(bytes)) = (&outcome, stored_bytes) {
        histogram!(SAVE_LAG).record(age.oldest_write.as_secs_f64() + began.elapsed().as_secs_f64());
        counter!(SAVE_BYTES).increment(bytes);
        counter!(SAVE_MISSED).increment(header.missed.into());
    }
    match outcome {
        SaveOutcome::Saved(saved) => Ok(CallResponse::Saved(saved)),
        SaveOutcome::Outdated { latest, takes_delta } => Err(CallResponse::Opened { latest, takes_delta }),
        SaveOutcome::Rejected(rejection) => Err(refused(rejection)),
        SaveOutcome::Skipped => Err(CallResponse::Failed(
            "the save's data was no longer stored when it was committed".into(),
        )),
    }
}

/// The outcome of a save that has taken effect in `state`, or that `state` would skip.
fn outcome_in(core: &Core, state: &State, save: &NewSave, bytes: u32) -> Option<SaveOutcome> {
    // Alone in its batch, the segment counts as a whole blob.
    let weight = u64::from(bytes).next_multiple_of(4 << 10);
    state.save_outcome(save, weight, core.blobs.quota())
}

/// Returns the outcome of a proposed save once this manager has applied it. The next save is checked against this manager's state.
async fn await_outcome(
    core: &Core,
    committed: Committed,
    save: &NewSave,
    bytes: u32,
) -> CallResult<SaveOutcome> {
    core.consensus
        .at_least(committed.revision, Instant::now() + DEADLINE)
        .await
        .map_err(failed)?;
    let from_state = || outcome_in(core, &core.consensus.state(), save, bytes);
    let outcome = committed.outcome.or_else(from_state);
    Ok(outcome.unwrap_or(SaveOutcome::Skipped))
}

/// Returns the outcome of a save that need not be stored. This manager may be behind, so only a read through the quorum decides that.
async fn early_outcome(core: &Core, save: &NewSave, bytes: u32) -> CallResult<Option<SaveOutcome>> {
    if outcome_in(core, &core.consensus.objects(), save, bytes).is_some() {
        let state = core.consensus.read().await.map_err(failed)?;
        if let Some(outcome) = outcome_in(core, &state, save, bytes) {
            return Ok(Some(outcome));
        }
    }
    // The runner may delete its directory after this save, so this is the last chance to replace lost data. It retries until the leader
    // has recorded the loss, and then sends all files.
    let is_final_delta = save.link.is_last && !save.link.is_full;
    if is_final_delta && timeout(VERIFIED_WITHIN, is_base_lost(core, save)).await == Ok(true) {
        return Err(opened(&core.consensus.objects(), save.replica));
    }
    Ok(None)
}

/// Whether a delta builds on a blob of which no reachable manager has an intact copy. The newest are verified first.
async fn is_base_lost(core: &Core, save: &NewSave) -> bool {
    let segments = save
        .link
        .after
        .and_then(|after| core.consensus.objects().save_segments(save.replica, after));
    let mut bytes = 0;
    for Segment { blob, .. } in segments.unwrap_or_default().into_iter().rev() {
        bytes += blob.bytes;
        if bytes <= VERIFIED_BYTES && matches!(core.blobs.read(blob).await, Err(BlobError::Missing(_))) {
            return true;
        }
    }
    false
}

/// Returns the save's outcome, and the size of its segment if that was stored.
async fn put_batched(
    core: &Core,
    save: &NewSave,
    bytes: u32,
    stream: &mut Stream,
) -> CallResult<(SaveOutcome, Option<u64>)> {
    let memory = core.saves.reserve(bytes).await.map_err(CallResponse::Failed)?;
    let mut segment = vec![0; bytes as usize];
    for part in segment.chunks_mut(PART) {
        timeout(SILENT, stream.read_exact(part))
            .await
            .map_err(failed)?
            .map_err(failed)?;
    }
    if let Some(outcome) = early_outcome(core, save, bytes).await? {
        return Ok((outcome, None));
    }
    let submitted = core.saves.submit(save.clone(), segment, memory).await;
    let committed = submitted.map_err(|why| CallResponse::Failed(sanitize(&why, 400)))?;
    let outcome = await_outcome(core, committed, save, bytes).await?;
    Ok((outcome, Some(bytes.into())))
}

/// Returns the save's outcome, and the size of its segments if they were stored.
async fn put_staged(
    core: &Core,
    author: &RunnerProposer,
    save: &NewSave,
    stream: &mut Stream,
) -> CallResult<(SaveOutcome, Option<u64>)> {
    let chunks = directory::read_chunk_list(stream, MAX_SEGMENT_BYTES).await?;
    if let Some(outcome) = early_outcome(core, save, 0).await? {
        return Ok((outcome, None));
    }
    let (bytes, NewSave { replica, writer, .. }) = (chunks.iter().map(|chunk| chunk.bytes).sum(), save);
    let (state, offered) = (core.consensus.state(), BTreeSet::from_iter(&chunks));
    let quota = state.quota_for_save(save, bytes, core.blobs.quota());
    let shrinks = state.shrinks_directory(save, bytes);
    let has_leftovers = state
        .staged_chunks(*replica)
        .iter()
        .any(|chunk| !offered.contains(chunk));
    let fits =
        || state.room_for_save(*replica, bytes, shrinks, quota).is_ok() && core.blobs.has_disk_space(bytes);
    if has_leftovers && !fits() {
        let unstage = SaveCommand::Unstage {
            replica: *replica,
            writer: *writer,
        };
        author.propose(unstage.into()).await.map_err(failed)?;
    }
    drop(state);
    directory::stage(core, author, *writer, &chunks, (quota, shrinks), stream).await?;
    let segments = chunks.iter().copied().map(Segment::whole).collect();
    let saves = vec![NewSave {
        segments,
        ..save.clone()
    }];
    let reply = author
        .propose(SaveCommand::Put { batch: None, saves }.into())
        .await
        .map_err(failed)?;
    let outcome = await_outcome(core, Committed::of(&reply, 0), save, 0).await?;
    Ok((outcome, Some(bytes)))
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
        let segments = state.save_segments(replica, version);
        StoredSave::open(
            &core.blobs,
            segments.ok_or(CallResponse::Latest(state.checkpoint(replica)))?,
        )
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
