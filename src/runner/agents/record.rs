//! What a runner notes of a process before it starts it, so that the next start of the runner can take it up.

use std::{collections::BTreeMap, fs, io, path::Path, time::Duration};

use serde::{Deserialize, Serialize};

use super::dirs::Dirs;
use crate::{
    blocking,
    files::directory,
    model::{ContainerId, PlacementId, ReplicaId, Revision},
    process::{handle::Process, stray::Mark},
};

const FILE: &str = "run.json";
const RECEIVER: &str = "receiver.json";

/// One start of a placement's process. A newer runner reads it, so a field that is added needs a default.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub container: ContainerId,
    pub replica: ReplicaId,
    pub epoch: Revision,
    pub restarts: u32,
    /// When it was started, by the clock of leases.
    pub started: Duration,
    /// The user that only its processes have.
    pub own_user: Option<u32>,
    pub gpus: Vec<usize>,
    /// Of its local API.
    pub token: String,
    /// Of its local API on loopback; zero without one.
    pub port: u16,
    /// The value of `$PORT`, if the runner chose it.
    #[serde(default)]
    pub chosen_port: Option<u16>,
    /// The local ports of its links.
    #[serde(default)]
    pub link_ports: Vec<u16>,
    /// The inodes of the listeners that had its ports before it started.
    #[serde(default)]
    pub earlier_listeners: Vec<u32>,
    /// The versions of the configs and secrets that it has, by what they are called in words.
    pub inputs: BTreeMap<String, Revision>,
    /// Whether it has passed its health check or its readiness check, or has neither.
    pub healthy: bool,
    /// How many processes had been killed for want of memory before it.
    pub oom_kills: u64,
}

impl Record {
    /// It is not synced: what it tells of does not outlive the machine. Blocks.
    pub(crate) fn save(&self, home: &Path) -> io::Result<()> {
        let new = home.join(FILE).with_extension("new");
        fs::write(&new, serde_json::to_vec(self)?)?;
        fs::rename(new, home.join(FILE))
    }

    /// The start time that identifies this process to the hub. Blocks.
    ///
    /// The hub takes a new start time for a crash, and charges the messages in flight a delivery attempt. So a process keeps the
    /// time of its predecessor unless a restart was counted, and gets those messages again as if their delivery had been lost.
    pub(super) fn receiver(&self, home: &Path) -> Duration {
        let path = home.join(RECEIVER);
        match serde_json::from_slice::<(u32, Duration)>(&fs::read(&path).unwrap_or_default()) {
            // The clock starts at zero again after a reboot.
            Ok((restarts, started)) if restarts == self.restarts && started <= self.started => started,
            _ => {
                // Without the file, the next process counts as a new receiver.
                let _ = fs::write(path, serde_json::json!([self.restarts, self.started]).to_string());
                self.started
            }
        }
    }

    /// Makes the next process a new receiver. Blocks.
    pub(super) fn forget_receiver(home: &Path) {
        // There need not be one.
        let _ = fs::remove_file(home.join(RECEIVER));
    }

    /// Forgets a process that the runner has ended: how it took that says nothing of its work. Blocks.
    pub(crate) fn forget(home: &Path) {
        if let Err(error) = fs::remove_file(home.join(FILE)) {
            tracing::warn!(dir = %home.display(), %error, "cannot remove the record of a process");
        }
    }
}

/// An agent process that a previous runner process started.
pub(crate) struct PreviousProcess {
    pub record: Record,
    /// The process, if it is still running.
    pub process: Option<Process>,
}

impl PreviousProcess {
    /// Looks for that of a placement.
    pub(crate) async fn find(dirs: &Dirs, id: PlacementId) -> Option<Self> {
        let text = tokio::fs::read(dirs.home(id).join(FILE)).await.ok()?;
        let record: Record = serde_json::from_slice(&text).ok()?;
        let mark = Mark::of_placement(record.container, id).with_users(record.own_user);
        let process = Process::take_up(&dirs.memory(id), mark).await;
        if let Some(shim) = process.as_ref().map(Process::pid) {
            let home = dirs.home(id);
            blocking(move || directory::thaw(&home, shim)).await;
        }
        Some(Self { record, process })
    }

    /// Kills it, and waits until it is gone.
    pub(crate) async fn kill(self) {
        if let Some(mut process) = self.process {
            // What can go wrong here is only knowing how it ended.
            let _ = process.kill().await;
        }
    }
}
