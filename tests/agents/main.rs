//! The whole life of agents, in real containers under three managers, driven by the command line.

mod checkpoints;
mod completion;
mod counting;
mod deployments;
mod host;
mod hub;
mod migrations;
mod processes;
mod python;
mod stage;
mod streams;
#[path = "../support/mod.rs"]
mod support;
