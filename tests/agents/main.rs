//! The whole life of agents, in real containers under three managers, driven by the command line.

mod bad_input;
mod blobs;
mod checkpoints;
mod checks;
mod completion;
mod counting;
mod deployments;
mod exec;
mod handover;
mod host;
mod inputs;
mod jobs;
mod limits;
mod local_api;
mod logs;
mod losses;
mod mailboxes;
mod messages;
mod messages_faults;
mod moving;
mod nginx;
mod placement;
mod processes;
mod proxy;
mod proxy_ends;
mod python;
mod recovery;
mod restores;
mod saga;
mod stage;
mod supervision;
#[path = "../support/mod.rs"]
mod support;
mod updates;
mod waits;
