//! What a runner reports of a placement.

use serde::{Deserialize, Serialize};

use crate::{AgentState, Generation, PlacementId, ReplicaId, Revision};

/// What the runner observed of one placement under one epoch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct PlacementReport {
    /// The placement.
    pub placement: PlacementId,
    /// Whose it is.
    pub replica: ReplicaId,
    /// The epoch it was observed under.
    pub epoch: Revision,
    /// The generation of the spec it was observed under.
    pub generation: Generation,
    /// What was observed. `CrashLoop` says that the runner has given up, and that it may be tried elsewhere.
    pub state: AgentState,
    /// The exit code of a process that ended for good: 0 when it is stopped, another one when it has failed.
    pub exit_code: Option<u8>,
    /// Why, for a person to act on.
    pub reason: String,
    /// Starts after the first one in this placement, but for those after a lost lease or a lack of any runner.
    pub restarts: u32,
    /// Counts what this start of the runner observed, from 1: of two reports the later one has the greater number,
    /// in whichever order they arrive.
    pub number: u64,
}

/// A report in logs and frames. It has no names and can't get another field, so it grows by variants of [`Observed`].
#[derive(Serialize, Deserialize)]
struct Encoded(
    PlacementId,
    ReplicaId,
    Revision,
    Generation,
    Observed,
    String,
    u32,
    u64,
);

#[derive(Serialize, Deserialize)]
enum Observed {
    Pending,
    Assigned,
    Starting,
    Running,
    Stopping,
    Stopped,
    Failed,
    CrashLoop,
    Exited(u8),
}

impl From<PlacementReport> for Encoded {
    fn from(report: PlacementReport) -> Self {
        let PlacementReport {
            placement,
            replica,
            epoch,
            generation,
            state,
            exit_code,
            reason,
            restarts,
            number,
        } = report;
        let observed = match state {
            AgentState::Pending | AgentState::Paused | AgentState::Unschedulable => Observed::Pending,
            AgentState::Assigned => Observed::Assigned,
            AgentState::Starting => Observed::Starting,
            AgentState::Running => Observed::Running,
            AgentState::Stopping => Observed::Stopping,
            AgentState::Stopped => exit_code.map_or(Observed::Stopped, Observed::Exited),
            AgentState::Failed => exit_code.map_or(Observed::Failed, Observed::Exited),
            AgentState::CrashLoop => Observed::CrashLoop,
        };
        Self(
            placement, replica, epoch, generation, observed, reason, restarts, number,
        )
    }
}

impl From<Encoded> for PlacementReport {
    fn from(encoded: Encoded) -> Self {
        let Encoded(placement, replica, epoch, generation, observed, reason, restarts, number) = encoded;
        let (state, exit_code) = match observed {
            Observed::Pending => (AgentState::Pending, None),
            Observed::Assigned => (AgentState::Assigned, None),
            Observed::Starting => (AgentState::Starting, None),
            Observed::Running => (AgentState::Running, None),
            Observed::Stopping => (AgentState::Stopping, None),
            Observed::Stopped => (AgentState::Stopped, None),
            Observed::Failed => (AgentState::Failed, None),
            Observed::CrashLoop => (AgentState::CrashLoop, None),
            Observed::Exited(0) => (AgentState::Stopped, Some(0)),
            Observed::Exited(code) => (AgentState::Failed, Some(code)),
        };
        Self {
            placement,
            replica,
            epoch,
            generation,
            state,
            exit_code,
            reason,
            restarts,
            number,
        }
    }
}
