//! Commands about pools.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{EngineId, ImagePolicy, Name, PoolId, PoolSpec, command::Precondition};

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
    /// Gives a pool another spec. From cluster version 2, the containers that this affects are marked as outdated.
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
    /// Sets the image policy, and applies it to the existing image pools.
    SetImagePolicy {
        /// The policy.
        policy: Arc<ImagePolicy>,
        /// The precondition on the current policy.
        condition: Precondition,
    },
    /// Creates the pool of an image that agents name. It is rejected if the image needs none.
    CreateForImage {
        /// The id it gets.
        id: PoolId,
        /// The image key: the image, followed by its digest and its service if its agents have them.
        image: String,
    },
    /// Deletes an image pool. It is rejected if an agent needs it.
    DeleteUnused(PoolId),
    /// Moves a project to another engine, or forgets the engine of a project that has no containers.
    MoveProject {
        /// The project.
        project: Name,
        /// Its new engine, or `None` to forget it.
        engine: Option<Name>,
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
        /// Whether it is for being idle: an agent in it then rejects the step. So does the pool's `min`, unless the container is
        /// closed to some namespace.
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
    /// Adds the container that will replace an outdated one.
    AddSuccessor {
        /// Its number, which must be the pool's next one.
        number: u64,
        /// Its engine.
        engine: EngineId,
    },
    /// Drains and gives up an outdated container, whose successor is ready.
    Replace(u64),
    /// Records why no outdated container can be replaced.
    Blocked(String),
    /// A container was created, and can start as soon as its predecessor releases their published port.
    Prepared(u64),
    /// The image of a container that is about to be created has volumes, which tie its project to one engine.
    ClaimVolumes(u64),
    /// The pool's project has waited long enough for its engine, and moves to this one.
    FailOver(EngineId),
}
