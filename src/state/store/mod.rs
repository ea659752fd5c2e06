//! Storage mechanics for the whole replicated state: snapshots, derived indexes, change tracking and idempotency keys.

pub(super) mod changes;
pub(super) mod idempotency;
pub(super) mod import;
pub(super) mod index;
mod journal;
mod parallel;
pub(super) mod part;
pub(super) mod sections;
mod snapshot;
pub(super) mod table;
pub(super) mod touched;
