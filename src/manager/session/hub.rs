//! The stream on which a runner passes its agents' calls to the hub.
//!
//! The runner says which process calls. Its container and its start are taken from the session, so it can speak only for
//! its own placements. What it is refused for that, and what its agents' policies refuse, goes into the audit.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use smol_str::SmolStr;
use tokio::{
    io::split,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use super::{Core, access::proposer::RunnerProposer};
use crate::{
    command::DenialReason,
    model::{
        hub::{
            Address, HubCall, HubCaller, HubError, HubErrorKind, HubFrame, HubResponse, MAX_HUB_FRAME_BYTES,
            ProcessIdentity, SendResult,
        },
        text::sanitize,
    },
    wire::{FramedReader, FramedWriter, WireError, streams::Stream},
};

/// Calls of one runner at a time. Each of its agents may wait for messages.
const CALLS: usize = 8192;

/// No more is read while the calls under way have so many bytes. It is more than a runner lets one process have. A request
/// counts only until it is accepted.
const CALL_BYTES: usize = 32 << 20;

/// No more calls are finished while so many bytes wait for the runner.
const UNSENT_BYTES: usize = 1 << 20;

/// For the runner to take what waits for it.
const WRITE: Duration = Duration::from_secs(30);

/// Serves calls until the stream ends, or the runner breaks its rules. Either way the runner makes them again.
pub(super) async fn serve(core: &Core, author: &RunnerProposer, stream: Stream) {
    let Ok(_place) = author.allowance.hub_streams.try_acquire() else {
        return;
    };
    if let Err(error) = carry(core, author, stream).await {
        tracing::debug!(container = %author.container, %error, "a runner's stream to the hub closed");
    }
}

async fn carry(core: &Core, author: &RunnerProposer, stream: Stream) -> Result<(), WireError> {
    let (read, write) = split(stream);
    let mut reader = FramedReader::new(read, MAX_HUB_FRAME_BYTES);
    let mut writer = FramedWriter::new(write, MAX_HUB_FRAME_BYTES);
    let (mut calls, mut cancels) = (FuturesUnordered::new(), BTreeMap::<u64, AbortHandle>::new());
    // A frame is read only while there is room for the largest one.
    let room = Arc::new(Semaphore::new(CALL_BYTES + MAX_HUB_FRAME_BYTES));
    let mut pushed = Instant::now();
    loop {
        let (taken, unsent) = (reader.taken(), writer.pending());
        let has_room = room.available_permits() >= MAX_HUB_FRAME_BYTES;
        tokio::select! {
            // Answers first, so that those of one entry go out together.
            biased;
            Some((number, answer)) = calls.next(), if unsent < UNSENT_BYTES => {
                cancels.remove(&number);
                pushed = Instant::now();
                if let Ok(answer) = answer {
                    writer.push(&(number, answer))?;
                }
            }
            written = timeout_at(pushed + WRITE, writer.flush()), if unsent > 0 => written.map_err(std::io::Error::from)??,
            _ = room.acquire_many(MAX_HUB_FRAME_BYTES as u32), if !has_room => {}
            frame = reader.read(), if calls.len() < CALLS && has_room => match frame? {
                None => return Ok(()),
                Some(HubFrame::Call(number, stamp, call)) => {
                    let size = (reader.taken() - taken).min(MAX_HUB_FRAME_BYTES as u64) as u32;
                    let permit = room.clone().try_acquire_many_owned(size).map_err(std::io::Error::other)?;
                    let (answer, cancel) = abortable(answer(core, author, stamp, call, permit));
                    cancels.insert(number, cancel);
                    calls.push(answer.map(move |answer| (number, answer)));
                }
                Some(HubFrame::Cancel(number)) => cancels.remove(&number).iter().for_each(AbortHandle::abort),
                Some(HubFrame::ForeignToken(stamp)) => {
                    let host = core.consensus.objects().placement(stamp.placement).map(|one| one.container);
                    let is_forged = host.is_some_and(|host| host != author.container);
                    let offence = if is_forged { DenialReason::ForgedSender } else { DenialReason::ForeignToken };
                    // Nobody waits for it. The runner's allowance bounds how many there are.
                    author.note_refusal(stamp.placement, offence, None).map(tokio::spawn);
                }
            },
        }
    }
}

async fn answer(
    core: &Core,
    author: &RunnerProposer,
    stamp: ProcessIdentity,
    call: HubCall,
    permit: OwnedSemaphorePermit,
) -> Result<HubResponse, HubError> {
    let targets: Vec<Address> = match &call {
        HubCall::Send(posts) => posts.iter().map(|post| post.to.clone()).collect(),
        HubCall::Request(post, _) => vec![post.to.clone()],
        HubCall::Commit(commit) => {
            let state = core.consensus.objects();
            let who = state.resolve_caller(&author.caller(stamp));
            let targets = commit.send.iter().map(|post| &post.to);
            let denied =
                targets.filter(|to| who.as_ref().is_ok_and(|who| state.check_send(who, to).is_err()));
            denied.take(1).cloned().collect()
        }
        _ => Vec::new(),
    };
    let answer = core
        .hub
        .call_with_permit(&author.caller(stamp), call, Box::new(permit))
        .await;
    let refused = match &answer {
        Ok(HubResponse::Sent(SendResult { accepted, refusal })) => {
            refusal.as_ref().map(|why| (why, accepted.len()))
        }
        Ok(_) => None,
        Err(why) => Some((why, 0)),
    };
    if let Some((why, at)) = refused {
        audit(
            core,
            author,
            stamp,
            why,
            targets.get(at).map(|to| sanitize(&to.to_string(), 512).into()),
        )
        .await;
    }
    answer
}

/// Notes a refusal in the audit, if it is one of a lie or of a policy.
pub(super) async fn audit(
    core: &Core,
    author: &RunnerProposer,
    stamp: ProcessIdentity,
    why: &HubError,
    target: Option<SmolStr>,
) {
    let host = core
        .consensus
        .objects()
        .placement(stamp.placement)
        .map(|one| one.container);
    let offence = match why.kind {
        HubErrorKind::Fenced if host.is_some_and(|host| host != author.container) => {
            DenialReason::ForgedSender
        }
        HubErrorKind::Fenced => DenialReason::StaleEpoch,
        HubErrorKind::Forbidden => DenialReason::OutsidePolicy,
        _ => return,
    };
    if let Some(noting) = author.note_refusal(stamp.placement, offence, target) {
        noting.await;
    }
}

impl RunnerProposer {
    /// A process of this runner, as the hub is told of it.
    pub(super) fn caller(&self, stamp: ProcessIdentity) -> HubCaller {
        let (container, boot) = (self.container, self.boot);
        HubCaller::Replica {
            stamp,
            container,
            boot,
        }
    }
}
