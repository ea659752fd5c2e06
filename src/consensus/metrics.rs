//! The metrics of consensus. Their handles are looked up once.

use std::fmt;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use super::{
    handle::{Consensus, Status},
    storage::pressure::Level,
};
use crate::{
    model::{AgentState, ContainerState, ObjectKind, Tables},
    state::State,
    telemetry::{
        AGENT_RESTARTS, AGENTS, APPLIED_REVISION, BREAKER_OPEN, CHECKPOINT_BYTES, COMMITS, CONTAINERS,
        DISK_FREE, DISK_SIZE, HAS_QUORUM, HAS_ROOM, HUB_BYTES, HUB_DEAD_LETTERS, HUB_MESSAGES, HUB_WAITING,
        IS_LEADER, KEYS, KEYS_MEMORY, MANAGERS, MANAGERS_HEALTHY, MIGRATIONS, PROPOSAL_SECONDS, PROPOSALS,
        QUEUE_LENGTH, READ_ROUND_SECONDS, SLEEPING, STATE_BYTES, TERM, TIMER_FIRINGS, TIMERS, UNSAVED,
        WENT_BACK, WENT_BACK_TO,
    },
};

/// What the tasks behind the handle record.
pub(super) struct ConsensusMetrics {
    pub proposals: Counter,
    pub proposal_seconds: Histogram,
    pub round_seconds: Histogram,
    pub waiting_proposals: Queue,
    pub waiting_reads: Queue,
    unapplied: Gauge,
    quorum: Gauge,
    /// All and the healthy ones, of the learners and of the voters.
    managers: [(Gauge, Gauge); 2],
    leads: Gauge,
    term: Gauge,
    applied: Gauge,
}

/// Counts those who wait for something.
pub(super) struct Queue(Gauge);

/// One who waits, until this is dropped: a caller may go away at any await.
pub(super) struct Waiting<'a>(&'a Gauge);

impl Queue {
    pub fn enter(&self) -> Waiting<'_> {
        self.0.increment(1.0);
        Waiting(&self.0)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

impl fmt::Debug for ConsensusMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConsensusMetrics")
    }
}

impl Default for ConsensusMetrics {
    fn default() -> Self {
        Self {
            proposals: counter!(PROPOSALS),
            proposal_seconds: histogram!(PROPOSAL_SECONDS),
            round_seconds: histogram!(READ_ROUND_SECONDS),
            waiting_proposals: Queue(gauge!(QUEUE_LENGTH, "queue" => "proposals")),
            waiting_reads: Queue(gauge!(QUEUE_LENGTH, "queue" => "reads")),
            unapplied: gauge!(QUEUE_LENGTH, "queue" => "entries"),
            quorum: gauge!(HAS_QUORUM),
            managers: ["learner", "voter"].map(|role| {
                (
                    gauge!(MANAGERS, "role" => role),
                    gauge!(MANAGERS_HEALTHY, "role" => role),
                )
            }),
            leads: gauge!(IS_LEADER),
            term: gauge!(TERM),
            applied: gauge!(APPLIED_REVISION),
        }
    }
}

impl ConsensusMetrics {
    /// Shows a status, and how many entries of the log are not applied yet.
    #[allow(clippy::cast_precision_loss)] // gauges are floats; terms and revisions stay below 2^53
    pub fn show(&self, status: &Status, unapplied: u64) {
        self.leads.set(if status.leader == Some(status.id) {
            1.0
        } else {
            0.0
        });
        self.term.set(status.term as f64);
        self.applied.set(status.applied as f64);
        self.unapplied.set(unapplied as f64);
        let counts = [false, true].map(|voter| {
            let these = status.managers.values().filter(|manager| manager.voter == voter);
            (
                these.clone().count(),
                these.filter(|manager| manager.healthy).count(),
            )
        });
        for ((all, healthy), counted) in self.managers.iter().zip(counts) {
            all.set(counted.0 as f64);
            healthy.set(counted.1 as f64);
        }
        let [_, (voters, heard)] = counts;
        self.quorum
            .set(u8::from(status.leader.is_some() && 2 * heard > voters));
    }
}

/// Shows what is left for this manager to fill.
#[allow(clippy::cast_precision_loss)] // disks stay below 2^53 bytes
pub(super) fn show_room(disk: Option<Level>, has_room: bool) {
    gauge!(HAS_ROOM).set(u8::from(has_room));
    if let Some(disk) = disk {
        gauge!(DISK_FREE).set(disk.free as f64);
        gauge!(DISK_SIZE).set(disk.size as f64);
    }
}

