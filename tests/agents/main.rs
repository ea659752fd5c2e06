//! The whole life of agents, in real containers under three managers, driven by the command line.

mod checks;
mod exec;
mod inputs;
mod jobs;
mod logs;
mod stage;
mod supervision;
#[path = "../support/mod.rs"]
mod support;
mod updates;
