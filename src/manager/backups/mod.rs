//! Backups: the stream of a cluster's data, and the leader's schedule.
//!
//! ```text
//!  state, keys, blobs ──> snapshot ──> POST /cluster/snapshot
//!                            └──> backup_store: encrypt, write, read back ──> prune ──> Raft
//! ```
//!
//! Old backups are deleted only after a success, and only if their name has this cluster's id. `node::recovery` restores them.

mod schedule;
mod snapshot;

pub use self::snapshot::Caller;
pub use self::{schedule::Scheduler, snapshot::Snapshots};
