//! The handle that the rest of the program holds.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::{Instant, timeout_at},
};

use super::{
    cluster::{clocks::TOGETHER, vitals::Noted},
    error::{MembershipError, ProposeError, ReadError},
    metrics::ConsensusMetrics,
    storage::{replay_cost::ReplayCost, tables::TableWatches},
};
use crate::{
    command::{Proposal, Reply},
    model::{ManagerId, Member, PeerInfo, Revision, Tables, Timestamp},
    peers::MAX_FRAME_BYTES,
    state::State,
};

/// How long a write or a linearizable read waits for a leader and a quorum before it says so.
pub const DEADLINE: Duration = Duration::from_secs(2);

/// Bytes of proposals that one manager holds at most.
pub(super) const PROPOSAL_BYTES: usize = 64 << 20;

/// Of these, what clients may fill at most: their large specs and configs keep no session and no control loop from
/// proposing.
pub(super) const CLIENT_BYTES: usize = PROPOSAL_BYTES / 4 * 3;

/// Entries that are replicated together at most.
pub(super) const ENTRIES_TOGETHER: u64 = 128;

pub use crate::errors::consensus::MAX_PROPOSAL_BYTES;

/// Room in a frame of entries for what is not a proposal, for each.
const ENTRY_HEAD: usize = 1 << 10;
const _: () = assert!(ENTRIES_TOGETHER as usize * (MAX_PROPOSAL_BYTES + ENTRY_HEAD) < MAX_FRAME_BYTES);

/// Reads that wait for a round at most.
pub(super) const READ_QUEUE: usize = 16 * 1024;

/// A proposal on its way, with the place for its answer.
#[derive(Debug)]
pub(super) struct Pending {
    /// Shared, so that it is not copied on its way to the leader.
    pub proposal: Arc<Proposal>,
    /// Of the proposal, in a frame.
    pub bytes: usize,
    pub deadline: Instant,
    /// An earlier offer may have had its effect.
    pub uncertain: bool,
    /// The last leader did not take it because its disk has fallen behind.
    pub behind: bool,
    pub answer: oneshot::Sender<Result<Reply, ProposeError>>,
    /// Its share of what this manager holds at most, and of what it holds for clients.
    pub _place: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
}

/// A linearizable read that waits for a round.
pub(super) type ReadWaiter = oneshot::Sender<Result<Revision, ReadError>>;

/// A change of the managers, carried out on the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum MembershipRequest {
    Add { id: ManagerId, member: Member },
    Remove { id: ManagerId },
    Transfer { to: Option<ManagerId> },
    Finalize,
}

pub(super) type MembershipCall = (MembershipRequest, oneshot::Sender<Result<(), MembershipError>>);

/// Whether this manager leads, and since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The term it leads in.
    pub term: u64,
}

/// One manager as this one sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerStatus {
    /// Its id.
    pub id: ManagerId,
    /// Where it is reached.
    pub info: PeerInfo,
    /// Whether it votes; a learner only copies the log.
    pub voter: bool,
    /// Whether the leader heard from it lately (a follower only knows this of itself and the leader).
    pub healthy: bool,
    /// The log index it is known to hold; its own applied revision for this manager.
    pub applied: Option<Revision>,
    /// The last version that it speaks, as it said itself; see [`Versions::of_managers`](crate::model::Versions::of_managers).
    pub version: Option<u16>,
    /// How many milliseconds its wall clock is ahead of most managers'; negative where it is behind.
    pub clock_ahead: Option<i64>,
}

impl ManagerStatus {
    /// Whether its wall clock is where most managers' are, as far as is known.
    pub fn clock_is_right(&self) -> bool {
        self.clock_ahead
            .is_none_or(|ahead| ahead.unsigned_abs() <= TOGETHER)
    }
}

/// The cluster as this manager sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// This manager.
    pub id: ManagerId,
    /// Who leads, as far as is known here.
    pub leader: Option<ManagerId>,
    /// The term.
    pub term: u64,
    /// What is applied here.
    pub applied: Revision,
    /// All managers.
    pub managers: BTreeMap<ManagerId, ManagerStatus>,
}

