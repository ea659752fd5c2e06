//! What a runner reports of a placement.

use serde::{Deserialize, Serialize};

use crate::{AgentState, Generation, PlacementId, ReplicaId, Revision, StatusDetails, sentences};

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
    /// What the reason says, for the managers to decide from.
    pub details: StatusDetails,
    /// Starts after the first one in this placement, but for those after a lost lease or a lack of any runner.
    pub restarts: u32,
    /// Counts what this start of the runner observed, from 1: of two reports the later one has the greater number,
    /// in whichever order they arrive.
    pub number: u64,
}

impl PlacementReport {
    /// Whether its encoding carries fields, which managers of 0.4.0 cannot decode.
    pub fn needs_v5(&self) -> bool {
        self.details != sentences::read(self.state, &self.reason)
    }

    /// Returns the report in the form of 0.4.0, in which the reason stands for the fields.
    #[must_use]
    pub fn into_sentences(self) -> Self {
        let reason = sentences::write(self.state, &self.reason, &self.details);
        let details = sentences::read(self.state, &reason);
        Self {
            reason,
            details,
            ..self
        }
    }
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

// Stored in logs: add new variants at the end.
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
    /// A state and an exit code with fields that the reason does not imply. Since cluster version 5 and session protocol 15.
    Detailed(AgentState, Option<u8>, StatusDetails),
}

impl Observed {
    fn plain(state: AgentState, exit_code: Option<u8>) -> Self {
        match state {
            AgentState::Pending | AgentState::Paused | AgentState::Unschedulable => Self::Pending,
            AgentState::Assigned => Self::Assigned,
            AgentState::Starting => Self::Starting,
            AgentState::Running => Self::Running,
            AgentState::Stopping => Self::Stopping,
            AgentState::Stopped => exit_code.map_or(Self::Stopped, Self::Exited),
            AgentState::Failed => exit_code.map_or(Self::Failed, Self::Exited),
            AgentState::CrashLoop => Self::CrashLoop,
        }
    }

    /// The state and the exit code, which never contradict each other.
    fn status(&self) -> (AgentState, Option<u8>) {
        match *self {
            Self::Pending => (AgentState::Pending, None),
            Self::Assigned => (AgentState::Assigned, None),
            Self::Starting => (AgentState::Starting, None),
            Self::Running => (AgentState::Running, None),
            Self::Stopping => (AgentState::Stopping, None),
            Self::Stopped => (AgentState::Stopped, None),
            Self::Failed => (AgentState::Failed, None),
            Self::CrashLoop => (AgentState::CrashLoop, None),
            Self::Exited(0) => (AgentState::Stopped, Some(0)),
            Self::Exited(code) => (AgentState::Failed, Some(code)),
            Self::Detailed(state, exit_code, _) => Self::plain(state, exit_code).status(),
        }
    }
}

impl From<PlacementReport> for Encoded {
    fn from(report: PlacementReport) -> Self {
        let observed = if report.needs_v5() {
            Observed::Detailed(report.state, report.exit_code, report.details)
        } else {
            Observed::plain(report.state, report.exit_code)
        };
        Self(
            report.placement,
            report.replica,
            report.epoch,
            report.generation,
            observed,
            report.reason,
            report.restarts,
            report.number,
        )
    }
}

impl From<Encoded> for PlacementReport {
    fn from(encoded: Encoded) -> Self {
        let Encoded(placement, replica, epoch, generation, observed, reason, restarts, number) = encoded;
        let (state, exit_code) = observed.status();
        let details = match observed {
            Observed::Detailed(.., details) => details,
            _ => sentences::read(state, &reason),
        };
        Self {
            placement,
            replica,
            epoch,
            generation,
            state,
            exit_code,
            reason,
            details,
            restarts,
            number,
        }
    }
}
