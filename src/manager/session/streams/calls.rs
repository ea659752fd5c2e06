//! What runners ask for on streams of their own: they save checkpoints, read them and bundles, and call the hub and other agents.
//!
//! A runner reaches only the checkpoints of the placements in its container. It always sends the bytes of one that it saves, also
//! where they are here already: knowing the name of another agent's checkpoint must not be a way to read it.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{bundles, directory, links::LinkOf, put_save, saves};
use crate::{
    blobs::{PART, Upload, Uploader},
    command::{
        AgentCommand, CheckpointCommand, Command, EngineCommand, Outcome, Precondition, Rejection,
        SleepCommand, Writer,
    },
    model::{
        Blob, CallResponse, EngineId, EngineState, EngineUrl, MAX_CALL_ANSWER_BYTES, PlacementId,
        ProcessActivity, ReplicaId, Revision, RunnerCall, error_chain, text::sanitize,
    },
    plan,
    session::{Core, access::proposer::RunnerProposer},
    state::State,
    task::run_blocking,
    wire::{self, streams::Stream},
};

/// For a runner to send the next part of a checkpoint.
pub(super) const SILENT: Duration = Duration::from_secs(10);

/// The result of a call, or of one of its steps. `Err` is the response that reports a failure to the runner.
pub(super) type CallResult<T = ()> = Result<T, CallResponse>;

pub(super) fn failed(error: impl std::error::Error + 'static) -> CallResponse {
    CallResponse::Failed(sanitize(&error_chain(&error), 400))
}

/// Answers one call.
pub(in crate::session) async fn answer(
    core: &Core,
    author: &RunnerProposer,
    call: RunnerCall,
    mut stream: Stream,
) {
    let writer = |placement, epoch| Writer {
        placement,
        epoch,
        boot: author.boot,
    };
    // `None` if the call has sent its own response.
    let response = match call {
        RunnerCall::PutCheckpoint {
            placement,
            epoch,
            blob,
            after,
        } => put(core, author, writer(placement, epoch), (blob, after), &mut stream)
            .await
            .map(Some),
        RunnerCall::GetCheckpoint {
            placement,
            version,
            offset,
        } => get(core, author, placement, (version, offset), &mut stream)
            .await
            .map(|()| None),
        RunnerCall::PutDirectory {
            placement,
            epoch,
            blob,
            after,
        } => directory::put(core, author, writer(placement, epoch), (blob, after), &mut stream)
            .await
            .map(Some),
        RunnerCall::OpenDirectory {
            placement,
            epoch,
            restore,
        } => saves::open(core, author, writer(placement, epoch), restore)
            .await
            .map(Some),
        RunnerCall::PutSave(header) => {
            let writer = writer(header.placement, header.epoch);
            Box::pin(put_save::put(core, author, writer, header, &mut stream))
                .await
                .map(Some)
        }
        RunnerCall::PutInlineSave(header) => {
            let writer = writer(header.save.placement, header.save.epoch);
            Box::pin(put_save::put_inline(core, author, writer, header, &mut stream))
                .await
                .map(Some)
        }
        RunnerCall::ReadSave { placement, version } => {
            saves::read(core, author, placement, version, &mut stream)
                .await
                .map(|()| None)
        }
        RunnerCall::GetBundle { bundle, offset } => bundles::get(core, author, bundle, offset, &mut stream)
            .await
            .map(|()| None),
        RunnerCall::Prefetched {
            placement,
            rollout,
            failed,
        } => bundles::prefetched(author, placement, rollout, failed, &mut stream)
            .await
            .map(Some),
        RunnerCall::Activity { placement, activity } => {
            record_activity(core, author, placement, activity).await.map(Some)
        }
        RunnerCall::CheckDirectory { replica, epoch, base } => {
            let state = core.consensus.read().await.map_err(failed);
            state.map(|state| {
                Some(CallResponse::Directory(
                    state.directory_status(replica, epoch, base),
                ))
            })
        }
        RunnerCall::Drain(id) => {
            let state = core.consensus.objects();
            let placement = state
                .placement(id)
                .filter(|one| one.container == author.container);
            Ok(Some(CallResponse::Drain {
                seconds: placement.map_or(0, |one| state.drain_seconds(one)),
                holds_messages: placement.is_some_and(|one| state.holds_messages(one)),
            }))
        }
        RunnerCall::CheckAttempt { placement, restarts } => {
            let state = core.consensus.objects();
            let own = state
                .placement(placement)
                .filter(|one| one.container == author.container);
            if own.is_some_and(|one| state.allows_attempt(one, restarts)) {
                Ok(Some(CallResponse::Recorded))
            } else {
                Err(CallResponse::Failed("the attempt has not been counted".into()))
            }
        }
        RunnerCall::OfferEngine => add_engine(core, author, &mut stream).await,
        RunnerCall::Departure => report_departure(core, author).await.map(Some),
        RunnerCall::Hub => return crate::session::hub::serve(core, author, stream).await,
        RunnerCall::Link { placement, index } => {
            return LinkOf { placement, index }.serve(core, author, stream).await;
        }
        RunnerCall::Proxy => return super::proxy::serve(core, author, stream).await,
    };
    let last = async {
        if let Some(response) = response.unwrap_or_else(Some) {
            say(&mut stream, &response).await?;
        }
        stream.shutdown().await.map_err(failed)?;
        // Dropped before the runner has ended its side, the stream would be cut.
        stream.read(&mut [0]).await.map(drop).map_err(failed)
    };
    // A runner that is gone asks again, or needs no answer.
    let _ = timeout(SILENT, last).await;
}

