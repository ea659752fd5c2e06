//! Commands that change agents and their placements.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Precondition;
use crate::{
    AgentId, AgentSpec, Constraints, ContainerId, Desired, EmergencyStopId, Generation, Name, PlacementId,
    ProcessActivity, ReplicaId, Revision, Timestamp, hub::Occurrence, session::PlacementReport,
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
    /// entry it lets log time pass for migrations and drains. It also applies the next batch of a large emergency stop.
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
    /// Requests or resumes an emergency stop.
    Emergency(EmergencyCommand),
    /// Starts or skips the due runs of scheduled jobs. An empty list only advances log time.
    Run(Vec<DueRun>),
    /// Changes which replicas are awake.
    Sleep(SleepCommand),
}

/// A change for agents that sleep or autoscale. Messages need no command: the entry that delivers one also wakes its receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SleepCommand {
    /// Records the activity of a process.
    Activity {
        /// The container whose runner reports it.
        container: ContainerId,
        /// The process's placement.
        placement: PlacementId,
        /// Its activity.
        activity: ProcessActivity,
    },
    /// Wakes a replica for a call or a transient message, unless one that can take it is awake.
    Wake {
        /// The agent.
        agent: AgentId,
        /// The replica; any replica if `None`.
        ordinal: Option<u32>,
    },
    /// Puts the idle replicas of these agents to sleep. If a number is given, it also scales the agent down to that number.
    /// Replicas that the current load needs stay awake.
    Reduce(Vec<(AgentId, Option<u32>)>),
}

/// A change of an emergency stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EmergencyCommand {
    /// Pauses the agents that match. If an active stop has the same selector and reason, it is extended to those agents.
    Stop {
        /// The id for a new stop.
        id: EmergencyStopId,
        /// The label selector. An empty selector matches all agents.
        selector: Constraints,
        /// The operator's reason, as one plain line.
        reason: String,
        /// The name of the operator's token.
        by: Name,
    },
    /// Ends a stop, and resumes the agents that it paused and that no other stop covers.
    Resume {
        /// The stop's id.
        id: EmergencyStopId,
        /// The name of the operator's token.
        by: Name,
    },
}

/// The leader's decision about a job whose schedule is due. It is ignored if the spec or the schedule's progress has changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRun {
    /// The job.
    pub agent: AgentId,
    /// The generation of its spec when the decision was made.
    pub generation: Generation,
    /// The schedule's `due` when the decision was made.
    pub seen: Timestamp,
    /// The run and the next due time.
    pub occurrence: Occurrence,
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
    /// As `Rollback`, and its replicas restart from their last checkpoints of that generation.
    RollbackWithData(Option<Generation>),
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
