//! Receives a save from a runner, stores its segments, and commits it.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use metrics::{counter, histogram};
use tokio::{
    io::AsyncReadExt,
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout},
};

use super::{
    calls::{CallResult, SILENT, failed, read_argument, refused, replica_of, say},
    directory, room,
    saves::opened,
};
use crate::{
    blobs::{BlobError, PART},
    command::{NewSave, SaveCommand, SaveOutcome, Writer},
    consensus::DEADLINE,
    model::{
        CallResponse, MAX_CALL_ANSWER_BYTES, Timestamp,
        save::{
            InlineHeader, MAX_BATCHED_BYTES, MAX_INLINE_BYTES, MAX_INLINE_SEGMENT_BYTES,
            MAX_SAVE_ARCHIVE_BYTES, MAX_SEGMENT_BYTES, SaveAge, SaveHeader, Segment,
        },
        text::sanitize,
    },
    save_format::expand_segment,
    saves::Committed,
    session::{Core, access::proposer::RunnerProposer},
    state::State,
    telemetry::{SAVE_BYTES, SAVE_LAG, SAVE_MISSED},
    wire::streams::Stream,
};

/// The bounds of the check before the save after an exit. Scrubbing covers the rest.
const VERIFIED_BYTES: u64 = 256 << 20;
const VERIFIED_WITHIN: Duration = Duration::from_secs(2);

/// A runner's estimate of a save's time is used if it is at most this much earlier than this manager's own.
const MAX_TIME_ERROR: Duration = Duration::from_millis(250);

/// How long a save waits until this manager has applied its predecessor, before it asks the leader.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(100);

/// A save's outcome, and the size of its segments if they were stored.
type Put = (SaveOutcome, Option<u64>);

pub(super) async fn put(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    header: SaveHeader,
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let began = Instant::now();
    let (at, age) = ask_time(stream).await?;
    let save = new_save(core, author, writer, header, (at, age))?;
    let put = match header.batched {
        Some(bytes) => put_batched(core, &save, bytes, stream).await?,
        None => put_staged(core, author, &save, stream).await?,
    };
    respond(put, header, age.oldest_write.saturating_add(began.elapsed()))
}

pub(super) async fn put_inline(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    header: InlineHeader,
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let began = Instant::now();
    let latest = before(SystemTime::now(), header.age.content);
    let bytes = header.save.batched.unwrap_or(u32::MAX);
    if bytes > MAX_INLINE_SEGMENT_BYTES || header.compressed_bytes > MAX_INLINE_BYTES {
        return Err(too_large());
    }
    let compressed = Bytes::from(receive(stream, header.compressed_bytes).await?);
    let time = match header.at.filter(|at| is_plausible(*at, latest)) {
        Some(at) => (at, header.age),
        None => ask_time(stream).await?,
    };
    let save = new_save(core, author, writer, header.save, time)?;
    let put = match early_outcome(core, &save, bytes).await? {
        Some(outcome) => (outcome, None),
        None => (
            commit_inline(core, &save, bytes, &compressed).await?,
            Some(bytes.into()),
        ),
    };
    respond(
        put,
        header.save,
        header.age.oldest_write.saturating_add(began.elapsed()),
    )
}

/// `latest` is too late by the time that the call was in transit. An estimate far from it shows a long delay, or a step of a clock.
fn is_plausible(at: Timestamp, latest: Timestamp) -> bool {
    at <= latest && latest.since(at) <= MAX_TIME_ERROR
}

fn before(now: SystemTime, age: Duration) -> Timestamp {
    now.checked_sub(age).map(Timestamp::from).unwrap_or_default()
}

/// Returns a time at which the directory did not yet have any write that the save lacks. See [`SaveAge`].
async fn ask_time(stream: &mut Stream) -> CallResult<(Timestamp, SaveAge)> {
    let now = SystemTime::now();
    say(stream, &CallResponse::Bytes { offset: 0 }).await?;
    let age: SaveAge = read_argument(stream, MAX_CALL_ANSWER_BYTES).await?;
    Ok((before(now, age.content), age))
}

