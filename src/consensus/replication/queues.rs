//! What waits for the tasks behind the handle.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64},
};

use arc_swap::ArcSwap;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::{
    cluster::vitals::Noted,
    handle::{CLIENT_BYTES, MembershipCall, PROPOSAL_BYTES, Pending, READ_QUEUE, ReadWaiter, Shared, Status},
    metrics::ConsensusMetrics,
    model::ManagerId,
    state::State,
    storage::{replay_cost::ReplayCost, tables::TableWatches},
};

/// Changes of the managers, and confirmations, that wait at most.
const FEW: usize = 64;

/// The other ends of the handle's queues.
pub(crate) struct Queues {
    pub proposals: mpsc::UnboundedReceiver<Pending>,
    pub reads: mpsc::Receiver<ReadWaiter>,
    pub membership: mpsc::Receiver<MembershipCall>,
    pub confirmations: mpsc::Receiver<ReadWaiter>,
}

impl Shared {
    /// Of a manager that has applied nothing yet.
    pub fn new(id: ManagerId) -> (Self, Queues) {
        let (proposals, proposal_queue) = mpsc::unbounded_channel();
        let (reads, read_queue) = mpsc::channel(READ_QUEUE);
        let (membership, membership_queue) = mpsc::channel(FEW);
        let (confirmations, confirmation_queue) = mpsc::channel(FEW);
        let shared = Self {
            id,
            current: Mutex::new(State::default()),
            published: ArcSwap::from_pointee(State::default()),
            revision: AtomicU64::new(0),
            applied_time: Mutex::default(),
            is_replaying: AtomicBool::new(true),
            in_snapshot: AtomicU64::new(0),
            replay_cost: ReplayCost::default(),
            tables: TableWatches::default(),
            metrics: ConsensusMetrics::default(),
            noted: Noted::default(),
            applied: watch::Sender::new(0),
            status: watch::Sender::new(Status::default()),
            leadership: watch::Sender::new(None),
            places: Arc::new(Semaphore::new(PROPOSAL_BYTES)),
            client_places: Arc::new(Semaphore::new(CLIENT_BYTES)),
            proposals,
            reads,
            membership,
            confirmations,
            raising: tokio::sync::Mutex::default(),
        };
        let queues = Queues {
            proposals: proposal_queue,
            reads: read_queue,
            membership: membership_queue,
            confirmations: confirmation_queue,
        };
        (shared, queues)
    }
}
