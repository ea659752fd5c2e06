//! The state directory of a placement: restores it before a start, and saves it periodically and after an exit.
//!
//! The directory may be newer than the latest checkpoint, for example when a save failed or the runner was killed. A marker
//! file records which checkpoint it is based on, so that it is replaced only if another writer has saved a later one. Without
//! the marker, the directory is incomplete and is never saved. Nothing is synced, so a marker is void after the machine restarts.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use super::{checkpoint, freeze::Frozen, snapshot::Snapshot};
use crate::{
    archive::{self, Kind},
    http::Code,
    machine::boot_id,
    model::{AgentState, Revision, error_chain, text::NOT_SAVED},
    runner::{
        agents::{
            placement::{Actor, DesiredPlacement, TargetState},
            removal,
        },
        blocking,
        isolation::account::Account,
    },
};

/// The directory, in the placement's directory.
pub(in crate::runner) const DIR: &str = "state";
const MARKER: &str = "state.json";

/// The interval between saves if the spec has none.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// How long a replica that is leaving keeps trying to save.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(120);

/// How long a save may continue after the runner's shutdown has run out of time.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Marker {
    /// The machine's boot id.
    boot: String,
    /// The epoch of the last process that had the directory.
    epoch: Revision,
    /// The version of the checkpoint that the directory was restored from, or last saved as.
    base: Option<Revision>,
    /// Whether a process may have changed the directory since then.
    dirty: bool,
}

impl Marker {
    /// The marker, if the directory is at least as new as checkpoint `latest`.
    fn read(home: &Path, epoch: Revision, latest: Option<Revision>) -> Option<Self> {
        let marker: Self = serde_json::from_slice(&fs::read(home.join(MARKER)).ok()?).ok()?;
        (marker.boot == boot_id() && (marker.epoch == epoch || marker.base == latest)).then_some(marker)
    }

    fn write(home: &Path, epoch: Revision, base: Option<Revision>, dirty: bool) -> io::Result<()> {
        let (new, boot) = (home.join(MARKER).with_extension("new"), boot_id());
        fs::write(
            &new,
            serde_json::to_vec(&Self {
                boot,
                epoch,
                base,
                dirty,
            })?,
        )?;
        fs::rename(new, home.join(MARKER))
    }
}

/// Continues the processes of a placement, which a runner that was killed during a copy has left stopped. Blocks.
pub(in crate::runner) fn thaw(home: &Path, shim: i32) {
    if home.join(MARKER).exists() {
        Frozen::thaw(shim);
    }
}

/// Why a save failed.
struct SaveError {
    reason: String,
    is_temporary: bool,
}

/// Makes the directory in `home` hold the state of checkpoint `latest` or a newer one. Blocks.
fn restore(home: &Path, epoch: Revision, latest: Option<Revision>, owner: Option<Account>) -> io::Result<()> {
    let ignore_absent = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    // A runner that was killed during a save has left its archive.
    for entry in fs::read_dir(home)?.flatten() {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "tar")
        {
            ignore_absent(fs::remove_file(entry.path()))?;
        }
    }
    let dir = home.join(DIR);
    if Marker::read(home, epoch, latest).is_none() || !dir.is_dir() {
        ignore_absent(fs::remove_file(home.join(MARKER)))?;
        ignore_absent(removal::remove(&dir))?;
        let from: Box<dyn Read> = match latest {
            Some(_) => Box::new(File::open(home.join(checkpoint::FILE))?),
            None => Box::new(io::empty()),
        };
        let owner = owner.map(|account| (account.user, account.group));
        archive::unpack(from, &dir, Kind::StateDirectory { owner })
            .map_err(|error| io::Error::other(error_chain(&error)))?;
    }
    Marker::write(home, epoch, latest, true)
}

impl Actor {
    fn home(&self) -> PathBuf {
        self.context.facilities.dirs.home(self.id)
    }

    /// Prepares the directory for a process that is about to start. The latest checkpoint has been fetched.
    ///
    /// # Errors
    /// Why the process cannot start.
    pub(in crate::runner) async fn restore_directory(
        &self,
        order: &DesiredPlacement,
        owner: Option<Account>,
    ) -> Result<(), String> {
        if !order.spec.has_state_dir() {
            return Ok(());
        }
        let (home, epoch) = (self.home(), order.epoch);
        let latest = self.checkpoint.latest().map(|latest| latest.version);
        let restored = blocking(move || restore(&home, epoch, latest, owner)).await;
        restored.map_err(|error| match latest {
            Some(version) => format!("cannot restore the state directory from checkpoint {version}: {error}"),
            None => format!("cannot create the state directory: {error}"),
        })
    }

    /// Saves the directory at the spec's interval, while the processes below `shim` run. It returns only if there is none.
    pub(in crate::runner) async fn save_periodically(&self, order: DesiredPlacement, shim: i32) {
        if !order.spec.has_state_dir() {
            return;
        }
        let (mut orders, mut saved) = (self.orders.clone(), Instant::now());
        loop {
            let interval = match orders
                .borrow_and_update()
                .spec
                .checkpoint
                .map(|policy| policy.every_seconds)
            {
                None | Some(0) => DEFAULT_INTERVAL,
                Some(seconds) => Duration::from_secs(seconds.into()),
            };
            tokio::select! {
                Ok(()) = orders.changed() => {}
                () = sleep_until(saved + interval) => {
                    // The failure is in the replica's reason, and the next save tries again.
                    let _ = self.save(&order, Some(shim)).await;
                    saved = Instant::now();
                }
            }
        }
    }