fn too_large() -> CallResponse {
    CallResponse::Quota("the save is too large".into())
}

/// Returns the save without its segments.
fn new_save(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    header: SaveHeader,
    (at, age): (Timestamp, SaveAge),
) -> CallResult<NewSave> {
    let is_valid = |bytes| (1..=MAX_BATCHED_BYTES).contains(&bytes);
    if header.link.save.bytes > MAX_SAVE_ARCHIVE_BYTES || !header.batched.is_none_or(is_valid) {
        return Err(too_large());
    }
    Ok(NewSave {
        replica: replica_of(&core.consensus.objects(), author, writer.placement)?,
        writer,
        link: header.link,
        at,
        segments: Vec::new(),
        lag_millis: age.oldest_write.as_millis().try_into().unwrap_or(u32::MAX),
    })
}

fn respond((outcome, stored_bytes): Put, header: SaveHeader, lag: Duration) -> CallResult<CallResponse> {
    if let (SaveOutcome::Saved(_), Some(bytes)) = (&outcome, stored_bytes) {
        histogram!(SAVE_LAG).record(lag.as_secs_f64());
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
    // The response to an inline save does not wait until this manager has applied it.
    let after = save.link.after.unwrap_or(0);
    let _ = core
        .consensus
        .at_least(after, Instant::now() + CATCH_UP_WITHIN)
        .await;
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
    let newest = segments.unwrap_or_default().into_iter().rev();
    for blob in newest.filter_map(|one| one.place.stored_in()) {
        bytes += blob.bytes;
        if bytes <= VERIFIED_BYTES && matches!(core.blobs.read(blob).await, Err(BlobError::Missing(_))) {
            return true;
        }
    }
    false
}

async fn receive(stream: &mut Stream, bytes: u32) -> CallResult<Vec<u8>> {
    let mut received = vec![0; bytes as usize];
    for part in received.chunks_mut(PART) {
        timeout(SILENT, stream.read_exact(part))
            .await
            .map_err(failed)?
            .map_err(failed)?;
    }
    Ok(received)
}

async fn commit_inline(
    core: &Core,
    save: &NewSave,
    bytes: u32,
    compressed: &Bytes,
) -> CallResult<SaveOutcome> {
    let submitted = core
        .inline_saves
        .submit(&core.consensus, &core.blobs, save, (bytes, compressed));
    if let Some(outcome) = submitted.await.map_err(failed)? {
        return Ok(outcome);
    }
    let memory = core.saves.reserve(bytes).await.map_err(CallResponse::Failed)?;
    let segment = expand_segment(compressed, bytes).map_err(failed)?;
    commit_batched(core, save, segment, memory).await
}

async fn put_batched(core: &Core, save: &NewSave, bytes: u32, stream: &mut Stream) -> CallResult<Put> {
    let memory = core.saves.reserve(bytes).await.map_err(CallResponse::Failed)?;
    let segment = receive(stream, bytes).await?;
    if let Some(outcome) = early_outcome(core, save, bytes).await? {
        return Ok((outcome, None));
    }
    let outcome = commit_batched(core, save, segment, memory).await?;
    Ok((outcome, Some(bytes.into())))
}

async fn commit_batched(
    core: &Core,
    save: &NewSave,
    segment: Vec<u8>,
    memory: OwnedSemaphorePermit,
) -> CallResult<SaveOutcome> {
    let bytes = segment.len() as u32;
    let _reservation = room::reserve_small(core, save, bytes).await?;
    let submitted = core.saves.submit(save.clone(), segment, memory).await;
    let committed = submitted.map_err(|why| CallResponse::Failed(sanitize(&why, 400)))?;
    await_outcome(core, committed, save, bytes).await
}

async fn put_staged(
    core: &Core,
    author: &RunnerProposer,
    save: &NewSave,
    stream: &mut Stream,
) -> CallResult<Put> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runners_estimate_of_the_time_is_used_only_if_it_is_just_before_the_managers() {
        let found = [9_700, 9_900, 10_000, 10_001].map(|at| is_plausible(Timestamp(at), Timestamp(10_000)));
        assert_eq!(found, [false, true, true, false]);
    }
}
