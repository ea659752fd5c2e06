//! Keeps a replica's files: saves them to the managers as they change, and restores them before a start.
//!
//! ```text
//!  while it runs:    changes ──> cut ──> send ──> managers
//!  before a start:   managers ──> restore ──> layout
//! ```
//!
//! Each part imports only parts that are above it in this table, which `tests/layout/files.rs` checks.
//!
//! | part | job |
//! |---|---|
//! | [`disk`] | opens, syncs and hands over an agent's files without following links |
//! | [`kept`] | describes what is saved besides the state directory: code, home and volumes |
//! | [`store`] | places the directories in the data directory, each with a marker that names its save, and caches the unused ones |
//! | [`sync`] | holds output until a save has the writes before it |
//! | [`status`] | remembers a placement's latest save, and why the next one fails |
//! | [`changes`] | finds the files that may have changed |
//! | [`services`] | limits the concurrent cuts and transfers of a runner |
//! | [`remote`] | transfers checkpoints, and reads saves from the managers |
//! | [`cut`] | reads the changed files into a consistent delta |
//! | [`send`] | decides when to save, and sends the delta |
//! | [`restore`] | downloads what a directory lacks of a save, and writes it |
//! | [`layout`] | lays the restored files over the bundle's code |
//! | [`image`] | lays them over the files of the container's image |
//! | [`checkpoint`] | provides `$QUORATE_CHECKPOINT`, and the checkpoint of the local API |
//! | [`directory`] | decides whether a start keeps or restores the directory, and runs the steps in order |
//!
//! Guarantees:
//!
//! - A save is a state that a crash could have left; see [`cut`].
//! - An idle directory is not read, and its processes are not paused.
//! - A replica has one save in flight, which names its predecessor. Nothing is indexed on the local disk: a new runner compares
//!   the directory with the managers' latest save.
//! - The runner may be root, and the files are the agent's. Entries are opened relative to their parents, and no link is followed.
//!
//! The task of a placement calls these parts through [`ReplicaFiles`], and they never call it. `save_format` has the format of a save.

mod changes;
pub(crate) mod checkpoint;
mod cut;
pub(crate) mod directory;
pub(crate) mod disk;
pub(crate) mod image;
pub(crate) mod kept;
pub(crate) mod layout;
pub(crate) mod remote;
mod restore;
mod send;
pub(crate) mod services;
mod status;
pub(crate) mod store;
pub(crate) mod sync;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::sync::Mutex;

use self::{
    checkpoint::CheckpointFile,
    directory::{Directory, carry::Carrier},
    restore::Restorer,
    send::{saver::Saver, schedule::Schedule, sender::Sender},
    status::SaveStatus,
};
use crate::agents::assignment::Assignment;

/// The files of one placement.
pub(crate) struct ReplicaFiles {
    pub status: Arc<SaveStatus>,
    pub checkpoint: Arc<CheckpointFile>,
    pub schedule: Schedule,
    pub directory: Directory,
    pub carrier: Carrier,
}

impl ReplicaFiles {
    pub(crate) fn new(assignment: &Arc<Assignment>) -> Self {
        let can_relay = assignment.context.facilities.firewall.can_relay;
        let status = Arc::new(SaveStatus::new(assignment.orders.clone(), can_relay));
        // Its lock keeps a cut apart from each change that the runner makes to the directory.
        let saver = Arc::new(Mutex::new(Saver::default()));
        let checkpoint = Arc::new(CheckpointFile::new(assignment, status.clone(), saver.clone()));
        let sender = Sender {
            assignment: assignment.clone(),
            status: status.clone(),
        };
        let restorer = Restorer {
            assignment: assignment.clone(),
            status: status.clone(),
            written: Default::default(),
            preload_ends: Default::default(),
        };
        Self {
            schedule: Schedule {
                assignment: assignment.clone(),
                status: status.clone(),
                saver: saver.clone(),
                sender: sender.clone(),
            },
            directory: Directory {
                assignment: assignment.clone(),
                status: status.clone(),
                saver: saver.clone(),
                checkpoint: checkpoint.clone(),
                sender,
                restorer,
            },
            carrier: Carrier {
                assignment: assignment.clone(),
                status: status.clone(),
                saver,
                checkpoint: checkpoint.clone(),
            },
            status,
            checkpoint,
        }
    }
}
