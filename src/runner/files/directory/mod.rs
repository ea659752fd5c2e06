//! Prepares the state directory of a placement before each start.
//!
//! The directory may be newer than the latest checkpoint, for example when a save failed, the runner was killed or the machine lost
//! power. The next process of the replica in this container then takes it over, if the managers confirm that nothing has superseded
//! it. Otherwise it is set aside.
//!
//! A directory that equals the latest save is used as it is. Any other is restored, which reuses the blocks that it has.

pub(crate) mod carry;
pub(crate) mod parked;
mod preload;
pub(crate) mod unused;

use std::{fs, io, path::Path, sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use crate::{
    agents::{assignment::Assignment, dirs::passable, lifecycle::ProcessEnd, placement::DesiredPlacement},
    blocking,
    files::{
        checkpoint::CheckpointFile,
        cut::freeze::Frozen,
        disk::{
            DIR, entries,
            flush::{Flush, sync_dir},
            ignore_absent, ownership,
        },
        image::ImageLayout,
        kept::{FILES, image::ImageDir, scope::Scope},
        layout::Layout,
        remote::PAUSES,
        restore::{Restorer, leftovers, not_restored, pack, write::finish_directories},
        send::{saver::Saver, sender::Sender},
        status::SaveStatus,
        store::{CHECKPOINT_FILE, StateStore, marker::Marker},
    },
    isolation::account::Account,
    model::{AgentState, Checkpoint, DirectoryStatus, MAX_STATE_DIR_BYTES, error_chain, name_prefix},
    save_format::Tree,
};

/// How long the restart of a replica without a lease waits for the managers.
const REOPENED_WITHIN: Duration = Duration::from_secs(1);

/// A save of up to this size has fewer than 64 entries, and is flushed in about the time that the managers take to open its directory.
const TINY_BYTES: u64 = 32 << 10;

/// Continues the processes of a placement, which a runner that was killed during a copy has left stopped. Blocks.
pub(crate) fn thaw(home: &Path, shim: i32) {
    if StateStore::is_used_by(home) {
        Frozen::thaw(shim);
    }
}

/// Deletes the archives that a runner before version 0.5 has left if it was killed during a save. Blocks.
fn remove_archives(entry: &Path) -> io::Result<()> {
    let mut archives =
        entries(entry).filter(|path| path.extension().is_some_and(|extension| extension == "tar"));
    archives.try_for_each(|archive| ignore_absent(fs::remove_file(archive)))
}

/// Flushes the directory in `entry`, and the directories that lead to it from the data directory. Blocks.
fn flush_entry(entry: &Path) -> io::Result<()> {
    Flush::prepare(&entry.join(DIR))?.run()?;
    ignore_absent(Flush::prepare(&entry.join(FILES)).and_then(Flush::run))?;
    entry.ancestors().take(4).try_for_each(sync_dir)
}

/// Where the files of a start come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The directory, which may be newer than the latest checkpoint.
    Directory,
    /// The directory, which equals this save.
    Cache(Checkpoint),
    /// The latest checkpoint.
    Restore,
}

/// Decides which files a placement's next process starts with, and prepares them.
pub(crate) struct Directory {
    pub assignment: Arc<Assignment>,
    pub status: Arc<SaveStatus>,
    pub saver: Arc<Mutex<Saver>>,
    pub checkpoint: Arc<CheckpointFile>,
    pub sender: Sender,
    pub restorer: Restorer,
}

