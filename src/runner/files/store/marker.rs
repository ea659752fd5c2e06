//! The file next to a state directory that records which checkpoint the directory is based on.
//!
//! Without it, the directory is incomplete and is never saved. It is always synced, or a reboot could make unsaved files look
//! disposable.
//!
//! After a reboot, the directory has what reached the disk. That may be older than the latest checkpoint: a save reads the page
//! cache, and a virtual machine can boot from an earlier snapshot of its disk. So the marker also records which checkpoints the disk
//! is known to have. If the latest one is not among them, the replica starts from that checkpoint instead.

use std::{fs, io, os::unix::fs::FileExt, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    agents::{assignment::Assignment, placement::DesiredPlacement},
    files::disk::flush::sync_dir,
    machine::boot_id,
    model::{BlobId, Checkpoint, ContainerId, Name, ReplicaId, Revision},
};

pub(crate) const FILE: &str = "state.json";

/// Amends the marker with the latest incremental save. It is one sector, overwritten in place: that is atomic, and takes one sync
/// where replacing the marker takes two.
const PROGRESS: &str = "state.progress";
const PROGRESS_BYTES: usize = 128;

/// The limit of [`Marker::unconfirmed`].
const MAX_UNCONFIRMED: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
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
    /// Whether the disk has everything in `base`. Runners before version 0.4 do not sync the directory.
    #[serde(default)]
    pub synced: bool,
    /// The id of each later save that the disk has. The managers may have committed one whose response did not arrive.
    #[serde(default)]
    pub unconfirmed: Vec<String>,
    /// Whether a flush has failed since the directory was restored. Linux reports a write error once and does not write those
    /// pages again, so no later flush proves anything.
    #[serde(default)]
    pub flush_failed: bool,
    /// Absent if a runner before version 0.3 wrote the marker.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The save that was taken after the process had exited.
    #[serde(default)]
    pub last_save: Option<LastSave>,
    /// The parts of the spec that decide where the files are. See [`layout_of`].
    #[serde(default)]
    pub layout: String,
    /// Whether all output of its process waited for saves.
    #[serde(default)]
    pub is_held: bool,
}

/// The save that a cached directory equals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastSave {
    pub id: String,
    pub bytes: u64,
}

/// Equal for two orders if the directory that one has left can be used by the other as it is.
fn layout_of(order: &DesiredPlacement) -> String {
    let spec = &order.spec;
    // Files are laid over an image only in a restore, and another generation may resolve conflicts in another way.
    let image = spec.keeps_image_changes().then_some(order.generation);
    let kept = (
        spec.keeps_files(),
        spec.keeps_code(),
        spec.keeps_home(),
        spec.has_state_dir(),
    );
    serde_json::json!([kept, image]).to_string()
}

/// Whose directory it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub container: ContainerId,
    pub replica: ReplicaId,
    pub agent: Name,
}

impl Marker {
    /// The marker of a directory that a process of this order may change.
    pub(crate) fn new(assignment: &Assignment, order: &DesiredPlacement, base: Option<Revision>) -> Self {
        Self {
            boot: boot_id(),
            epoch: order.epoch,
            base,
            dirty: true,
            origin: Some(Origin {
                container: assignment.context.container,
                replica: assignment.replica,
                agent: order.spec.name.clone(),
            }),
            layout: layout_of(order),
            is_held: order
                .spec
                .saves_all_acknowledged(assignment.context.facilities.firewall.can_relay),
            ..Self::default()
        }
    }

    /// Whether the directory has exactly this save, in the form that an order needs.
    ///
    /// A version alone could repeat in a recovered cluster. And a reboot may have lost writes that were never flushed.
    pub(crate) fn is_cache_of(&self, save: Checkpoint, order: &DesiredPlacement) -> bool {
        let is_same_save = self.last_save.as_ref().is_some_and(|last| {
            last.id == save.blob.id.to_string() && self.base == Some(save.version)
                || planted!(StaleCacheTrusted)
        });
        is_same_save && !self.dirty && !self.predates_boot() && self.layout == layout_of(order)
    }

    /// Whether the directory is left from before a reboot, and `save` has every write in it that was acknowledged.
    pub(crate) fn has_only_unacknowledged(&self, save: Checkpoint) -> bool {
        // The reboot may have come before the marker heard of the directory's own last save.
        let is_own =
            self.base == Some(save.version) || save.epoch == self.epoch && self.base < Some(save.version);
        self.is_held && !self.inherited && is_own && self.predates_boot()
    }

