//! Commands for planned moves of replicas: migrations, drains and rebalances.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Precondition;
use crate::{
    Constraints, ContainerId, EngineId, MigrationCause, MigrationId, OnDeadline, PlacementId, ReplicaId,
};

/// A change of what is moved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MigrationCommand {
    /// Begins a migration.
    Begin(Move),
    /// Gives a migration up, before its cutover.
    Cancel(MigrationId),
    /// Drains containers. One that is drained already gets the new deadline, and goes on if it had paused.
    Drain {
        /// Which.
        containers: Selection,
        /// How long it may take.
        within: Option<Duration>,
        /// What happens after that.
        on_deadline: OnDeadline,
    },
    /// Lets containers take agents again. Migrations that are under way go on.
    Undrain(Selection),
    /// A runner that is to end has its container drained.
    DrainOwn {
        /// Which container.
        id: ContainerId,
        /// The start of its runner; another one refuses it.
        boot: u64,
    },
    /// Notes what keeps a drain from going on, or that nothing does.
    NoteObstacle {
        /// Which container.
        id: ContainerId,
        /// What it is.
        obstacle: Option<String>,
    },
    /// Lets the leader begin so many migrations to even the load out, in place of those it may now. With none it ends that.
    Rebalance {
        /// How many.
        max_moves: u32,
    },
    /// Stops a placement that has to give way, and can't be moved first.
    Evict(PlacementId),
}

/// One decision of a plan: where a replica is to move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Which replica.
    pub replica: ReplicaId,
    /// Where the plan saw it; another container refuses the move.
    pub from: ContainerId,
    /// Where to.
    pub to: ContainerId,
    /// Who wants it.
    pub cause: MigrationCause,
}

/// Some containers. Apply finds them, so that all of them close at once and no replica is moved from one to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Selection {
    /// One, of which this must hold.
    One(ContainerId, Precondition),
    /// All that match.
    Matching {
        /// Only those of this engine.
        engine: Option<EngineId>,
        /// Only those with these labels.
        selector: Constraints,
    },
}
