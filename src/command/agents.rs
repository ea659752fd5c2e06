//! Commands that change agents and their placements.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Precondition;
use crate::model::{
    AgentId, AgentSpec, ContainerId, Desired, Generation, PlacementId, ReplicaId, Revision,
    session::PlacementReport,
};

/// A change of an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AgentCommand {
    /// Accepts a new agent.
    Deploy {
        /// The id it gets.
        id: AgentId,
        /// What to run. Shared: nobody who proposes, replicates or applies it copies it.
        spec: Arc<AgentSpec>,
    },
    /// Sets what the operator wants.
    SetDesired {
        /// Which agent.
        id: AgentId,
        /// What is wanted.
        desired: Desired,
        /// What must hold before.
        condition: Precondition,
    },
    /// Places replicas, as planned on an earlier state.
    Place(Vec<Binding>),
    /// A runner tells what it observed.
    Report {
        /// Where.
        container: ContainerId,
        /// Which start of the runner tells it.
        boot: u64,
        /// What.
        reports: Vec<PlacementReport>,
    },
    /// Changes what an agent runs, or how.
    Change {
        /// Which agent.
        id: AgentId,
        /// How.
        change: AgentEdit,
        /// What must hold before.
        condition: Precondition,
    },
    /// Takes the steps that are due for these agents: of their roll-outs, and moves of replicas that crash. Like any
    /// entry it lets log time pass for migrations and drains.
    Advance(Vec<AgentId>),
    /// Places a replica in the room of less important ones. All of it happens, or nothing.
    Preempt(Preemption),
    /// Notes why replicas that have waited for long fit nowhere.
    Unschedulable {
        /// Which replicas.
        replicas: Vec<ReplicaId>,
        /// What the filters said.
        reason: String,
    },
}

/// What an operator changes of an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AgentEdit {
    /// It gets another spec.
    Update(Arc<AgentSpec>),
    /// It gets another number of replicas.
    Scale(u32),
    /// It gets the spec of an earlier generation, and keeps its number of replicas. Without one it is the last
    /// generation that worked and ran something else.
    Rollback(Option<Generation>),
    /// Its replicas are replaced.
    Restart,
    /// It goes on after it was paused, and so does its roll-out.
    Resume,
}

/// A decision of a plan that displaces others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preemption {
    /// Who gets which container.
    pub binding: Binding,
    /// Who has to leave it.
    pub victims: Vec<PlacementId>,
}

/// One decision of a plan: which container a replica gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// Which replica.
    pub replica: ReplicaId,
    /// The replica's epoch that the plan saw; a later one refuses the binding.
    pub after: Revision,
    /// The generation that the plan saw; another one refuses the binding.
    pub generation: Generation,
    /// Where to.
    pub container: ContainerId,
}