/// Everything behind the handle that readers share.
#[derive(Debug)]
pub(super) struct Shared {
    pub id: ManagerId,
    /// The state as of the last entry. Apply holds the lock while it works through a slice of entries,
    /// others only while they clone, which costs a few reference counts.
    pub current: Mutex<State>,
    /// A version of it that readers share. Behind it by nothing but writes of configs: publishing a
    /// version makes the next writes copy what they touch, so it is done when someone looks.
    pub published: ArcSwap<State>,
    pub revision: AtomicU64,
    /// The log time of `current`. Every append reads it, and must not wait for a slow entry to be applied.
    pub applied_time: Mutex<Timestamp>,
    /// Set while a starting manager replays its log. There are no readers yet, so the state can be changed without copying.
    pub is_replaying: AtomicBool,
    /// What [`State::bytes`] was of the state in the last snapshot.
    pub in_snapshot: AtomicU64,
    pub replay_cost: ReplayCost,
    pub tables: TableWatches,
    pub metrics: ConsensusMetrics,
    pub noted: Noted,
    pub applied: watch::Sender<Revision>,
    pub status: watch::Sender<Status>,
    pub leadership: watch::Sender<Option<Leadership>>,
    /// Bytes of proposals that may be under way; bounds the queue below.
    pub places: Arc<Semaphore>,
    /// Bytes of those of clients.
    pub client_places: Arc<Semaphore>,
    pub proposals: mpsc::UnboundedSender<Pending>,
    pub reads: mpsc::Sender<ReadWaiter>,
    pub membership: mpsc::Sender<MembershipCall>,
    pub confirmations: mpsc::Sender<ReadWaiter>,
    /// Held during [`Consensus::raise_to_floor`], so that concurrent proposals add only one `Finalize`.
    pub raising: tokio::sync::Mutex<()>,
}

impl Shared {
    /// The state as of the last entry, published for whoever looks next.
    pub fn state(&self) -> Arc<State> {
        let published = self.published.load();
        if published.revision() >= self.revision.load(Ordering::Acquire) {
            return Arc::clone(&published);
        }
        drop(published);
        self.publish(&self.lock())
    }

    /// Publishes what the lock holds. Under it, so that versions are published in their order.
    pub fn publish(&self, current: &MutexGuard<'_, State>) -> Arc<State> {
        let version = Arc::new((**current).clone());
        self.published.store(version.clone());
        version
    }

    pub fn publish_unless_replaying(&self, current: &MutexGuard<'_, State>) {
        if !self.is_replaying.load(Ordering::Relaxed) {
            self.publish(current);
        }
    }

    /// Publishes the replayed state, and from now on every change.
    pub fn finish_replay(&self) {
        let current = self.lock();
        self.is_replaying.store(false, Ordering::Relaxed);
        self.publish(&current);
    }

    pub fn applied_time(&self) -> MutexGuard<'_, Timestamp> {
        // Nothing panics while it is held.
        self.applied_time.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        // Apply does not panic; if it did, raft's core would end, and the process with it.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Proposes, reads, watches. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Consensus {
    pub(super) shared: Arc<Shared>,
}

impl Consensus {
    /// This manager's id.
    pub fn id(&self) -> ManagerId {
        self.shared.id
    }

