//! What runners ask for on streams of their own: they save checkpoints, read them, and call the hub and other agents.
//!
//! A runner reaches only the checkpoints of the placements in its container. It always sends the bytes of one that it saves, also
//! where they are here already: knowing the name of another agent's checkpoint must not be a way to read it.

use std::{io::SeekFrom, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt, BufReader, copy_buf},
    time::timeout,
};

use crate::{
    blobs::{PART, Upload, Uploader},
    command::{CheckpointCommand, Command, Outcome, Precondition, Rejection, Writer},
    model::{
        Blob, CallResponse, MAX_CALL_ANSWER_BYTES, PlacementId, ReplicaId, Revision, RunnerCall, error_chain,
        text::sanitize,
    },
    session::{Core, access::proposer::RunnerProposer},
    state::State,
    wire::{self, streams::Stream},
};

/// For a runner to send the next part of a checkpoint.
const SILENT: Duration = Duration::from_secs(10);

/// The result of a call: `Ok` if the response has been sent, or else the response that is still to be sent.
type CallResult = Result<(), CallResponse>;

fn failed(error: impl std::error::Error + 'static) -> CallResponse {
    CallResponse::Failed(sanitize(&error_chain(&error), 400))
}

/// Answers one call.
pub(in crate::session) async fn answer(
    core: &Core,
    author: &RunnerProposer,
    call: RunnerCall,
    mut stream: Stream,
) {
    let answered = match call {
        RunnerCall::PutCheckpoint {
            placement,
            epoch,
            blob,
            after,
        } => {
            let writer = Writer {
                placement,
                epoch,
                boot: author.boot,
            };
            put(core, author, writer, (blob, after), &mut stream).await
        }
        RunnerCall::GetCheckpoint {
            placement,
            version,
            offset,
        } => get(core, author, placement, (version, offset), &mut stream).await,
        RunnerCall::Hub => return crate::session::hub::serve(core, author, stream).await,
        RunnerCall::Proxy => return super::proxy::serve(core, author, stream).await,
    };
    let last = async {
        if let Err(answer) = answered {
            say(&mut stream, &answer).await?;
        }
        stream.shutdown().await.map_err(failed)?;
        // Dropped before the runner has ended its side, the stream would be cut.
        stream.read(&mut [0]).await.map(drop).map_err(failed)
    };
    // A runner that is gone asks again, or needs no answer.
    let _ = timeout(SILENT, last).await;
}

async fn say(stream: &mut Stream, answer: &CallResponse) -> CallResult {
    wire::write_frame(stream, answer, MAX_CALL_ANSWER_BYTES)
        .await
        .map_err(failed)
}

/// The replica of a placement in the caller's container. This manager's state has all that the runner was told of.
fn replica_of(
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

fn refused(rejection: Rejection) -> CallResponse {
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
) -> CallResult {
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
        condition: after.map_or(Precondition::Absent, |version| {
            Precondition::Version(vec![version])
        }),
    };
    let reply = author.propose(Command::Checkpoint(put)).await.map_err(failed)?;
    Err(match reply.result {
        Ok(Outcome::CheckpointSaved(saved)) => CallResponse::Saved(saved),
        Err(Rejection::Condition { .. }) => {
            CallResponse::Latest(core.consensus.read().await.map_err(failed)?.checkpoint(replica))
        }
        Err(rejection) => refused(rejection),
        Ok(_) => CallResponse::Failed("unexpected response from the cluster".into()),
    })
}

async fn receive(stream: &mut Stream, upload: &mut Upload) -> CallResult {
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
        let all = state.checkpoints(replica_of(state, author, placement)?);
        let found = all.iter().find(|one| one.version == version);
        found.copied().ok_or(CallResponse::Latest(all.last().copied()))
    };
    // This manager may not have applied a checkpoint that the runner has saved through another one.
    let here = find(&core.consensus.objects());
    let checkpoint = match here {
        Ok(found) => found,
        Err(_) => find(&*core.consensus.read().await.map_err(failed)?)?,
    };
    let mut file = core.blobs.read(checkpoint.blob).await.map_err(failed)?;
    let offset = offset.min(checkpoint.blob.bytes);
    file.seek(SeekFrom::Start(offset)).await.map_err(failed)?;
    say(stream, &CallResponse::Bytes { offset }).await?;
    // From here on only bytes are sent. The runner sees by their number and their hash whether all have come.
    if let Err(error) = copy_buf(&mut BufReader::with_capacity(PART, file), stream).await {
        tracing::debug!(%placement, %error, "a checkpoint was only partly sent");
    }
    Ok(())
}