const CONTAINER_STATES: [(ContainerState, &str); 6] = [
    (ContainerState::Candidate, "candidate"),
    (ContainerState::Registered, "registered"),
    (ContainerState::Ready, "ready"),
    (ContainerState::Suspect, "suspect"),
    (ContainerState::Lost, "lost"),
    (ContainerState::Stopped, "stopped"),
];

const AGENT_STATES: [(AgentState, &str); 10] = [
    (AgentState::Pending, "pending"),
    (AgentState::Assigned, "assigned"),
    (AgentState::Starting, "starting"),
    (AgentState::Running, "running"),
    (AgentState::Stopping, "stopping"),
    (AgentState::Stopped, "stopped"),
    (AgentState::Failed, "failed"),
    (AgentState::Paused, "paused"),
    (AgentState::CrashLoop, "crash_loop"),
    (AgentState::Unschedulable, "unschedulable"),
];

/// What the metrics of objects depend on.
const COUNTED: Tables = Tables::of(&[
    ObjectKind::Container,
    ObjectKind::Agent,
    ObjectKind::Placement,
    ObjectKind::Breaker,
    ObjectKind::Mailbox,
    ObjectKind::Message,
]);

/// Shows how many objects there are in which state: now, and after changes, but seldom enough.
pub(super) async fn show_objects(consensus: Consensus) {
    let mut changes = consensus.watch(COUNTED);
    loop {
        show(&consensus.objects());
        show_hub(&consensus.objects());
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        // A replica that went back stops being counted after an hour, even if nothing changes.
        let changed = tokio::time::timeout(std::time::Duration::from_secs(60), changes.changed());
        if matches!(changed.await, Ok(Err(_))) {
            return;
        }
    }
}

#[allow(clippy::cast_precision_loss)] // counts stay below 2^53
fn show(state: &State) {
    gauge!(BREAKER_OPEN).set(f64::from(u8::from(state.breaker().open.is_some())));
    let by_state = state.by_state();
    for (which, name) in CONTAINER_STATES {
        gauge!(CONTAINERS, "state" => name).set(by_state.containers(which) as f64);
    }
    gauge!(MIGRATIONS).set(state.moving().count() as f64);
    gauge!(CHECKPOINT_BYTES).set(state.blob_bytes() as f64);
    gauge!(AGENT_RESTARTS).set(state.restarts() as f64);
    for (which, name) in AGENT_STATES {
        gauge!(AGENTS, "state" => name).set(by_state.replicas(which) as f64);
    }
}

#[allow(clippy::cast_precision_loss)] // counts stay below 2^53
fn show_hub(state: &State) {
    let totals = state.hub_totals();
    gauge!(HUB_WAITING).set(totals.waiting.messages as f64);
    gauge!(HUB_DEAD_LETTERS).set(totals.dead.messages as f64);
    gauge!(HUB_BYTES).set(totals.bytes as f64);
    let (keys, (commits, firings)) = (state.key_usage(), state.key_counts());
    gauge!(SLEEPING).set(state.sleeping_replicas() as f64);
    gauge!(UNSAVED).set(state.unsaved_replicas().len() as f64);
    let went_back = || state.recently_went_back(std::time::SystemTime::now().into());
    let oldest = went_back().filter_map(|(_, one)| one.saved_at).min();
    gauge!(WENT_BACK).set(went_back().count() as f64);
    gauge!(WENT_BACK_TO).set(oldest.unwrap_or_default().0 as f64 / 1000.0);
    gauge!(KEYS).set(keys.keys as f64);
    gauge!(STATE_BYTES).set(keys.bytes as f64);
    gauge!(KEYS_MEMORY).set(keys.memory as f64);
    gauge!(TIMERS).set(keys.timers as f64);
    counter!(COMMITS).absolute(commits);
    counter!(TIMER_FIRINGS).absolute(firings);
    let counts = totals.counts;
    for (outcome, count) in [
        ("accepted", counts.accepted),
        ("refused", counts.refused),
        ("redelivered", counts.redelivered),
        ("acknowledged", counts.acknowledged),
        ("dead_lettered", counts.dead_lettered),
        ("resent", counts.resent),
        ("purged", counts.purged),
    ] {
        counter!(HUB_MESSAGES, "outcome" => outcome).absolute(count);
    }
}