/// Runners repeat their reports now and then. A repeat costs a read, but no log entry.
async fn record_activity(
    core: &Core,
    author: &RunnerProposer,
    placement: PlacementId,
    activity: ProcessActivity,
) -> CallResult<CallResponse> {
    let is_known = |state: &State| {
        state
            .placement(placement)
            .is_none_or(|one| one.activity == Some(activity))
    };
    let seems_known = is_known(&core.consensus.objects());
    if !(seems_known && is_known(&*core.consensus.read().await.map_err(failed)?)) {
        let report = SleepCommand::Activity {
            container: author.container,
            placement,
            activity,
        };
        let report = Command::Agent(AgentCommand::Sleep(report));
        author.propose(report).await.map_err(failed)?;
    }
    Ok(CallResponse::Recorded)
}

/// A runner without the permission is rejected here already, so that it writes nothing to the log.
async fn add_engine(
    core: &Core,
    author: &RunnerProposer,
    stream: &mut Stream,
) -> CallResult<Option<CallResponse>> {
    let Some(url) = read_argument::<Option<EngineUrl>>(stream, MAX_CALL_ANSWER_BYTES).await? else {
        return report_membership(core, author, stream).await.map(|()| None);
    };
    let (id, runner, boot) = (EngineId(rand::random()), author.container, author.boot);
    core.consensus
        .objects()
        .authorize_engine_offer(runner, boot)
        .map_err(refused)?;
    let offer = Command::Engine(EngineCommand::Offer {
        id,
        runner,
        boot,
        url,
    });
    author
        .propose(offer)
        .await
        .map_err(failed)?
        .result
        .map_err(refused)?;
    Ok(Some(CallResponse::Recorded))
}

/// Answers an empty offer. A second frame has the runner's name, and why its engine cannot be used, if it cannot.
async fn report_membership(core: &Core, author: &RunnerProposer, stream: &mut Stream) -> CallResult {
    let state = core.consensus.read().await.map_err(failed)?;
    let name = state.container(author.container).map(|own| own.name.to_string());
    let name = name.ok_or_else(|| CallResponse::Fenced("this runner was removed".into()))?;
    let problem = match state.engine_of_worker(author.container) {
        Some(engine) if engine.state == EngineState::Connected => None,
        Some(engine) => Some(format!("is not connected: {}", sanitize(&engine.reason, 400))),
        None => Some("was not added".to_owned()),
    };
    say(stream, &CallResponse::Recorded).await?;
    wire::write_frame(stream, &(name, problem), MAX_CALL_ANSWER_BYTES)
        .await
        .map_err(failed)
}

/// Fails without a quorum, because no replica can move then.
async fn report_departure(core: &Core, author: &RunnerProposer) -> CallResult<CallResponse> {
    let (state, runner) = (core.consensus.read().await.map_err(failed)?, author.container);
    let answer = run_blocking(move || plan::departure(&state, runner)).await;
    answer.map_err(failed)
}

pub(super) async fn say(stream: &mut Stream, answer: &CallResponse) -> CallResult {
    wire::write_frame(stream, answer, MAX_CALL_ANSWER_BYTES)
        .await
        .map_err(failed)
}

/// The replica of a placement in the caller's container. This manager's state has all that the runner was told of.
pub(super) fn replica_of(
    state: &State,
    author: &RunnerProposer,
    placement: PlacementId,
) -> Result<ReplicaId, CallResponse> {
    let known = state
        .placement(placement)
        .filter(|one| one.container == author.container);
    let gone = || CallResponse::Fenced("this process no longer belongs to the replica".into());
    known.map(|one| one.replica).ok_or_else(gone)
}

pub(super) fn refused(rejection: Rejection) -> CallResponse {
    match rejection {
        Rejection::Refused(why) => CallResponse::Fenced(why),
        Rejection::Quota(why) => CallResponse::Quota(why),
        other => failed(other),
    }
}

/// Refuses before the bytes come what the log would refuse after them.
async fn admit(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    (blob, after): (Blob, Option<Revision>),
) -> Result<ReplicaId, CallResponse> {
    let mut state = Arc::clone(&core.consensus.objects());
    let replica = replica_of(&state, author, writer.placement)?;
    Blob::check_size(blob.bytes).map_err(|why| CallResponse::Quota(why.into()))?;
    let follows = |state: &State| state.checkpoint(replica).map(|latest| latest.version) == after;
    if !follows(&state) {
        state = core.consensus.read().await.map_err(failed)?;
    }
    state.may_save(replica, Some(writer)).map_err(refused)?;
    match state.checkpoint(replica) {
        // A write whose answer was lost takes no more room when it is made again.
        Some(latest) if latest.blob == blob => {}
        latest if !follows(&state) => return Err(CallResponse::Latest(latest)),
        _ => state
            .room_for_checkpoint(replica, blob, core.blobs.quota())
            .map_err(refused)?,
    }
    Ok(replica)
}

