//! Retains the tail of each placement's output, so that its log can be read after its container is gone.
//!
//! ```text
//!  runner ──session──> intake ──> this manager's store ──copies──> every other manager's store
//!  logs request ──> the union of the stores of all managers that respond
//! ```
//!
//! Tails are in memory, outside the Raft log, and best effort: a copy that cannot be delivered is dropped. A manager that starts
//! copies the tails of the others, so they survive a rolling restart. A tail is kept while the API can still name its placement,
//! as the current or the previous one of a replica.

mod intake;
mod store;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(super) use self::intake::TailIntake;
use self::store::TailStore;
use crate::{
    consensus::Consensus,
    model::{ContainerId, ManagerId, OutputLine, PlacementId, ReplicaId, TailChunk},
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId, RequestError},
    rate_limit::{RateLimit, TokenBucket},
    state::State,
    task::spawn_boxed,
};

/// The memory for all tails on one manager.
const MEMORY_BYTES: usize = 64 << 20;

/// The output that one manager accepts from all its sessions.
const MANAGER_RATE: RateLimit = RateLimit {
    per_second: 4 << 20,
    saved: 8 << 20,
};

/// The weight of the lines in one request or response between managers, exceeded by one chunk at most.
const TRANSFER_BYTES: usize = 512 << 10;

/// The weight of the lines that may wait for one other manager. Beyond that, the oldest are dropped.
const OUTBOX_BYTES: usize = 8 << 20;

/// Bulk transfers stay off the connection that carries forwarded heartbeats and proposals.
const TRANSFERS: ConnectionKind = ConnectionKind::BLOB_PARTS;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a transfer, in which further chunks gather for the next one.
const GATHER: Duration = Duration::from_millis(20);

/// How long a reader waits for another manager's copy.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a starting manager tries to copy another's tails, and the pause between the attempts.
const CATCH_UP_ATTEMPTS: u32 = 10;
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// The time between sweeps for tails that can no longer be requested.
const SWEEP: Duration = Duration::from_secs(30);

/// Gives another manager a copy of new lines.
#[derive(Debug, Serialize, Deserialize)]
struct StoreTails(Vec<TailChunk>);

impl PeerRequest for StoreTails {
    const ID: QuestionId = QuestionId(90);
    type Answer = ();
}

/// Requests a manager's copy of one tail.
#[derive(Debug, Serialize, Deserialize)]
struct GetTail(PlacementId);

impl PeerRequest for GetTail {
    const ID: QuestionId = QuestionId(91);
    type Answer = Option<TailChunk>;
}

/// Requests a page of a manager's tails, from a placement on. The page after the last is empty.
#[derive(Debug, Serialize, Deserialize)]
struct ListTails(PlacementId);

impl PeerRequest for ListTails {
    const ID: QuestionId = QuestionId(92);
    type Answer = Vec<TailChunk>;
}

/// The chunks that wait for another manager. It exists exactly while a task delivers them.
#[derive(Debug, Default)]
struct Outbox {
    chunks: VecDeque<TailChunk>,
    weight: usize,
}

impl Outbox {
    fn push(&mut self, chunk: TailChunk) {
        self.weight += chunk.weight();
        self.chunks.push_back(chunk);
        while self.weight > OUTBOX_BYTES && self.pop().is_some() {}
    }

    fn pop(&mut self) -> Option<TailChunk> {
        self.chunks
            .pop_front()
            .inspect(|chunk| self.weight -= chunk.weight())
    }
}

/// The retained tails of the cluster, as one manager sees them.
#[derive(Debug)]
pub struct Tails {
    peers: Peers,
    store: Mutex<TailStore>,
    outboxes: Mutex<BTreeMap<ManagerId, Outbox>>,
    budget: Mutex<TokenBucket>,
}

impl Tails {
    /// Starts to answer the other managers.
    pub(super) fn start(peers: &Peers) -> Arc<Self> {
        let tails = Arc::new(Self {
            peers: peers.clone(),
            store: Mutex::new(TailStore::new(MEMORY_BYTES)),
            outboxes: Mutex::default(),
            budget: Mutex::new(TokenBucket::full(MANAGER_RATE)),
        });
        peers.answer(TRANSFERS, &tails, |tails, _, StoreTails(chunks)| async move {
            tails.add(chunks);
            Ok(())
        });
        peers.answer(TRANSFERS, &tails, |tails, _, ListTails(from)| async move {
            Ok(lock(&tails.store).page(from, TRANSFER_BYTES))
        });
        peers.answer(
            ConnectionKind::FORWARD,
            &tails,
            |tails, _, GetTail(placement)| async move { Ok(lock(&tails.store).get(placement)) },
        );
        tails
    }

