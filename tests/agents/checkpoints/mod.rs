//! Checkpoints, backups and recovery.

mod blobs;
mod limits;
mod recovery;
pub mod restores;
mod saving;