impl Directory {
    /// Makes this placement, which has no process, the owner of its replica's directory.
    ///
    /// # Errors
    /// Why no process can start.
    pub(crate) async fn claim(&self, order: &DesiredPlacement) -> Result<(), String> {
        let store = self.assignment.context.facilities.state.clone();
        if !self.assignment.context.facilities.separation.told.own_users {
            // The program could read them, and the container may have served another namespace before.
            let store = store.clone();
            let name = order.spec.name.clone();
            let is_foreign = move |marker: &Marker| {
                marker
                    .origin
                    .as_ref()
                    .is_none_or(|from| name_prefix(&from.agent) != name_prefix(&name))
            };
            blocking(move || store.evict_all(is_foreign)).await;
        }
        if !order.spec.has_saves() {
            return Ok(());
        }
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let origin = Marker::new(&self.assignment, order, None).origin;
        let claimed = blocking(move || {
            let entry = store.claim(&home, replica)?;
            remove_archives(&entry)?;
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

    /// Decides whether the claimed directory has the replica's newest state. Returns `None` if the order ends before that is known.
    pub(crate) async fn source(&self, order: &DesiredPlacement) -> Option<Source> {
        if !order.spec.has_saves() {
            return Some(Source::Restore);
        }
        let store = self.assignment.context.facilities.state.clone();
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let marker = blocking(move || Marker::read(&store.parent(&home, replica))).await;
        let Some(marker) = marker.filter(|marker| self.status.is_intact(marker)) else {
            return Some(Source::Restore);
        };
        if marker.epoch == order.epoch {
            return Some(Source::Directory);
        }
        if !marker.dirty {
            let cached = self
                .status
                .latest()
                .filter(|save| marker.is_cache_of(*save, order));
            return Some(cached.map_or(Source::Restore, Source::Cache));
        }
        let uplink = &self.assignment.context.facilities.uplink;
        let mut pauses = PAUSES;
        let ask = async {
            loop {
                match unused::status(uplink, self.assignment.context.container, &marker).await {
                    Some(DirectoryStatus::Current) => return Source::Directory,
                    Some(_) => return Source::Restore,
                    None => sleep(pauses.next_max_delay()).await,
                }
            }
        };
        tokio::select! {
            source = ask => Some(source),
            () = self.assignment.dismissed(order) => None,
        }
    }

    /// Prepares the claimed directory for a process that is about to start.
    ///
    /// # Errors
    /// Why the process does not start.
    pub(crate) async fn prepare(
        &self,
        order: &DesiredPlacement,
        source: Source,
        owner: Option<Account>,
    ) -> Result<(), ProcessEnd> {
        if !order.spec.has_saves() {
            return Ok(());
        }
        // This also waits for the blocking work of a cancelled save.
        let mut saver = self.saver.lock().await;
        self.status.renew_barrier();
        let store = self.assignment.context.facilities.state.clone();
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let (old, keep, entry) = blocking(move || {
            let entry = store.parent(&home, replica);
            (
                Marker::read(&entry).unwrap_or_default(),
                source != Source::Restore && entry.join(DIR).is_dir(),
                entry,
            )
        })
        .await;
        let latest = self.status.latest();
        let mut marker = Marker::new(&self.assignment, order, latest.map(|latest| latest.version));
        let is_restart = keep && old.epoch == marker.epoch;
        marker.inherited = old.inherited || old.dirty && old.epoch != marker.epoch;
        let cached = match source {
            Source::Cache(save) if keep => Some(save),
            _ => None,
        };
        if keep {
            marker.synced = old.disk_has(latest);
            marker.unconfirmed = old.unconfirmed;
            marker.flush_failed = old.flush_failed;
        }
        let mut tree = None;
        let parked = &self.assignment.context.facilities.parked;
        let mut resumed = None;
        if let Some((save, tracker)) = cached.zip(parked.take(replica, cached, &entry, &order.spec)) {
            *saver = Saver::default();
            let entry = entry.clone();
            let cleaned = blocking(move || {
                leftovers::remove(
                    &entry.join(DIR),
                    &tracker.scanner.scope,
                    tracker.scanner.draft.tree(),
                )?;
                Ok(Saver::resumed(save, entry, tracker))
            });
            resumed = Some(cleaned.await.map_err(|error| not_restored(latest, &error))?);
        } else if let Some(save) = cached {
            *saver = Saver::default();
            tree = Some(self.use_cache(order, &entry, save).await?);
        } else if keep {
            saver.reuse(is_restart);
        } else {
            *saver = Saver::default();
            if old.dirty {
                self.with_image(order, &entry, owner, |image| image.collect().map(|()| false))
                    .await?;
            }
            tree = self.restorer.unpack(order, &entry, latest, owner).await?;
        }
        let restored = self.restorer.restore_volumes(order, latest).await?;
        let mut is_new_code = self.lay_out(order, &entry, keep, owner).await?;
        let lay_over = move |image: &ImageLayout<'_>| {
            if keep {
                image.hand_over().map(|()| false)
            } else {
                image.restore(|| ImageDir::find_all(image.spec, owner.is_none()))
            }
        };
        is_new_code |= self.with_image(order, &entry, owner, lay_over).await?;
        if keep {
            // This changes the files' stamps, so it comes before the saver reads them.
            let dir = entry.join(DIR);
            let handed_over = blocking(move || ownership::hand_over(&dir, owner)).await;
            handed_over.map_err(|error| not_restored(latest, &error))?;
        }
        // The managers hear of a start from the cache as of a restore: the replica may have left unsaved writes elsewhere.
        if let Some(resumed) = resumed {
            *saver = resumed;
        } else if !keep || cached.is_some() || restored.contains(&true) {
            let services = self.assignment.context.facilities.clone();
            let entry = entry.clone();
            let spec = order.spec.clone();
            // A volume that was there already has to be compared with the save.
            let tree = tree.filter(|_| !restored.contains(&false));
            let may_go_back = !spec.keeps_only_volumes() || restored.contains(&true);
            let followed = blocking(move || {
                if let Some(tree) = tree.as_ref().filter(|_| !keep) {
                    let scope = Scope::of(&spec, &entry, |id| services.bundles.path(id))?;
                    finish_directories(&entry.join(DIR), &scope, tree, is_new_code)?;
                }
                let tree = tree.map(Arc::unwrap_or_clone);
                Ok(Saver::restored(
                    &services,
                    &spec,
                    &entry,
                    (latest, tree),
                    may_go_back,
                ))
            });
            *saver = followed.await.map_err(|error| not_restored(latest, &error))?;
        }
        let should_flush = self.status.keeps_through_reboots() && !marker.synced;
        let finishing = async {
            let (marker, entry) = blocking(move || {
                // The program syncs only its own writes, and assumes that the files that it finds are on the disk.
                if should_flush {
                    marker.record_flush(&entry, flush_entry(&entry));
                }
                (marker, entry)
            })
            .await;
            if let Some(save) = latest.filter(|latest| {
                order.spec.has_state_dir() && latest.incremental && latest.blob.bytes <= MAX_STATE_DIR_BYTES
            }) {
                self.provide_archive(&entry, save.blob.bytes).await;
            }
            (marker, entry)
        };
        // Until the directory is open, losing it would go unreported. But a replica without a lease must restart without the managers.
        let opening = async {
            let opening = self.await_open(order, &mut saver);
            match is_restart && !order.is_exclusive() {
                true => timeout(REOPENED_WITHIN, opening).await.unwrap_or(Ok(())),
                false => opening.await,
            }
        };
        // Opening comes last if the rest may take long. It is the last step that notices a stop, and a crash after it is reported as a
        // loss of writes.
        let is_tiny = (!keep || cached.is_some())
            && !order.spec.keeps_code()
            && !order.spec.keeps_image_changes()
            && latest.is_none_or(|save| save.blob.bytes <= TINY_BYTES);
        let ((marker, entry), opened) = match is_tiny {
            true => tokio::join!(finishing, opening),
            false => (finishing.await, opening.await),
        };
        // Without a marker, the next runner restores the directory again, so the managers hear of the restore. A cancelled start needs
        // one too: its last save closes the directory.
        let written = blocking(move || marker.write(&entry).and_then(|()| passable(&entry))).await;
        opened.and(written.map_err(|error| not_restored(latest, &error)))
    }

    /// Makes a cached directory equal to a restored one, and returns the tree of its save.
    async fn use_cache(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        save: Checkpoint,
    ) -> Result<Arc<Tree>, ProcessEnd> {
        let (_, tree) = self.restorer.open(order, save, 0).await?;
        let services = self.assignment.context.facilities.clone();
        let spec = order.spec.clone();
        let entry = entry.to_owned();
        let cleaned = blocking(move || {
            let scope = Scope::of(&spec, &entry, |id| services.bundles.path(id))?;
            leftovers::remove(&entry.join(DIR), &scope, &tree).map(|()| tree)
        });
        cleaned.await.map_err(|error| not_restored(Some(save), &error))
    }

    /// Lays the replica's files over its bundle. Returns whether they were saved with another one.
    async fn lay_out(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        is_in_place: bool,
        owner: Option<Account>,
    ) -> Result<bool, ProcessEnd> {
        let (spec, generation, entry) = (order.spec.clone(), order.generation, entry.to_owned());
        let services = self.assignment.context.facilities.clone();
        let prepared = blocking(move || {
            let bundles = spec.bundles.as_ref().filter(|_| spec.keeps_code());
            let bundle = bundles.map(|bundles| services.bundles.code(bundles));
            Layout {
                entry: &entry,
                spec: &spec,
                generation,
                bundle,
                owner,
                is_in_place,
            }
            .prepare()
        });
        prepared.await.map_err(|error| {
            ProcessEnd::not_started(format!("cannot prepare its code and its kept files: {error}"))
        })
    }

    /// Runs a step on the files of the container's image, if the replica keeps its changes to them.
    async fn with_image(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        owner: Option<Account>,
        step: impl FnOnce(&ImageLayout<'_>) -> io::Result<bool> + Send + 'static,
    ) -> Result<bool, ProcessEnd> {
        if !order.spec.keeps_image_changes() {
            return Ok(false);
        }
        let store = self.assignment.context.facilities.state.clone();
        let (spec, entry) = (order.spec.clone(), entry.to_owned());
        let done = blocking(move || {
            // All replicas that run in this container use the same directories.
            if store.has_other_unsaved(&entry) {
                return Err(io::Error::other("they have unsaved changes of another replica"));
            }
            store.invalidate_others(&entry)?;
            step(&ImageLayout {
                entry: &entry,
                originals: &store.originals(),
                spec: &spec,
                owner,
            })
        });
        done.await.map_err(|error| {
            ProcessEnd::not_started(format!("cannot prepare its container's files: {error}"))
        })
    }

    /// Writes the file that `QUORATE_CHECKPOINT` names. Programs written for whole archives may read it, or test whether it exists.
    ///
    /// A failure does not stop the start: a full disk must not take down the programs that ignore the file.
    async fn provide_archive(&self, entry: &Path, bytes: u64) {
        let (dir, file) = (entry.join(DIR), self.assignment.home().join(CHECKPOINT_FILE));
        let written = blocking(move || {
            ignore_absent(fs::remove_file(&file))?;
            if crate::files::disk::free_bytes(&dir)? / 2 < bytes {
                return Err(io::Error::other(
                    "it would take more than half of the free disk space",
                ));
            }
            let written = pack::write(&dir, &file).inspect_err(|_| _ = fs::remove_file(&file));
            written.map_err(|error| io::Error::other(error_chain(&error)))
        });
        if let Err(error) = written
            .await
            .and(self.checkpoint.put_in_place(CHECKPOINT_FILE).await)
        {
            tracing::warn!(replica = %self.assignment.replica, %error, "cannot write the file in QUORATE_CHECKPOINT");
        }
    }

    async fn await_open(&self, order: &DesiredPlacement, saver: &mut Saver) -> Result<(), ProcessEnd> {
        let opening = async {
            let mut pauses = PAUSES;
            while let Err(failure) = self.sender.open_directory(saver, order).await {
                self.assignment.report_step(
                    order,
                    AgentState::Starting,
                    format!("waiting to open its state directory: {}", failure.reason),
                );
                sleep(pauses.next_max_delay()).await;
            }
        };
        tokio::select! {
            () = opening => Ok(()),
            () = self.assignment.dismissed(order) => Err(ProcessEnd::Ordered),
        }
    }
}
