//! Checkpoints, backups and recovery.

mod blobs;
mod recovery;
mod restores;
mod saving;