    /// The marker, if there is one. One that cannot be read stands for a directory with unsaved changes of unknown origin.
    pub(crate) fn read(parent: &Path) -> Option<Self> {
        Self::try_read(parent).unwrap_or_else(|_| {
            Some(Self {
                dirty: true,
                ..Self::default()
            })
        })
    }

    pub(crate) fn try_read(parent: &Path) -> io::Result<Option<Self>> {
        let mut marker: Self = match fs::read(parent.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => serde_json::from_slice(&read?)?,
        };
        let progress = fs::read(parent.join(PROGRESS)).unwrap_or_default();
        if let Ok((epoch, base, save)) =
            serde_json::from_slice::<(Revision, Option<Revision>, String)>(&progress)
            && epoch == marker.epoch
        {
            marker.base = marker.base.max(base);
            save.parse()
                .into_iter()
                .for_each(|save| marker.add_unconfirmed(save));
        }
        Ok(Some(marker))
    }

    /// Records how the flush of a cut ended, if it had one, and that the disk has `save`, which follows `latest`.
    pub(crate) fn record_cut(
        &self,
        parent: &Path,
        flushed: Option<io::Result<()>>,
        latest: Option<Checkpoint>,
        save: Option<BlobId>,
    ) -> io::Result<()> {
        if save.is_none() && !matches!(flushed, Some(Err(_))) {
            return Ok(());
        }
        Self::update(parent, self.epoch, |mut marker| {
            let old = marker.clone();
            match flushed {
                Some(flushed) => marker.record_flush(parent, flushed),
                None => marker.synced = false,
            }
            if marker != old {
                marker.write_locked(parent)?;
            }
            // The amendment may be the only record of `latest`, if a runner died before it was confirmed.
            if old.disk_has(latest) {
                marker.base = marker.base.max(latest.map(|latest| latest.version));
            }
            match save.filter(|_| marker.synced) {
                Some(save) => marker.write_progress(parent, Some(save))?.sync_data(),
                None => Ok(()),
            }
        })
    }

    /// Records that the managers have committed an incremental save. `is_last` means that its process had exited.
    pub(crate) fn record_save(parent: &Path, saved: Checkpoint, is_last: bool) -> io::Result<()> {
        Self::update(parent, saved.epoch, |old| {
            // If the cut could not be recorded, its flush may have failed.
            let synced = old.disk_has(Some(saved));
            let is_routine = !is_last && !old.inherited && synced == old.synced;
            let marker = Self {
                base: Some(saved.version),
                dirty: !is_last,
                inherited: false,
                synced,
                unconfirmed: Vec::new(),
                last_save: is_last.then(|| LastSave {
                    id: saved.blob.id.to_string(),
                    bytes: saved.blob.bytes,
                }),
                ..old
            };
            match is_routine {
                // The disk already has the save's id, so this needs no sync.
                true => marker.write_progress(parent, None).map(drop),
                false => marker.write_locked(parent),
            }
        })
    }

    /// Calls `change` with the marker, unless a later epoch has taken the directory over.
    fn update(parent: &Path, epoch: Revision, change: impl FnOnce(Self) -> io::Result<()>) -> io::Result<()> {
        let _lock = lock(parent)?;
        Self::try_read(parent)?
            .filter(|marker| marker.epoch == epoch)
            .map_or(Ok(()), change)
    }

    fn write_progress(&self, parent: &Path, save: Option<BlobId>) -> io::Result<fs::File> {
        let file = fs::File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(parent.join(PROGRESS))?;
        let text = serde_json::to_string(&(
            self.epoch,
            self.base,
            save.map(|id| id.to_string()).unwrap_or_default(),
        ))?;
        file.write_all_at(format!("{text:PROGRESS_BYTES$}").as_bytes(), 0)?;
        Ok(file)
    }

    pub(crate) fn write(&self, parent: &Path) -> io::Result<()> {
        let _lock = lock(parent)?;
        self.write_locked(parent)
    }

    fn write_locked(&self, parent: &Path) -> io::Result<()> {
        let new = parent.join(FILE).with_extension("new");
        fs::write(&new, serde_json::to_vec(self)?)?;
        fs::File::open(&new)?.sync_all()?;
        fs::rename(new, parent.join(FILE))?;
        // This clears the amendment. It also allocates the sector, so that saves can be recorded on a full disk.
        self.write_progress(parent, None)?.sync_data()?;
        sync_dir(parent)
    }

