//! Property tests, and the generators of their commands.

pub(super) mod agent_commands;
pub(super) mod commands;
pub(super) mod fitting;
pub(super) mod hub_commands;
pub(super) mod invariants;
mod key_commands;
mod keys;
pub(super) mod migration_commands;
pub(super) mod migrations;
mod namespaces;
mod outcomes;
pub(super) mod sampling;
