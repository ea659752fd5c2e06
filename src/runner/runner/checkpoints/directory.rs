//! Prepares the state directory of a placement before each start.
//!
//! The directory may be newer than the latest checkpoint, for example when a save failed, the runner was killed or the machine lost
//! power. The next process of the replica in this container then takes it over, if the managers confirm that nothing has superseded
//! it. Otherwise it is set aside.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use tokio::time::sleep;

use super::{
    checkpoint,
    flush::{Flush, sync_dir},
    freeze::Frozen,
    marker::{Marker, Origin},
    ownership,
    store::{DIR, StateStore, entries, ignore_absent},
    unused,
};
use crate::{
    archive::{self, Kind},
    machine::boot_id,
    model::{DirectoryStatus, Revision, error_chain},
    runner::{
        agents::{
            dirs::passable,
            placement::{Actor, DesiredPlacement},
        },
        blocking,
        isolation::account::Account,
    },
};

/// Continues the processes of a placement, which a runner that was killed during a copy has left stopped. Blocks.
pub(in crate::runner) fn thaw(home: &Path, shim: i32) {
    if StateStore::is_used_by(home) {
        Frozen::thaw(shim);
    }
}

/// Prepares the directory in `entry` for a process of `owner`. Unless it is kept, it is unpacked from `checkpoint`. Blocks.
fn restore(
    store: &StateStore,
    entry: &Path,
    keep: bool,
    checkpoint: Option<&Path>,
    owner: Option<Account>,
) -> io::Result<()> {
    // A runner that was killed during a save has left its archive.
    for archive in entries(entry).filter(|path| path.extension().is_some_and(|extension| extension == "tar"))
    {
        ignore_absent(fs::remove_file(archive))?;
    }
    let dir = entry.join(DIR);
    if keep {
        return ownership::hand_over(&dir, owner);
    }
    store.clear(entry)?;
    let from: Box<dyn Read> = match checkpoint {
        Some(path) => Box::new(File::open(path)?),
        None => Box::new(io::empty()),
    };
    let owner = owner.map(|account| (account.user, account.group));
    archive::unpack(from, &dir, Kind::StateDirectory { owner })
        .map_err(|error| io::Error::other(error_chain(&error)))?;
    Ok(())
}

/// Flushes the directory in `entry`, and the directories that lead to it from the data directory. Blocks.
fn flush_entry(entry: &Path) -> io::Result<()> {
    Flush::prepare(&entry.join(DIR))?.run()?;
    entry.ancestors().take(4).try_for_each(sync_dir)
}

impl Actor {
    pub(super) fn home(&self) -> PathBuf {
        self.context.facilities.dirs.home(self.id)
    }

    pub(super) fn marker(&self, order: &DesiredPlacement, base: Option<Revision>) -> Marker {
        Marker {
            boot: boot_id(),
            epoch: order.epoch,
            base,
            dirty: true,
            origin: Some(Origin {
                container: self.context.container,
                replica: self.replica,
                agent: order.spec.name.clone(),
            }),
            ..Marker::default()
        }
    }

    /// Whether a directory can be used or saved: no reboot can have left it older than the latest checkpoint.
    pub(super) fn is_intact(&self, marker: &Marker) -> bool {
        !marker.predates_boot() || (self.keeps_through_reboots() && marker.disk_has(self.checkpoint.latest()))
    }

    pub(super) fn keeps_through_reboots(&self) -> bool {
        !self.context.facilities.restore_after_reboot
    }

    /// Makes this placement, which has no process, the owner of its replica's directory.
    ///
    /// # Errors
    /// Why no process can start.
    pub(in crate::runner) async fn claim_directory(&self, order: &DesiredPlacement) -> Result<(), String> {
        if !order.spec.has_state_dir() {
            return Ok(());
        }
        let (store, home, replica) = (self.context.facilities.state.clone(), self.home(), self.replica);
        let origin = self.marker(order, None).origin;
        let claimed = blocking(move || {
            let entry = store.claim(&home, replica)?;
            let legacy = Marker::try_read(&entry)
                .ok()
                .flatten()
                .filter(|marker| marker.origin.is_none());
            legacy.map_or(Ok(()), |marker| Marker { origin, ..marker }.write(&entry))
        });
        claimed
            .await
            .map_err(|error| format!("cannot create the state directory: {error}"))
    }

    /// Whether the claimed directory has the replica's newest state. Returns `None` if the order ends before that is known.
    pub(in crate::runner) async fn is_directory_current(&self, order: &DesiredPlacement) -> Option<bool> {
        if !order.spec.has_state_dir() {
            return Some(false);
        }
        let (store, home, replica) = (self.context.facilities.state.clone(), self.home(), self.replica);
        let marker = blocking(move || Marker::read(&store.parent(&home, replica))).await;
        let Some(marker) = marker.filter(|marker| self.is_intact(marker)) else {
            return Some(false);
        };
        let (uplink, latest) = (&self.context.facilities.uplink, self.checkpoint.latest());
        let mut pauses = checkpoint::PAUSES;
        let ask = async {
            while marker.epoch != order.epoch && marker.dirty && unused::can_ask(uplink) {
                match unused::status(uplink, self.context.container, &marker).await {
                    Some(status) => return status == DirectoryStatus::Current,
                    None => sleep(pauses.next_max_delay()).await,
                }
            }
            marker.epoch == order.epoch || marker.base == latest.map(|latest| latest.version)
        };
        tokio::select! {
            is_current = ask => Some(is_current),
            () = self.dismissed(order) => None,
        }
    }

    /// Prepares the claimed directory for a process that is about to start. The latest checkpoint has been fetched.
    ///
    /// # Errors
    /// Why the process cannot start.
    pub(in crate::runner) async fn restore_directory(
        &self,
        order: &DesiredPlacement,
        keep: bool,
        owner: Option<Account>,
    ) -> Result<(), String> {
        if !order.spec.has_state_dir() {
            return Ok(());
        }
        let (store, home, replica) = (self.context.facilities.state.clone(), self.home(), self.replica);
        let (latest_save, should_flush) = (self.checkpoint.latest(), self.keeps_through_reboots());
        let latest = latest_save.map(|latest| latest.version);
        let mut marker = self.marker(order, latest);
        let restored = blocking(move || {
            let (entry, checkpoint) = (
                store.parent(&home, replica),
                latest.map(|_| home.join(checkpoint::FILE)),
            );
            let old = Marker::read(&entry).unwrap_or_default();
            marker.inherited = old.inherited || old.dirty && old.epoch != marker.epoch;
            let keep = keep && entry.join(DIR).is_dir();
            restore(&store, &entry, keep, checkpoint.as_deref(), owner)?;
            if keep {
                marker.synced = old.disk_has(latest_save);
                (marker.unconfirmed, marker.flush_failed) = (old.unconfirmed, old.flush_failed);
            }
            // The program syncs only its own writes, and assumes that the files that it finds are on the disk.
            if should_flush && !marker.synced {
                marker.record_flush(&entry, flush_entry(&entry));
            }
            marker.write(&entry)?;
            passable(&entry)
        });
        restored.await.map_err(|error| match latest {
            Some(version) => format!("cannot restore the state directory from checkpoint {version}: {error}"),
            None => format!("cannot create the state directory: {error}"),
        })
    }
}
