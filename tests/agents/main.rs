//! The whole life of agents, in real containers under three managers, driven by the command line.

mod bad_input;
mod checkpoints;
mod checks;
mod completion;
mod counting;
mod exec;
mod handover;
mod inputs;
mod jobs;
mod limits;
mod logs;
mod losses;
mod moving;
mod placement;
mod recovery;
mod saga;
mod stage;
mod supervision;
#[path = "../support/mod.rs"]
mod support;
mod updates;
