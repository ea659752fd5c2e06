//! The state by its commands: what each may and may not do, and that any sequence of them keeps
//! the invariants.

mod adopt;
mod agent_commands;
mod agents;
mod audit;
mod authority;
mod breaker;
mod changes;
mod checkpoints;
mod codec;
mod commands;
mod containers;
mod discovery;
mod endings;
mod engines;
mod events;
mod fitting;
mod golden;
mod hub;
mod hub_bench;
mod hub_commands;
mod hub_endings;
mod hub_property;
mod hub_rules;
mod hub_streams;
mod impostors;
mod liveness;
mod managers;
mod migrations;
mod moving_bench;
mod moving_commands;
mod moving_property;
mod property;
mod reasons;
mod records;
mod replay;
mod requests;
mod secrets;
mod starts;
mod updates;

use super::{
    State,
    bench::{Result, StateBench, TERM, TOKEN, found, replica},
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