    /// The state as of now or later: everything acknowledged anywhere before this call is in it.
    ///
    /// # Errors
    /// [`ReadError::NoQuorum`] within [`DEADLINE`].
    pub async fn read(&self) -> Result<Arc<State>, ReadError> {
        let deadline = Instant::now() + DEADLINE;
        let (answer, wait) = oneshot::channel();
        self.shared.reads.try_send(answer).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopping,
        })?;
        let _waiting = self.shared.metrics.waiting_reads.enter();
        match timeout_at(deadline, wait).await {
            Ok(Ok(Ok(_))) if planted!(ReadBeforeApply) => Ok(self.state()),
            Ok(Ok(Ok(index))) => self.at_least(index, deadline).await,
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) => Err(ReadError::Stopping),
            Err(_) => Err(ReadError::NoQuorum(format!("timed out after {DEADLINE:?}"))),
        }
    }

    /// The state as it is here, which may be old.
    pub fn state(&self) -> Arc<State> {
        self.shared.state()
    }

    /// As [`Self::state`], without the latest writes of configs, and cheaper: for a short look, not to be
    /// held across an await.
    pub fn objects(&self) -> Guard<Arc<State>> {
        self.shared.published.load()
    }

    /// The state once this manager has applied `revision`.
    ///
    /// # Errors
    /// [`ReadError::Behind`] at `deadline`.
    pub async fn at_least(&self, revision: Revision, deadline: Instant) -> Result<Arc<State>, ReadError> {
        if self.shared.revision.load(Ordering::Acquire) >= revision {
            return Ok(self.state());
        }
        let mut applied = self.shared.applied.subscribe();
        let reached = timeout_at(deadline, applied.wait_for(|now| *now >= revision)).await;
        match reached {
            Ok(Ok(_)) => Ok(self.state()),
            Ok(Err(_)) => Err(ReadError::Stopping),
            Err(_) => Err(ReadError::Behind {
                wanted: revision,
                applied: self.state().revision(),
            }),
        }
    }

    /// Wakes after each applied batch, with the revision that is published.
    pub fn watch_applied(&self) -> watch::Receiver<Revision> {
        self.shared.applied.subscribe()
    }

    /// Wakes after a change of one of these tables, with its revision; [`Self::objects`] has it, unless it is one of
    /// configs. Make it before you read the state.
    pub fn watch(&self, tables: Tables) -> watch::Receiver<Revision> {
        self.shared.tables.watch(tables)
    }

    /// Wakes when this manager starts or stops leading. `Some` means it was elected and has applied
    /// everything that was committed before.
    pub fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.shared.leadership.subscribe()
    }

    /// The cluster as this manager sees it.
    pub fn status(&self) -> Status {
        self.shared.status.borrow().clone()
    }

    /// Who leads, as far as is known here.
    pub fn leader(&self) -> Option<ManagerId> {
        self.shared.status.borrow().leader
    }

    /// Whether a manager is a member, as far as is known here.
    pub fn is_member(&self, id: ManagerId) -> bool {
        self.shared.status.borrow().managers.contains_key(&id)
    }

    /// Where runners reach the managers, voters that are known to be well first.
    pub fn session_addresses(&self) -> Vec<String> {
        let status = self.shared.status.borrow();
        let mut managers: Vec<_> = status.managers.values().collect();
        managers.sort_by_key(|manager| !(manager.voter && (manager.healthy || manager.id == self.id())));
        let sessions = managers.into_iter().map(|manager| manager.info.session.clone());
        sessions.filter(|address| !address.is_empty()).collect()
    }

    /// Wakes when the status changes.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    /// Removes a manager for ever, unless that would cost the quorum.
    ///
    /// # Errors
    /// [`MembershipError`].
    pub async fn remove_manager(&self, id: ManagerId) -> Result<(), MembershipError> {
        self.change(MembershipRequest::Remove { id }).await
    }

    /// Hands leadership to another voter: `to`, or the one furthest ahead.
    ///
    /// # Errors
    /// [`MembershipError`].
    pub async fn transfer_leadership(&self, to: Option<ManagerId>) -> Result<(), MembershipError> {
        self.change(MembershipRequest::Transfer { to }).await
    }

    /// Raises the cluster version to the last one that all managers speak; does nothing when it is there already.
    ///
    /// # Errors
    /// [`MembershipError::Conflict`] names the managers that are older than others, or don't answer.
    pub async fn finalize(&self) -> Result<(), MembershipError> {
        self.change(MembershipRequest::Finalize).await
    }

    async fn change(&self, request: MembershipRequest) -> Result<(), MembershipError> {
        let stopping = || "this manager is stopping".to_owned();
        let (answer, wait) = oneshot::channel();
        let sent = self.shared.membership.send((request, answer)).await;
        sent.map_err(|_| MembershipError::NotTaken(stopping()))?;
        wait.await
            .unwrap_or_else(|_| Err(MembershipError::Unconfirmed(stopping())))
    }

    /// Returns once a quorum has confirmed, after this call began, that this manager leads.
    ///
    /// # Errors
    /// When it did not lead all the while, or no quorum confirmed it within [`DEADLINE`].
    pub async fn confirm_leading(&self) -> Result<(), ReadError> {
        let (answer, wait) = oneshot::channel();
        self.shared
            .confirmations
            .send(answer)
            .await
            .map_err(|_| ReadError::Stopping)?;
        wait.await.unwrap_or(Err(ReadError::Stopping)).map(|_| ())
    }
}
