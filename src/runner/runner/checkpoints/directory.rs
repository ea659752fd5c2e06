//! The state directory of a placement: restores it before a start, and saves it periodically and after an exit.
//!
//! The directory may be newer than the latest checkpoint, for example when a save failed or the runner was killed. The next process
//! of the replica in this container then takes it over, if the managers confirm that nothing has superseded it. Otherwise it is set
//! aside.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};

use super::{
    checkpoint,
    freeze::Frozen,
    marker::{Marker, Origin},
    ownership,
    snapshot::Snapshot,
    store::{DIR, StateStore, entries, ignore_absent},
    unused,
};
use crate::{
    archive::{self, Kind},
    http::Code,
    machine::boot_id,
    model::{AgentState, DirectoryStatus, Revision, error_chain, text::NOT_SAVED},
    runner::{
        agents::{
            dirs::passable,
            placement::{Actor, DesiredPlacement, TargetState},
        },
        blocking,
        isolation::account::Account,
    },
};

/// The interval between saves if the spec has none.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// How long a replica that is leaving keeps trying to save.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(120);

/// How long a save may continue after the runner's shutdown has run out of time.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);

/// Continues the processes of a placement, which a runner that was killed during a copy has left stopped. Blocks.
pub(in crate::runner) fn thaw(home: &Path, shim: i32) {
    if StateStore::is_used_by(home) {
        Frozen::thaw(shim);
    }
}

/// Why a save failed.
struct SaveError {
    reason: String,
    is_temporary: bool,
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
    if keep && dir.is_dir() {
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

impl Actor {
    fn home(&self) -> PathBuf {
        self.context.facilities.dirs.home(self.id)
    }

    fn marker(&self, order: &DesiredPlacement, base: Option<Revision>) -> Marker {
        Marker {
            boot: boot_id(),
            epoch: order.epoch,
            base,
            dirty: true,
            inherited: false,
            origin: Some(Origin {
                container: self.context.container,
                replica: self.replica,
                agent: order.spec.name.clone(),
            }),
        }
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
        let marker =
            blocking(move || Marker::read(&store.parent(&home, replica)).filter(Marker::is_intact)).await;
        let Some(marker) = marker else {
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
        let latest = self.checkpoint.latest().map(|latest| latest.version);
        let mut marker = self.marker(order, latest);
        let restored = blocking(move || {
            let (entry, checkpoint) = (
                store.parent(&home, replica),
                latest.map(|_| home.join(checkpoint::FILE)),
            );
            marker.inherited = Marker::read(&entry)
                .is_some_and(|old| old.inherited || old.dirty && old.epoch != marker.epoch);
            restore(&store, &entry, keep, checkpoint.as_deref(), owner)?;
            marker.write(&entry)?;
            passable(&entry)
        });
        restored.await.map_err(|error| match latest {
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
        let result = self.try_save(order, shim).await.map_err(|failure| SaveError {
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

    async fn try_save(&self, order: &DesiredPlacement, shim: Option<i32>) -> Result<(), SaveError> {
        self.checkpoint.discard_unsent().await;
        let (store, home, replica) = (self.context.facilities.state.clone(), self.home(), self.replica);
        let epoch = order.epoch;
        let taken = blocking(move || {
            let parent = store.parent(&home, replica);
            let marker =
                Marker::try_read(&parent).map_err(|error| format!("cannot read its marker: {error}"))?;
            // A directory of another epoch has not been taken over yet, and may be superseded.
            let marker = marker.filter(|marker| marker.dirty && marker.is_intact() && marker.epoch == epoch);
            marker
                .map(|marker| Ok((Snapshot::take(&parent.join(DIR), shim)?, marker.inherited, parent)))
                .transpose()
        });
        let permanent = |reason: String| SaveError {
            reason,
            is_temporary: false,
        };
        let Some((snapshot, inherited, parent)) = taken.await.map_err(permanent)? else {
            return Ok(());
        };
        // The managers keep the replica in this container until they get a save, even one without changes.
        let saved = self
            .checkpoint
            .save_snapshot(epoch, snapshot, shim.is_none() || inherited)
            .await;
        let saved = saved.map_err(|problem| SaveError {
            is_temporary: !problem.is(Code::Fenced) && !problem.is(Code::QuotaExceeded),
            reason: problem.json()["detail"].as_str().unwrap_or_default().to_owned(),
        })?;
        let marker = Marker {
            dirty: shim.is_some(),
            ..self.marker(order, Some(saved.version))
        };
        // With the old marker, the same directory is merely saved again.
        let _ = blocking(move || marker.write(&parent)).await;
        Ok(())
    }
}
