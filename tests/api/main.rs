//! The API of a real manager.

// The bans of clippy.toml are for `state` and `plan`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod ahead;
mod audit;
mod command_line;
mod configs;
mod daemon;
mod docker;
mod engines;
mod everyday;
mod files;
mod hub;
mod hub_input;
mod hub_readers;
mod input;
mod login;
mod manager;
mod metrics;
mod networks;
mod openapi;
mod proxy;
mod reasons;
mod registry;
mod roles;
mod security;
#[path = "../support/mod.rs"]
mod support;
mod wrong_place;
