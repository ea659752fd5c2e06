//! Transient messages. They wait in the memory of the manager that holds their receiver's session, for a moment, or not at all.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use metrics::counter;
use rand::seq::IteratorRandom;
use tokio::{sync::oneshot, time::Instant};

use super::{Hub, lock, wake::WakeUp};
use crate::{
    model::{
        ManagerId, Placement, ReplicaId,
        hub::{
            Address, Delivery, FIRST_TRANSIENT, HubCaller, HubError, HubErrorKind, MailboxId, Message,
            OutgoingMessage, SendAck,
        },
    },
    state::State,
    telemetry::{HUB_TRANSIENT, HUB_TRANSIENT_DROPPED},
};

/// How long one waits for its receiver.
const WAITS: Duration = Duration::from_secs(10);
/// How long a sender waits for a sleeping receiver to be placed.
const WAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// What waits for one replica, and for all of them, in bytes.
const QUEUE_BYTES: u64 = 4 << 20;
const ALL_BYTES: u64 = 128 << 20;
/// What one answer hands out, in bytes.
const ANSWER_BYTES: u64 = 1 << 20;

/// A number for a transient message. Nobody can guess it, so only who got a request can answer it.
pub(super) fn number() -> u64 {
    rand::random_range(FIRST_TRANSIENT..2 * FIRST_TRANSIENT)
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the end of its waiting.
    messages: VecDeque<(Instant, Arc<Message>)>,
    bytes: u64,
}

impl Queue {
    fn pop(&mut self, all_bytes: &mut u64) -> Option<(Instant, Arc<Message>)> {
        let (until, message) = self.messages.pop_front()?;
        self.bytes -= message.post.weight();
        *all_bytes -= message.post.weight();
        Some((until, message))
    }
}

#[derive(Debug, Default)]
struct Queues {
    of: BTreeMap<ReplicaId, Queue>,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Transients {
    queues: Mutex<Queues>,
    /// The requests that were made here, by their numbers.
    requests: Mutex<BTreeMap<u64, oneshot::Sender<Arc<Message>>>>,
}

/// A request that waits for its reply, until it is dropped.
pub(super) struct Awaited<'a> {
    transients: &'a Transients,
    pub number: u64,
    reply: oneshot::Receiver<Arc<Message>>,
}

impl Awaited<'_> {
    pub(super) async fn reply(&mut self) -> Option<Arc<Message>> {
        (&mut self.reply).await.ok()
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        lock(&self.transients.requests).remove(&self.number);
    }
}

impl Transients {
    pub(super) fn put(&self, replica: ReplicaId, message: &Arc<Message>) {
        let (Queues { of, bytes }, weight) = (&mut *lock(&self.queues), message.post.weight());
        let queue = of.entry(replica).or_default();
        // A queue may use an eighth of what is free, so that replicas which never read leave room for the others.
        if queue.bytes + weight > QUEUE_BYTES.min((ALL_BYTES - *bytes) / 8) {
            return counter!(HUB_TRANSIENT_DROPPED).increment(1);
        }
        let ttl = message
            .post
            .ttl_seconds
            .map(|ttl| Duration::from_secs(ttl.into()));
        let until = Instant::now() + ttl.map_or(WAITS, |ttl| ttl.min(WAITS));
        queue.messages.push_back((until, message.clone()));
        queue.bytes += weight;
        *bytes += weight;
    }

    pub(super) fn has_some_for(&self, replica: ReplicaId) -> bool {
        let queues = lock(&self.queues);
        queues
            .of
            .get(&replica)
            .is_some_and(|queue| !queue.messages.is_empty())
    }

    /// Fills `into` up to `max` with what waits for a replica.
    pub(super) fn take(&self, replica: ReplicaId, max: usize, into: &mut Vec<Delivery>) {
        let Queues { of, bytes } = &mut *lock(&self.queues);
        let Some(queue) = of.get_mut(&replica) else {
            return;
        };
        let (before, now) = (queue.bytes, Instant::now());
        while into.len() < max
            && (before - queue.bytes < ANSWER_BYTES || into.is_empty())
            && let Some((until, message)) = queue.pop(bytes)
        {
            match until > now {
                true => into.push(Delivery::first(message)),
                false => counter!(HUB_TRANSIENT_DROPPED).increment(1),
            }
        }
    }

