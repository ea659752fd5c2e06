//! The file next to a state directory that records which checkpoint the directory is based on.
//!
//! Without it, the directory is incomplete and is never saved. The directory is not synced, so a restart of the machine can
//! tear it. The marker is, or such a restart could make unsaved files look disposable.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    machine::boot_id,
    model::{ContainerId, Name, ReplicaId, Revision},
};

pub(super) const FILE: &str = "state.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The machine's boot id.
    pub boot: String,
    /// The epoch of the last process that had the directory.
    pub epoch: Revision,
    /// The version of the checkpoint that the directory was restored from, or last saved as.
    pub base: Option<Revision>,
    /// Whether a process may have changed the directory since then.
    pub dirty: bool,
    /// Whether an earlier epoch left unsaved changes, and nothing has been saved since.
    #[serde(default)]
    pub inherited: bool,
    /// Absent if a runner before version 0.3 wrote the marker.
    #[serde(default)]
    pub origin: Option<Origin>,
}

/// Whose directory it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub container: ContainerId,
    pub replica: ReplicaId,
    pub agent: Name,
}

impl Marker {
    /// The marker, if there is one. One that cannot be read stands for a directory with unsaved changes of unknown origin.
    pub(super) fn read(parent: &Path) -> Option<Self> {
        Self::try_read(parent).unwrap_or_else(|_| {
            Some(Self {
                dirty: true,
                ..Self::default()
            })
        })
    }

    pub(super) fn try_read(parent: &Path) -> io::Result<Option<Self>> {
        match fs::read(parent.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some(serde_json::from_slice(&read?)?)),
        }
    }

    pub(super) fn write(&self, parent: &Path) -> io::Result<()> {
        let new = parent.join(FILE).with_extension("new");
        fs::write(&new, serde_json::to_vec(self)?)?;
        fs::File::open(&new)?.sync_all()?;
        fs::rename(new, parent.join(FILE))?;
        fs::File::open(parent)?.sync_all()
    }

    /// Whether the machine has not restarted since the marker was written.
    pub(super) fn is_intact(&self) -> bool {
        self.boot == boot_id()
    }
}
