//! The state by its commands: what each may and may not do, and that any sequence of them keeps
//! the invariants.

mod access;
mod agents;
mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod engines;
mod hub;
mod liveness;
mod migration_fixture;
mod migrations;
mod property;
mod store;

use super::{
    State,
    fixture::{Result, StateBench, TERM, TOKEN, found, replica},
};
use crate::{
    command::{
        AgentCommand, Binding, Command, Condition, ContainerCommand, EngineAnswer, EngineCommand, Outcome,
        Proposal, Rejection, Reply, RequestKey,
    },
    model::{
        AgentId, AgentSpec, AgentState, Assessment, Capabilities, Container, ContainerId, ContainerState,
        EngineId, Found, FoundState, JoinRole, JoinToken, JoinTokenId, Labels, Millis, PlacementId,
        ReplicaId, Resources, Revision, Start, session::PlacementReport,
    },
};