    pub(super) fn drop_old(&self) {
        let (Queues { of, bytes }, now) = (&mut *lock(&self.queues), Instant::now());
        of.retain(|_, queue| {
            while queue.messages.front().is_some_and(|(until, _)| *until <= now) {
                queue.pop(bytes);
                counter!(HUB_TRANSIENT_DROPPED).increment(1);
            }
            !queue.messages.is_empty()
        });
    }

    pub(super) fn await_reply(&self) -> Awaited<'_> {
        let (number, (answer, reply)) = (number(), oneshot::channel());
        lock(&self.requests).insert(number, answer);
        Awaited {
            transients: self,
            number,
            reply,
        }
    }

    /// Gives a reply to its request, and says whether that waits here.
    pub(super) fn answer(&self, request: u64, reply: &Arc<Message>) -> bool {
        let waiting = lock(&self.requests).remove(&request);
        waiting.is_some_and(|waiting| waiting.send(reply.clone()).is_ok())
    }
}

impl Hub {
    /// Goes by this manager's state, which may be a moment old. An exclusive agent is held to its lease by its runner meanwhile.
    pub(super) async fn send_transient(
        &self,
        caller: &HubCaller,
        post: &OutgoingMessage,
        number: u64,
    ) -> Result<SendAck, HubError> {
        let route = |state: &State| {
            let who = state.resolve_caller(caller)?;
            state.check_send(&who, &post.to)?;
            let mailboxes = state.recipients(&post.to)?;
            let ways: Vec<_> = mailboxes.iter().filter_map(|id| way(state, id)).collect();
            if ways.is_empty() && !mailboxes.is_empty() && !post.to.fans_out() {
                return Err(HubErrorKind::NotListening.because(format!(
                    "transient messages reach only running agents, and `{}` is not one: send a durable message",
                    post.to
                )));
            }
            Ok((who, ways))
        };
        let mut wake_up = match &post.to {
            Address::Agent(name) => Some((name, None)),
            Address::Replica(name, ordinal) => Some((name, Some(*ordinal))),
            _ => None,
        }
        .map(|(name, ordinal)| WakeUp::new(&self.consensus, name, ordinal, WAKE_TIMEOUT));
        let (who, ways) = loop {
            match (self.look(&route).await, &mut wake_up) {
                (Err(why), Some(wake_up)) if why.kind == HubErrorKind::NotListening => {
                    if !wake_up.after_no_process().await {
                        return Err(why);
                    }
                }
                (routed, _) => break routed?,
            }
        };
        let accepted = SendAck {
            id: post.id.clone(),
            number,
            // There is a bound on them.
            recipients: ways.len() as u32,
            refused: 0,
            repeated: false,
        };
        let message = Message::new(
            number,
            (who.sender, who.from),
            SystemTime::now().into(),
            post.clone(),
        );
        counter!(HUB_TRANSIENT).increment(1);
        self.count_transient(caller, post);
        self.relay(&Arc::new(message), ways);
        Ok(accepted)
    }
}

/// The replica that gets a transient message for a mailbox, and the manager that holds its session.
fn way(state: &State, id: &MailboxId) -> Option<(ManagerId, ReplicaId)> {
    let reach = |placement: &Arc<Placement>| {
        let runs = state.shall_run(placement) && !placement.is_terminal();
        let container = state.container(placement.container).filter(|_| runs)?;
        Some((container.manager?, placement.replica))
    };
    match id {
        MailboxId::Replica(replica) => reach(state.active(*replica)?),
        MailboxId::Agent(agent) => {
            let active = state.placements_of(*agent).filter(|one| one.epoch > 0);
            active.filter_map(reach).choose(&mut rand::rng())
        }
        MailboxId::Inbox(_) | MailboxId::Replies(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AgentId, Timestamp};

    #[test]
    fn replicas_that_never_read_leave_room_for_one_that_does() {
        let transients = Transients::default();
        let replica = |ordinal| ReplicaId {
            agent: AgentId(1),
            ordinal,
        };
        let post = OutgoingMessage::new("1", Address::All, vec![0; 60 << 10]);
        let message = Arc::new(Message::of_cluster(1, Timestamp(0), post));
        for _ in 0..20 {
            (1..=600).for_each(|ordinal| transients.put(replica(ordinal), &message));
        }
        transients.put(replica(601), &message);
        assert!(transients.has_some_for(replica(601)));
    }
}
