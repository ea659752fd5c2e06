//! Tests of the state machine: what each command may and may not do, and that any sequence of commands preserves the invariants.

pub(crate) mod access;
pub(crate) mod agents;
mod bundles;
mod checkpoints;
mod chunks;
mod cluster;
mod configs;
mod containers;
mod engines;
mod gateway;
mod hub;
mod liveness;
mod migration_fixture;
mod migrations;
mod property;
mod restore_points;
mod store;

use super::{
    State,
    fixture::{Result, StateFixture, TERM, TOKEN, found, replica},
};
use crate::{
    command::{
        AgentCommand, Binding, Command, ContainerCommand, EngineCommand, IdempotencyKey, LocateResult,
        Outcome, Precondition, Proposal, Rejection, Reply,
    },
    model::{
        AgentId, AgentSpec, AgentState, Capabilities, Container, ContainerId, ContainerState, EngineId,
        HostInfo, IncarnationClaim, JoinRole, JoinToken, JoinTokenId, Labels, ObservedContainer,
        ObservedState, PlacementId, ReplicaId, Resources, Revision, Timestamp, session::PlacementReport,
    },
};
