//! The metrics of consensus. Their handles are looked up once.

use std::fmt;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use super::handle::{Consensus, Status};
use crate::{
    model::{AgentState, ContainerState, ObjectKind, Tables},
    state::State,
    telemetry::{
        AGENT_RESTARTS, AGENTS, APPLIED_REVISION, BREAKER_OPEN, CONTAINERS, IS_LEADER, PROPOSAL_SECONDS,
        PROPOSALS, READ_ROUND_SECONDS, TERM,
    },
};

/// What the tasks behind the handle record.
pub(super) struct ConsensusMetrics {
    pub proposals: Counter,
    pub proposal_seconds: Histogram,
    pub round_seconds: Histogram,
    leads: Gauge,
    term: Gauge,
    applied: Gauge,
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
            leads: gauge!(IS_LEADER),
            term: gauge!(TERM),
            applied: gauge!(APPLIED_REVISION),
        }
    }
}

impl ConsensusMetrics {
    /// Shows a status.
    #[allow(clippy::cast_precision_loss)] // gauges are floats; terms and revisions stay below 2^53
    pub fn show(&self, status: &Status) {
        self.leads.set(if status.leader == Some(status.id) {
            1.0
        } else {
            0.0
        });
        self.term.set(status.term as f64);
        self.applied.set(status.applied as f64);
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

/// What the figures of objects depend on.
const COUNTED: Tables = Tables::of(&[
    ObjectKind::Container,
    ObjectKind::Agent,
    ObjectKind::Placement,
    ObjectKind::Breaker,
]);

/// Shows how many objects there are in which state: now, and after changes, but seldom enough.
pub(super) async fn show_objects(consensus: Consensus) {
    let mut changes = consensus.watch(COUNTED);
    loop {
        show(&consensus.objects());
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        if changes.changed().await.is_err() {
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
    gauge!(AGENT_RESTARTS).set(state.restarts() as f64);
    for (which, name) in AGENT_STATES {
        gauge!(AGENTS, "state" => name).set(by_state.replicas(which) as f64);
    }
}
