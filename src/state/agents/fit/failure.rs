//! The reasons for which a filter rejects a container.

use serde::Serialize;

use crate::model::{Constraints, ContainerState, Name, Readiness, Resources};

/// The scheduling filter that rejected a container, with the values that it checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum FilterFailure<'a> {
    /// The container is not ready.
    NotReady {
        /// The container's state.
        state: ContainerState,
        /// The reason for that state.
        reason: &'a str,
    },
    /// An operator has cordoned the container, so it accepts no new agents.
    Cordoned {
        /// The operator's reason.
        reason: &'a str,
    },
    /// The container is being drained, or has been drained.
    Drained,
    /// The engine's health check of the container fails.
    Unhealthy,
    /// The disk of the container's runner is full.
    DiskFull,
    /// The container is reserved for the agents of an image, and this agent names none.
    Reserved,
    /// The container was not created for the agent's image.
    OtherImage {
        /// The agent's image.
        image: &'a str,
    },
    /// The container's labels or host information do not match the agent's constraints.
    Mismatch {
        /// The agent's constraints.
        constraints: &'a Constraints,
        /// The first term that does not match.
        term: &'a str,
    },
    /// The container has insufficient free capacity.
    NoRoom {
        /// The resources that the agent requests.
        needs: Resources,
        /// The container's free resources.
        free: Resources,
    },
    /// An anti-affinity rule forbids the container, because a replica is in the same topology domain.
    AntiAffinity {
        /// The agent of that replica.
        agent: &'a Name,
        /// The topology key: `container`, `engine` or the key of a label.
        by: &'a str,
    },
    /// Another agent in the container listens on a port that this agent needs.
    PortTaken {
        /// The port.
        port: u16,
    },
    /// The container's runner is too old for a feature that the agent uses.
    OldRunner,
    /// The spec has a health check without a port or exposes keys, which the container's runner does not support.
    RunnerBefore03,
    /// The replica's state directory could not be saved, and is in another container.
    UnsavedElsewhere,
    /// The container was created for another digest of the agent's image.
    OtherDigest,
    /// The container was created for another agent's `container` settings, or for earlier ones.
    OtherService,
    /// An agent in `depends_on` is not ready.
    Dependency {
        /// That agent.
        agent: &'a Name,
        /// The condition that it has not reached.
        until: Readiness,
    },
    /// The container's engine has a replica of the agent already, and a container is being created on another engine.
    SameEngine,
    /// The container does not match the `containers` of the agent's namespace.
    OutsideNamespace {
        /// That selector.
        selector: &'a Constraints,
    },
    /// A pool created the container, and it has been used by another namespace, or by agents outside the agent's namespace.
    OtherNamespace,
    /// The container's runner cannot read the format of the agent's saves, or would ignore `at_most_once`.
    RunnerBefore04,
    /// The container's runner would ignore `files.image`.
    CannotKeepImage,
    /// The container's runner would ignore `bundles.parts`.
    CannotJoinParts,
    /// The container's runner has neither links nor `expose = "tcp"`.
    CannotCarryTcp,
    /// The container cannot close ports, and has agents of another namespace.
    OpenPorts,
    /// The replica's state directory is on a machine that has just rebooted, and is about to be ready.
    AwaitsReboot,
    /// An admin has withdrawn the agent's `user` from its namespace.
    UserWithdrawn {
        /// That user.
        user: &'a str,
    },
    /// The container's disk has no room for the replica's files.
    NoDiskRoom {
        /// The size of the files, in bytes.
        needs: u64,
        /// The bytes that the disk can take before it is full.
        free: u64,
    },
}
