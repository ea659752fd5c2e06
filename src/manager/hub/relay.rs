//! What managers pass to each other beside the log: transient messages, partial output, and copies for watchers.
//!
//! Each other manager has a queue of its own, which is sent in order. What does not fit into it or gets no answer is dropped:
//! sending it again could deliver it twice.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use metrics::counter;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use super::{Hub, lock};
use crate::{
    model::{
        ManagerId, ReplicaId,
        hub::{Address, MailboxId, Message, is_transient},
    },
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
    task::spawn_boxed,
    telemetry::HUB_TRANSIENT_DROPPED,
};

/// What waits for one other manager, in bytes.
const QUEUE_BYTES: usize = 16 << 20;
/// Parcels in one question.
const TOGETHER: usize = 512;
/// For an answer.
const ANSWER: Duration = Duration::from_secs(2);
/// For how long a manager is believed to have watchers once it has said so.
const WATCHED: Duration = Duration::from_secs(5);

/// A message, with those of its receivers whose sessions are on the destination manager.
#[derive(Debug, Serialize, Deserialize)]
struct RelayedMessage(Arc<Message>, Vec<ReplicaId>);

#[derive(Debug, Serialize, Deserialize)]
struct RelayBatch(Vec<RelayedMessage>);

impl PeerRequest for RelayBatch {
    const ID: QuestionId = QuestionId(80);
    type Answer = ();
}

/// The manager that asks has watchers.
#[derive(Debug, Serialize, Deserialize)]
struct HasWatchers;

impl PeerRequest for HasWatchers {
    const ID: QuestionId = QuestionId(81);
    type Answer = ();
}

#[derive(Debug)]
struct Relay {
    parcels: mpsc::UnboundedSender<(RelayedMessage, OwnedSemaphorePermit)>,
    /// Bounds them.
    room: Arc<Semaphore>,
}

#[derive(Debug)]
pub(super) struct Relays {
    peers: Peers,
    to: Mutex<BTreeMap<ManagerId, Relay>>,
    /// Until when each other manager has watchers.
    watched: Mutex<BTreeMap<ManagerId, Instant>>,
}

impl Relays {
    pub(super) fn new(peers: Peers) -> Self {
        let (to, watched) = Default::default();
        Self { peers, to, watched }
    }

    /// Tells the others that there are watchers here. One that does not answer in a moment is told the next time.
    pub(super) async fn announce_watchers(&self) {
        let others = self.peers.others().into_keys();
        join_all(others.map(|id| {
            self.peers
                .ask_on(ConnectionKind::HUB, id, &HasWatchers, ANSWER / 2)
        }))
        .await;
    }

    fn watching(&self) -> Vec<ManagerId> {
        let (mut watched, now) = (lock(&self.watched), Instant::now());
        watched.retain(|_, until| *until > now);
        watched.keys().copied().collect()
    }

    fn pass(&self, to: ManagerId, parcel: RelayedMessage) {
        let mut all = lock(&self.to);
        if !all.contains_key(&to) {
            let members = self.peers.others();
            all.retain(|id, _| members.contains_key(id));
        }
        let relay = all.entry(to).or_insert_with(|| {
            let (parcels, queue) = mpsc::unbounded_channel();
            spawn_boxed(carry(self.peers.clone(), to, queue));
            let room = Arc::new(Semaphore::new(QUEUE_BYTES));
            Relay { parcels, room }
        });
        // Far below u32::MAX.
        let bytes = (parcel.0.post.bytes() + size_of::<Message>() + size_of_val(&*parcel.1)) as u32;
        let (share, receivers) = (relay.room.clone().try_acquire_many_owned(bytes), parcel.1.len());
        if !share.is_ok_and(|share| relay.parcels.send((parcel, share)).is_ok()) {
            counter!(HUB_TRANSIENT_DROPPED).increment(receivers as u64);
        }
    }
}

/// Sends what is in a queue, until that is given up.
async fn carry(
    peers: Peers,
    to: ManagerId,
    mut queue: mpsc::UnboundedReceiver<(RelayedMessage, OwnedSemaphorePermit)>,
) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, TOGETHER).await > 0 {
        let (parcels, _shares): (Vec<_>, Vec<_>) = waiting.drain(..).unzip();
        let receivers: usize = parcels.iter().map(|parcel| parcel.1.len()).sum();
        if let Err(error) = peers
            .ask_on(ConnectionKind::HUB, to, &RelayBatch(parcels), ANSWER)
            .await
        {
            tracing::debug!(manager = to, %error, "transient messages may be lost");
            counter!(HUB_TRANSIENT_DROPPED).increment(receivers as u64);
        }
    }
}

impl Hub {
    pub(super) fn answer_peers(self: &Arc<Self>) {
        let peers = &self.relays.peers;
        peers.answer(ConnectionKind::HUB, self, async |hub, _, RelayBatch(parcels)| {
            parcels
                .iter()
                .for_each(|RelayedMessage(message, replicas)| hub.arrive(message, replicas));
            Ok(())
        });
        peers.answer(ConnectionKind::HUB, self, async |hub, from, HasWatchers| {
            lock(&hub.relays.watched).insert(from, Instant::now() + WATCHED);
            Ok(())
        });
    }

    /// Whether any manager has watchers.
    pub(super) fn is_watched(&self) -> bool {
        !self.watchers.is_empty() || !self.relays.watching().is_empty()
    }

    /// Brings a message to these receivers, to watchers, and a reply to its request.
    pub(super) fn relay(&self, message: &Arc<Message>, ways: Vec<(ManagerId, ReplicaId)>) {
        let others = match message.post.to {
            Address::Reply(request) if self.transients.answer(request, message) => return,
            Address::Reply(_) => self.relays.peers.others().into_keys().collect(),
            Address::Topic(_) => self.relays.watching(),
            _ => Vec::new(),
        };
        let mut parcels: BTreeMap<_, Vec<_>> = others.into_iter().map(|id| (id, Vec::new())).collect();
        for (manager, replica) in ways {
            parcels.entry(manager).or_default().push(replica);
        }
        self.arrive(message, &parcels.remove(&self.consensus.id()).unwrap_or_default());
        for (manager, replicas) in parcels {
            self.relays
                .pass(manager, RelayedMessage(message.clone(), replicas));
        }
    }

    fn arrive(&self, message: &Arc<Message>, replicas: &[ReplicaId]) {
        if let Address::Reply(request) = message.post.to {
            match is_transient(request) {
                true => _ = self.transients.answer(request, message),
                false => self.followers.deliver(message),
            }
        }
        self.watchers.show(message);
        for replica in replicas {
            self.transients.put(*replica, message);
            self.waiters.wake([&MailboxId::Replica(*replica)]);
        }
    }
}
