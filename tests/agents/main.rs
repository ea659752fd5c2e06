//! The whole life of agents, in real containers under three managers, driven by the command line.

mod availability;
mod backups;
mod bundles;
mod checkpoints;
mod completion;
mod compose;
mod counting;
mod dashboard;
mod dependencies;
mod deploy;
mod deployments;
mod examples;
mod gateway;
mod host;
mod hub;
mod images;
mod migrations;
mod namespaces;
mod ports;
mod processes;
mod python;
mod python_modules;
mod saves;
mod setup;
mod sso;
mod stage;
mod state_directories;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod telemetry;
mod transcripts;
mod workers;
