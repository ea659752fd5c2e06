//! Checkpoints, backups and recovery.

mod blobs;
mod incremental;
mod inline;
mod limits;
mod power_cuts;
mod recovery;
pub mod restores;
mod saving;
mod sync;