    /// Tries once to save the directory after its process has exited. If that fails, the next process here still finds it.
    pub(in crate::runner) async fn save_after_exit(&self, order: &DesiredPlacement) {
        let is_leaving = self.orders.borrow().want == TargetState::Leave;
        if order.spec.has_state_dir() && !is_leaving {
            // A rollout must not count the replica as running during a long save.
            let restarts = self
                .context
                .reports
                .latest()
                .get(&self.id)
                .map_or(0, |report| report.restarts);
            self.report(
                order,
                AgentState::Stopping,
                "saving its state directory".into(),
                restarts,
            );
            let _ = self.save_last(order).await;
        }
    }

    /// Saves the directory of a process that has exited, unless the runner has to exit first.
    async fn save_last(&self, order: &DesiredPlacement) -> Result<(), SaveError> {
        let deadline = async {
            self.context.hurry.cancelled().await;
            sleep(AFTER_DEADLINE).await;
        };
        tokio::select! {
            saved = self.save(order, None) => saved,
            () = deadline => {
                let reason = format!("{NOT_SAVED}the runner is shutting down");
                tracing::warn!(replica = %self.replica, "{reason}");
                Err(SaveError { reason, is_temporary: false })
            }
        }
    }

    /// Saves the directory before the placement reports its end. Returns `reason`, with a clause added if the save failed.
    pub(in crate::runner) async fn save_before_leaving(
        &self,
        order: &DesiredPlacement,
        reason: String,
        restarts: u32,
    ) -> String {
        if !order.spec.has_state_dir() {
            return reason;
        }
        let (began, mut pauses) = (Instant::now(), checkpoint::PAUSES);
        loop {
            let Err(failure) = self.save_last(order).await else {
                return reason;
            };
            let is_leaving = self.orders.borrow().want == TargetState::Leave;
            if !failure.is_temporary || is_leaving || began.elapsed() >= LAST_SAVE_WITHIN {
                return format!("{reason}; {}", failure.reason);
            }
            self.report(
                order,
                AgentState::Stopping,
                format!("{}; trying again", failure.reason),
                restarts,
            );
            sleep(pauses.next_max_delay()).await;
        }
    }

    /// Saves the directory if it may have changed. `shim` is that of the running process, if there is one.
    async fn save(&self, order: &DesiredPlacement, shim: Option<i32>) -> Result<(), SaveError> {
        let result = self
            .try_save(order.epoch, shim)
            .await
            .map_err(|failure| SaveError {
                reason: format!("{NOT_SAVED}{}", failure.reason),
                ..failure
            });
        let unsaved = result.as_ref().err().map(|failure| failure.reason.clone());
        if *self.checkpoint.unsaved.borrow() != unsaved {
            if let Some(reason) = &unsaved {
                tracing::warn!(replica = %self.replica, "{reason}");
            }
            self.checkpoint.unsaved.send_replace(unsaved);
        }
        result
    }

    async fn try_save(&self, epoch: Revision, shim: Option<i32>) -> Result<(), SaveError> {
        self.checkpoint.discard_unsent().await;
        let (home, latest) = (self.home(), self.checkpoint.latest().map(|latest| latest.version));
        let taken = blocking(move || {
            let is_dirty = Marker::read(&home, epoch, latest).is_some_and(|marker| marker.dirty);
            is_dirty
                .then(|| Snapshot::take(&home.join(DIR), shim))
                .transpose()
        });
        let permanent = |reason| SaveError {
            reason,
            is_temporary: false,
        };
        let Some(snapshot) = taken.await.map_err(permanent)? else {
            return Ok(());
        };
        let saved = self
            .checkpoint
            .save_snapshot(epoch, snapshot, shim.is_none())
            .await;
        let saved = saved.map_err(|problem| SaveError {
            is_temporary: !problem.is(Code::Fenced),
            reason: problem.json()["detail"].as_str().unwrap_or_default().to_owned(),
        })?;
        let home = self.home();
        // With the old marker, the same directory is merely saved again.
        let _ = blocking(move || Marker::write(&home, epoch, Some(saved.version), shim.is_some())).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_replaced_only_by_another_writers_checkpoint() {
        let home = tempfile::tempdir().unwrap();
        let (home, file) = (home.path(), home.path().join(DIR).join("file"));
        let restored = |epoch, latest| {
            restore(home, epoch, latest, None).unwrap();
            fs::read_to_string(&file).unwrap_or_default()
        };
        assert_eq!(restored(5, None), "");
        fs::write(&file, "saved").unwrap();
        let snapshot = Snapshot::take(&home.join(DIR), None).unwrap();
        fs::rename(&snapshot.path, home.join(checkpoint::FILE)).unwrap();
        fs::write(&file, "unsaved").unwrap();
        assert_eq!(
            restored(5, Some(6)),
            "unsaved",
            "its own save, whose answer was lost"
        );
        assert_eq!(
            restored(7, Some(6)),
            "unsaved",
            "a new epoch, but no other writer"
        );
        assert_eq!(restored(9, Some(8)), "saved");
        fs::write(&file, "torn by a power failure").unwrap();
        let marker = fs::read_to_string(home.join(MARKER)).unwrap();
        fs::write(home.join(MARKER), marker.replace(&boot_id(), "an earlier boot")).unwrap();
        assert_eq!(restored(9, Some(8)), "saved");
    }
}