async fn put(
    core: &Core,
    author: &RunnerProposer,
    writer: Writer,
    (blob, after): (Blob, Option<Revision>),
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let replica = admit(core, author, writer, (blob, after)).await?;
    let mut upload = core
        .blobs
        .upload(Uploader::Runner(writer.placement), blob)
        .await
        .map_err(failed)?;
    say(
        stream,
        &CallResponse::Bytes {
            offset: upload.received(),
        },
    )
    .await?;
    receive(stream, &mut upload).await?;
    let put = CheckpointCommand::Put {
        replica,
        writer: Some(writer),
        stored: core.blobs.store(upload).await.map_err(failed)?,
        condition: following(after),
    };
    commit(core, author, replica, put).await
}

/// The precondition that the latest checkpoint has this version.
pub(super) fn following(version: Option<Revision>) -> Precondition {
    version.map_or(Precondition::Absent, |version| {
        Precondition::Version(vec![version])
    })
}

/// Proposes the command that saves a checkpoint, and returns the last response.
pub(super) async fn commit(
    core: &Core,
    author: &RunnerProposer,
    replica: ReplicaId,
    put: CheckpointCommand,
) -> CallResult<CallResponse> {
    let reply = author.propose(Command::Checkpoint(put)).await.map_err(failed)?;
    match reply.result {
        Ok(Outcome::CheckpointSaved(saved)) => Ok(CallResponse::Saved(saved)),
        Err(Rejection::Condition { .. }) => {
            let state = core.consensus.read().await.map_err(failed)?;
            Err(CallResponse::Latest(state.checkpoint(replica)))
        }
        Err(rejection) => Err(refused(rejection)),
        Ok(_) => Err(CallResponse::Failed(
            "unexpected response from the cluster".into(),
        )),
    }
}

pub(super) async fn receive(stream: &mut Stream, upload: &mut Upload) -> CallResult {
    while upload.left() > 0 {
        let mut part = vec![0; upload.left().min(PART as u64) as usize];
        let read = timeout(SILENT, stream.read_exact(&mut part)).await;
        read.map_err(failed)?.map_err(failed)?;
        upload.write(part.into()).await.map_err(failed)?;
    }
    Ok(())
}

async fn get(
    core: &Core,
    author: &RunnerProposer,
    placement: PlacementId,
    (version, offset): (Revision, u64),
    stream: &mut Stream,
) -> CallResult {
    let find = |state: &State| {
        let replica = replica_of(state, author, placement)?;
        let all = state.checkpoints(replica);
        let found = all.iter().find(|one| one.version == version);
        let found = found.ok_or(CallResponse::Latest(all.last().copied()))?;
        if found.incremental {
            return Err(CallResponse::Failed(
                "a runner before version 0.4 cannot read this save: upgrade the runner".into(),
            ));
        }
        Ok::<_, CallResponse>((found.blob.bytes, state.parts_of(replica, found)))
    };
    // This manager may not have applied a checkpoint that the runner has saved through another one.
    let here = find(&core.consensus.objects());
    let (bytes, parts) = match here {
        Ok(found) => found,
        Err(_) => find(&*core.consensus.read().await.map_err(failed)?)?,
    };
    let offset = offset.min(bytes);
    send_parts(core, (parts, offset), &CallResponse::Bytes { offset }, stream).await
}

/// Sends `announcement`, and then the bytes of `parts` from `offset` on.
pub(super) async fn send_parts(
    core: &Core,
    (parts, offset): (Vec<Blob>, u64),
    announcement: &CallResponse,
    stream: &mut Stream,
) -> CallResult {
    let mut bytes = core.blobs.read_parts(parts, offset).await.map_err(failed)?;
    say(stream, announcement).await?;
    // From here on only bytes are sent. The runner sees by their number and their hash whether all have come.
    let sent = async {
        while let Some(bytes) = bytes.next().await {
            stream.write_all(&bytes?).await?;
        }
        Ok::<_, std::io::Error>(())
    };
    if let Err(error) = sent.await {
        tracing::debug!(%error, "a checkpoint or bundle was only partly sent");
    }
    Ok(())
}

/// Reads the frame that follows a call's header.
pub(super) async fn read_argument<T: serde::de::DeserializeOwned>(
    stream: &mut Stream,
    limit: usize,
) -> Result<T, CallResponse> {
    let frame = timeout(SILENT, wire::read_frame(stream, limit)).await;
    let frame = frame.map_err(failed)?.map_err(failed)?;
    frame.ok_or_else(|| CallResponse::Failed("the call is incomplete".into()))
}