    /// Returns what the managers have retained of a placement's log, in order. There may be gaps between the lines.
    pub async fn read(&self, placement: PlacementId) -> Vec<OutputLine> {
        let request = GetTail(placement);
        let others = self.peers.others().into_keys();
        let copies = join_all(others.map(|id| self.peers.ask_aside(id, &request, READ_TIMEOUT))).await;
        let (own, mut union) = (lock(&self.store).get(placement), TailStore::new(usize::MAX));
        for copy in copies.into_iter().flatten().flatten().chain(own) {
            union.add(copy);
        }
        union.get(placement).map(|tail| tail.lines).unwrap_or_default()
    }

    /// Copies the other managers' tails, and then keeps removing those that can no longer be requested.
    pub(super) async fn maintain(self: Arc<Self>, consensus: Consensus) {
        self.catch_up().await;
        loop {
            sleep(SWEEP).await;
            let state = Arc::clone(&consensus.objects());
            lock(&self.store).sweep(|placement, replica| container_of(&state, placement, replica).is_some());
        }
    }

    /// Charges an upload to this manager's rate limit, and returns how long its sender has to wait.
    fn charge(&self, bytes: u64) -> Duration {
        lock(&self.budget).spend(bytes)
    }

    fn add(&self, chunks: Vec<TailChunk>) {
        for chunk in chunks {
            lock(&self.store).add(chunk);
        }
    }

    /// Stores a runner's lines, and queues them for the other managers.
    fn retain(self: &Arc<Self>, mut chunks: Vec<TailChunk>) {
        chunks.retain(|chunk| !chunk.lines.is_empty());
        for id in self.peers.others().into_keys() {
            let mut outboxes = lock(&self.outboxes);
            let outbox = outboxes.entry(id).or_insert_with(|| {
                spawn_boxed(self.clone().deliver(id));
                Outbox::default()
            });
            chunks.iter().for_each(|chunk| outbox.push(chunk.clone()));
        }
        self.add(chunks);
    }

    /// Empties the outbox of one manager. Each has its own task, so that an unresponsive manager delays no other.
    async fn deliver(self: Arc<Self>, to: ManagerId) {
        while let Some(request) = self.next_transfer(to) {
            if let Err(error) = self.peers.ask_on(TRANSFERS, to, &request, TRANSFER_TIMEOUT).await {
                tracing::debug!(manager = to, %error, "cannot copy retained output to a manager");
            }
            sleep(GATHER).await;
        }
    }

    fn next_transfer(&self, to: ManagerId) -> Option<StoreTails> {
        let mut outboxes = lock(&self.outboxes);
        let (outbox, mut chunks) = (outboxes.get_mut(&to)?, Vec::new());
        let before = outbox.weight;
        while before - outbox.weight < TRANSFER_BYTES
            && let Some(chunk) = outbox.pop()
        {
            chunks.push(chunk);
        }
        if chunks.is_empty() {
            outboxes.remove(&to);
            return None;
        }
        Some(StoreTails(chunks))
    }

    async fn catch_up(&self) {
        let mut copied = BTreeSet::new();
        // A manager that joins learns of the others only after its start, so all attempts are used.
        for _ in 0..CATCH_UP_ATTEMPTS {
            for id in self.peers.others().into_keys() {
                if copied.contains(&id) {
                    continue;
                }
                match self.copy_from(id).await {
                    Ok(0) => {}
                    Ok(tails) => tracing::info!(manager = id, tails, "copied retained output from a manager"),
                    Err(error) => {
                        tracing::debug!(manager = id, %error, "cannot copy retained output from a manager");
                        continue;
                    }
                }
                copied.insert(id);
            }
            sleep(CATCH_UP_PAUSE).await;
        }
    }

    /// Returns the number of tails that were copied.
    async fn copy_from(&self, id: ManagerId) -> Result<usize, RequestError> {
        let (mut from, mut count) = (Some(0), 0);
        while let Some(first) = from {
            let request = ListTails(PlacementId(first));
            let page = self
                .peers
                .ask_on(TRANSFERS, id, &request, TRANSFER_TIMEOUT)
                .await?;
            from = page.last().and_then(|tail| tail.placement.0.checked_add(1));
            count += page.len();
            self.add(page);
        }
        Ok(count)
    }
}

/// Returns the container of a replica's placement, if the placement still exists or is the replica's previous one.
fn container_of(state: &State, placement: PlacementId, replica: ReplicaId) -> Option<ContainerId> {
    if let Some(known) = state.placement(placement) {
        return (known.replica == replica).then_some(known.container);
    }
    let (previous, container) = state.agent(replica.agent)?.replica(replica.ordinal)?.previous?;
    (previous == placement).then_some(container)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while one of them is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
