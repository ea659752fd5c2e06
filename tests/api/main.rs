//! The API of a real manager.

mod access;
mod activity;
mod ahead;
mod bundles;
mod cli;
mod configs;
mod dry_run;
mod engines;
mod hub;
mod input;
mod manager;
mod metrics;
mod openapi;
mod queries;
mod reasons;
mod registry;
#[path = "../support/mod.rs"]
mod support;
