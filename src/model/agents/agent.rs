//! Agents: workloads with a spec, a desired state and replicas.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AgentSpec, Generation, JobRuns, NamespaceGrant, PastSpec, Placement, Replica, ReplicaId, Replicas,
    Revision, Rollout, Timestamp, encoding::named::named, primitives::id::typed_id,
};

/// Replicas of one agent, at most.
pub const MAX_REPLICAS: u32 = 1_000;

typed_id!(
    /// An agent's id.
    AgentId,
    "a",
    "an agent"
);

/// The desired state of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Desired {
    /// The agent should run.
    Running,
    /// The agent should not run, but stays registered.
    Stopped,
    /// The agent should stop, and is then deleted.
    Removed,
    /// The agent should not run until it is resumed.
    Paused,
}

/// The last observed state of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    /// The replica is waiting for a container.
    Pending,
    /// The replica is assigned to a container whose runner has not started it yet, or is unresponsive.
    Assigned,
    /// The runner is starting the process, waiting for its health check, or waiting to restart it.
    Starting,
    /// The process is running and has passed its health check. An exposed agent without one must accept connections.
    Running,
    /// The runner is stopping the process.
    Stopping,
    /// The process exited as intended.
    Stopped,
    /// The process failed and will not be restarted.
    Failed,
    /// The replica has no process because its agent is paused.
    Paused,
    /// The replica crashed in every container in which it was tried. A service is tried again after up to five minutes.
    CrashLoop,
    /// The replica has been waiting for a container for at least two minutes.
    Unschedulable,
}

impl AgentState {
    /// All of them, in their order.
    pub const ALL: [Self; 10] = [
        Self::Pending,
        Self::Assigned,
        Self::Starting,
        Self::Running,
        Self::Stopping,
        Self::Stopped,
        Self::Failed,
        Self::Paused,
        Self::CrashLoop,
        Self::Unschedulable,
    ];

    /// Whether the state is final: the process is not restarted in the same placement.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Stopped | Self::Failed | Self::CrashLoop)
    }

    /// Whether only a replica without a placement can be in this state.
    pub fn is_unplaced(self) -> bool {
        matches!(self, Self::Pending | Self::Paused | Self::Unschedulable)
    }
}

/// An agent in the registry. Where its replicas are stands in their placements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Agent {
    /// The agent's id.
    pub id: AgentId,
    /// What to run.
    pub spec: Arc<AgentSpec>,
    /// Counts the changes of the spec, from 1.
    pub generation: Generation,
    /// What the operator wants.
    pub desired: Desired,
    /// Its replicas. Those beyond the number that the spec asks for stay until they have stopped.
    pub replicas: Replicas,
    /// The revision of its last change, those of its placements among them.
    pub version: Revision,
    /// Log time of its deployment.
    pub deployed_at: Timestamp,
    /// Earlier specs, oldest first: the last ten, and those that are still needed.
    #[serde(default)]
    pub history: Box<[PastSpec]>,
    /// Its last roll-out.
    pub rollout: Option<Arc<Rollout>>,
    /// Placements of an earlier epoch are to be replaced, whatever they run.
    #[serde(default)]
    pub restarted: Revision,
    /// The progress of its schedule, if the spec has one.
    pub runs: Option<Arc<JobRuns>>,
    /// The grants that its specs use, and that an admin has withdrawn from its namespace. They have no effect.
    #[serde(default)]
    pub withdrawn: Box<[NamespaceGrant]>,
}

named!(
    Agent,
    omit & ["history", "rollout", "restarted", "runs", "withdrawn"]
);

impl Agent {
    /// The spec of a generation, while it is kept.
    pub fn spec_of(&self, generation: Generation) -> Option<&Arc<AgentSpec>> {
        if generation == self.generation {
            return Some(&self.spec);
        }
        let past = self.history.iter().find(|past| past.generation == generation);
        past.map(|past| &past.spec)
    }

    /// What all its specs take, in bytes of [`AgentSpec::bytes`].
    pub fn spec_bytes(&self) -> u64 {
        self.spec.bytes() + self.history.iter().map(|past| past.spec.bytes()).sum::<u64>()
    }

    /// The restarts of all replicas in placements that have ended.
    pub fn earlier_restarts(&self) -> u64 {
        self.replicas
            .iter()
            .map(|one| u64::from(one.earlier_restarts))
            .sum()
    }

    /// Whether a roll-out has to replace this placement.
    pub fn is_outdated(&self, placement: &Placement) -> bool {
        placement.generation != self.generation || placement.epoch < self.restarted
    }

    /// Whether the replica with this ordinal is to have a process.
    pub fn wants(&self, ordinal: u32) -> bool {
        self.is_available(ordinal) && !self.is_asleep(ordinal) && !self.is_between_runs()
    }

    /// Whether it is a scheduled job without a current run.
    pub fn is_between_runs(&self) -> bool {
        self.runs.as_ref().is_some_and(|runs| runs.current.is_none())
    }

    /// A replica by its ordinal.
    pub fn replica(&self, ordinal: u32) -> Option<&Replica> {
        self.replicas.get(ordinal)
    }

    /// Its replicas' ids, in order.
    pub fn replica_ids(&self) -> impl Iterator<Item = ReplicaId> + use<> {
        let agent = self.id;
        (1..)
            .zip(0..self.replicas.len())
            .map(move |(ordinal, _)| ReplicaId { agent, ordinal })
    }
}
