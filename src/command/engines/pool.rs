//! Commands about pools.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    command::Precondition,
    model::{EngineId, PoolId, PoolSpec},
};

/// A change of a pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PoolCommand {
    /// Accepts a new pool.
    Create {
        /// The id it gets.
        id: PoolId,
        /// What it is to keep.
        spec: Arc<PoolSpec>,
    },
    /// Gives a pool another spec. The containers that it has stay as they are.
    Update {
        /// Which pool.
        id: PoolId,
        /// The spec.
        spec: Arc<PoolSpec>,
        /// What must hold before.
        condition: Precondition,
    },
    /// Has a pool remove its containers, and be forgotten then.
    Delete {
        /// Which pool.
        id: PoolId,
        /// What must hold before.
        condition: Precondition,
    },
    /// What the leader has decided or found.
    Step {
        /// Which pool.
        id: PoolId,
        /// What.
        step: PoolStep,
    },
}

/// What the leader does to a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolStep {
    /// Notes containers that are to be made.
    Grow {
        /// The number of the first; one that was given already refuses the step.
        first: u64,
        /// The engine of each.
        engines: Vec<EngineId>,
        /// Why.
        reason: String,
    },
    /// Gives a container up. It is drained, and its record is dropped once it is empty and this is said again.
    Retire {
        /// Which.
        number: u64,
        /// Whether it is for being idle: an agent in it, or the pool's `min`, then refuses the step.
        idle: bool,
        /// Why.
        reason: String,
    },
    /// The engine has no such container any more.
    Removed(u64),
    /// An image has this digest.
    Pin {
        /// The image, as the spec names it; another one refuses the step.
        image: String,
        /// Its digest.
        digest: String,
    },
    /// Notes why a container did not get ready, or that one did.
    Trouble(Option<String>),
}