    /// Records the result of a flush. A failure stops neither a start nor a save, which matters most when the disk is failing.
    pub(crate) fn record_flush(&mut self, parent: &Path, flushed: io::Result<()>) {
        if let Err(error) = flushed {
            tracing::warn!(dir = %parent.display(), %error, "cannot sync a state directory; after a reboot, its replica will start from its last save");
            self.flush_failed = true;
        }
        self.synced = !self.flush_failed;
    }

    /// Records a save whose files have just been flushed.
    fn add_unconfirmed(&mut self, save: BlobId) {
        let save = save.to_string();
        if self.unconfirmed.contains(&save) {
            return;
        }
        if self.unconfirmed.len() >= MAX_UNCONFIRMED {
            // The saves in the middle of an outage are the least likely to have reached a manager.
            self.unconfirmed.remove(MAX_UNCONFIRMED / 2);
        }
        self.unconfirmed.push(save);
    }

    /// Whether the directory on the disk is known to be at least as new as the latest checkpoint.
    pub(crate) fn disk_has(&self, latest: Option<Checkpoint>) -> bool {
        self.synced
            && latest.is_none_or(|latest| {
                Some(latest.version) <= self.base || self.unconfirmed.contains(&latest.blob.id.to_string())
            })
    }

    /// Whether the machine has rebooted since the marker was written.
    pub(crate) fn predates_boot(&self) -> bool {
        self.boot != boot_id()
    }
}

/// Excludes other writers of the marker. The write of a cancelled save may still be waiting for the disk.
fn lock(parent: &Path) -> io::Result<fs::File> {
    let dir = fs::File::open(parent)?;
    dir.lock()?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Blob, Timestamp};

    fn save(version: u8) -> Option<Checkpoint> {
        let id = BlobId([version; 32]);
        Some(Checkpoint {
            version: version.into(),
            blob: Blob { id, bytes: 1 },
            epoch: 5,
            at: Timestamp::default(),
            incremental: false,
            lag_millis: 0,
            restored_from: 0,
        })
    }

    fn of_version_0_3() -> Marker {
        serde_json::from_str(r#"{"boot": "b", "epoch": 5, "base": 10, "dirty": true}"#).unwrap()
    }

    #[test]
    fn the_disk_has_only_the_saves_that_were_flushed() {
        let mut marker = of_version_0_3();
        assert!(!marker.disk_has(save(10)));
        marker.record_flush(Path::new(""), Ok(()));
        // During an outage, no save is confirmed.
        (11..40).for_each(|version| marker.add_unconfirmed(BlobId([version; 32])));
        let found = [10, 11, 39, 40].map(|version| marker.disk_has(save(version)));
        assert_eq!(found, [true, true, true, false]);
        assert_eq!(marker.unconfirmed.len(), MAX_UNCONFIRMED);
    }

    #[test]
    fn the_next_cut_does_not_forget_a_save_that_was_never_confirmed() {
        let (dir, marker) = (
            tempfile::tempdir().unwrap(),
            Marker {
                synced: true,
                ..of_version_0_3()
            },
        );
        marker.write(dir.path()).unwrap();
        for next in [11, 12] {
            marker
                .record_cut(dir.path(), Some(Ok(())), save(next - 1), Some(BlobId([next; 32])))
                .unwrap();
        }
        let marker = Marker::read(dir.path()).unwrap();
        assert_eq!(
            [11, 12, 13].map(|version| marker.disk_has(save(version))),
            [true, true, false]
        );
    }

    #[test]
    fn a_later_flush_does_not_hide_a_failed_one() {
        let mut marker = of_version_0_3();
        for flushed in [Ok(()), Err(io::Error::other("bad sector")), Ok(())] {
            marker.record_flush(Path::new(""), flushed);
        }
        assert!(!marker.disk_has(save(10)));
    }

    #[test]
    fn a_cancelled_save_does_not_overwrite_the_marker_of_the_next_process() {
        let (dir, old) = (tempfile::tempdir().unwrap(), of_version_0_3());
        let next = Marker {
            epoch: 6,
            ..old.clone()
        };
        next.write(dir.path()).unwrap();
        old.record_cut(dir.path(), Some(Ok(())), save(10), Some(BlobId([11; 32])))
            .unwrap();
        Marker::record_save(dir.path(), save(11).unwrap(), true).unwrap();
        assert_eq!(Marker::read(dir.path()), Some(next));
    }
}
