//! The gateway's callers that follow a request to a key, for its partial output and its outcome.
//!
//! Output travels to every manager as a transient message to the request's number, so a caller can follow at any of them. A follower
//! has a bounded buffer. Output that does not fit is dropped, and so a handler never waits for a caller.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};

use metrics::counter;
use smol_str::SmolStr;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{Hub, lock, ops};
use crate::{
    model::{
        AgentId,
        hub::{
            Address, HubCaller, HubError, HubErrorKind, MailboxId, Message, OutgoingMessage, PartialOutput,
            Sender,
        },
    },
    state::{Mailbox, State},
    telemetry::HUB_TRANSIENT_DROPPED,
};

/// The output that may wait for one follower, and for all of them.
const BUFFER_BYTES: usize = 512 << 10;
const ALL_BYTES: usize = 64 << 20;

/// An agent, and the message id of a request to it.
type RequestId = (AgentId, SmolStr);

#[derive(Debug, Default)]
struct Buffer {
    wants_output: bool,
    /// The waiting output, and its size.
    output: Mutex<(VecDeque<Buffered>, usize)>,
    changed: Notify,
}

type Buffered = (Arc<Message>, OwnedSemaphorePermit);

#[derive(Debug)]
pub(super) struct Followers {
    of: Mutex<BTreeMap<RequestId, Vec<Arc<Buffer>>>>,
    room: Arc<Semaphore>,
}

impl Default for Followers {
    fn default() -> Self {
        Self {
            of: Mutex::default(),
            room: Arc::new(Semaphore::new(ALL_BYTES)),
        }
    }
}

impl Followers {
    /// Passes output to the followers of its request.
    pub(super) fn deliver(&self, output: &Arc<Message>) {
        let Sender::Replica(replica) = output.sender else {
            return;
        };
        let (all, weight) = (lock(&self.of), output.post.weight() as usize);
        let buffers = all
            .get(&(replica.agent, output.post.id.clone()))
            .into_iter()
            .flatten();
        for buffer in buffers.filter(|buffer| buffer.wants_output) {
            let (queue, bytes) = &mut *lock(&buffer.output);
            // A buffer may use an eighth of the free room, so that callers which never read leave room for the others.
            let fits = *bytes + weight <= BUFFER_BYTES.min(self.room.available_permits() / 8);
            match self.room.clone().try_acquire_many_owned(weight as u32) {
                Ok(permit) if fits => {
                    queue.push_back((output.clone(), permit));
                    *bytes += weight;
                    buffer.changed.notify_one();
                }
                _ => counter!(HUB_TRANSIENT_DROPPED).increment(1),
            }
        }
    }

    /// Wakes the followers of the requests that have got an outcome since an earlier state.
    pub(super) fn wake(&self, state: &State, earlier: &State) {
        let all = lock(&self.of);
        if all.is_empty() {
            return;
        }
        for id in state.changed_mailboxes(earlier) {
            let (MailboxId::Replies(Sender::Webhook(agent)), Some(replies)) = (id, state.mailbox(id)) else {
                continue;
            };
            let before: Arc<Mailbox> = earlier.mailbox(id).cloned().unwrap_or_default();
            let outcomes = replies.messages_since(&before);
            let buffers = outcomes.filter_map(|outcome| all.get(&(*agent, outcome.post.id.clone())));
            buffers.flatten().for_each(|buffer| buffer.changed.notify_one());
        }
    }
}

/// One caller that follows a request, until it is dropped.
#[derive(Debug)]
pub(crate) struct Follower {
    hub: Arc<Hub>,
    request: RequestId,
    buffer: Arc<Buffer>,
}

impl Follower {
    /// Waits until there may be output or an outcome.
    pub(crate) async fn changed(&self) {
        self.buffer.changed.notified().await;
    }

    /// Takes the oldest waiting output. Its `attempt` counts the deliveries of the request.
    pub(crate) fn take_output(&self) -> Option<PartialOutput> {
        let (queue, bytes) = &mut *lock(&self.buffer.output);
        let (output, permit) = queue.pop_front()?;
        *bytes -= permit.num_permits();
        postcard::from_bytes(&output.post.payload).ok()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut all = lock(&self.hub.followers.of);
        let Some(buffers) = all.get_mut(&self.request) else {
            return;
        };
        buffers.retain(|other| !Arc::ptr_eq(other, &self.buffer));
        if buffers.is_empty() {
            all.remove(&self.request);
        }
    }
}

impl Hub {
    /// Follows a request of the gateway. Call this before sending it, so that no output is missed.
    pub(crate) fn follow(self: &Arc<Self>, request: RequestId, wants_output: bool) -> Follower {
        let buffer = Arc::new(Buffer {
            wants_output,
            ..Buffer::default()
        });
        lock(&self.followers.of)
            .entry(request.clone())
            .or_default()
            .push(buffer.clone());
        let hub = self.clone();
        Follower { hub, request, buffer }
    }

    /// Cancels a request of the gateway.
    pub(crate) async fn cancel(&self, (agent, id): RequestId) -> Result<(), HubError> {
        let caller = HubCaller::Webhook(agent);
        self.receives.submit(&caller, ops::Cancel(id)).await.map(drop)
    }

    pub(super) async fn send_output(
        &self,
        caller: &HubCaller,
        output: PartialOutput,
    ) -> Result<(), HubError> {
        let held = self.look(|state| {
            let who = state.resolve_caller(caller)?;
            Ok((state.held_request(&who, output.request, output.attempt)?, who))
        });
        // A delivery after a move costs no attempt, but its output also starts again.
        let ((request, attempt), who) = held.await?;
        if matches!(request.sender, Sender::Webhook(_)) {
            let payload = postcard::to_vec(&PartialOutput { attempt, ..output });
            let payload = payload.map_err(|error| HubErrorKind::Invalid.because(error.to_string()))?;
            let post = OutgoingMessage::new(request.post.id.clone(), Address::Reply(request.number), payload);
            let message = Message::new(request.number, (who.sender, who.from), request.at, post);
            self.relay(&Arc::new(message), Vec::new());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ReplicaId, Timestamp};

    #[test]
    fn output_for_a_caller_that_does_not_read_is_bounded() {
        let (followers, agent) = (Followers::default(), AgentId(1));
        let buffer = Arc::new(Buffer {
            wants_output: true,
            ..Buffer::default()
        });
        lock(&followers.of).insert((agent, "id".into()), vec![buffer.clone()]);
        let post = OutgoingMessage::new(SmolStr::from("id"), Address::Reply(1), vec![0_u8; 10_000]);
        let sender = Sender::Replica(ReplicaId { agent, ordinal: 1 });
        let output = Arc::new(Message::new(1, (sender, "chat/1".into()), Timestamp(0), post));
        (0..1000).for_each(|_| followers.deliver(&output));
        let bytes = lock(&buffer.output).1;
        assert!((BUFFER_BYTES - 20_000..=BUFFER_BYTES).contains(&bytes), "{bytes}");
        assert_eq!(followers.room.available_permits(), ALL_BYTES - bytes);
    }
}
