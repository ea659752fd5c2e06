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
mod local_api;
mod logs;
mod losses;
mod messages;
mod messages_faults;
mod moving;
mod placement;
mod proxy;
mod proxy_ends;
mod python;
mod recovery;
mod saga;
mod stage;
mod supervision;
#[path = "../support/mod.rs"]
mod support;
mod updates;
mod waits;
