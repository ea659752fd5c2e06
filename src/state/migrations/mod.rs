//! Applies planned moves of replicas between containers: migrations, drains and evictions, within each agent's disruption budget
//! (the limit on how many of its replicas may be interrupted at once).

pub(super) mod disruption_budget;
mod drain;
pub(super) mod drain_index;
pub(super) mod events;
mod eviction;
pub(super) mod migration;
mod recovery;
pub(super) mod saga;
