//! Checkpoints, backups and recovery.

mod blobs;
mod recovery;
pub mod restores;
mod saving;
