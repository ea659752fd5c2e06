//! Fills a replica's state directory, kept files and new volumes from its latest checkpoint.
//!
//! [`plan`] compares what the disk has with an incremental save, [`download`] fetches the other blocks, and [`write`] puts them in
//! place. So a restore costs what has changed since the replica was last in this container, or since its files were copied ahead of
//! a move.

pub(crate) mod download;
pub(crate) mod leftovers;
pub(crate) mod pack;
pub(crate) mod plan;
pub(crate) mod reclaim;
pub(crate) mod write;

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use tokio::time::{Instant, sleep_until};

use self::{
    download::{Downloader, Parts},
    plan::Plan,
    write::Writer,
};
use crate::{
    agents::{
        assignment::Assignment,
        lifecycle::ProcessEnd,
        placement::{DesiredPlacement, TargetState},
    },
    archive::{self, ArchiveError, Kind},
    blocking,
    files::{
        disk::{DIR, free_bytes, ownership::give},
        kept::{FILES, SAVED_FILES, local_checkpoint, volumes::Volume},
        remote::save::RemoteSave,
        status::SaveStatus,
        store::{CHECKPOINT_FILE, StateStore, marker::Marker},
    },
    isolation::account::Account,
    model::{Checkpoint, error_chain},
    save_format::Tree,
};

/// Why a restore fails if a later save has replaced its own.
pub(crate) const REPLACED: &str = "the save was replaced";

/// Replaces the directory in `entry` with the content of an archive. Blocks.
fn replace(store: &StateStore, entry: &Path, from: impl Read, owner: Option<Account>) -> io::Result<()> {
    store.clear(entry)?;
    unpack_state(entry, from, owner).map_err(|error| io::Error::other(error_chain(&error)))
}

fn unpack_state(entry: &Path, from: impl Read, owner: Option<Account>) -> Result<(), ArchiveError> {
    let owner = owner.map(|account| (account.user, account.group));
    archive::unpack(from, &entry.join(DIR), Kind::StateDirectory { owner })
}

/// Restores the files of one placement.
pub(crate) struct Restorer {
    pub assignment: Arc<Assignment>,
    pub status: Arc<SaveStatus>,
    /// The save that the directory has in full, and its owner, if no process has had it since.
    pub written: Mutex<Option<(Arc<Tree>, Option<Account>)>>,
    /// When a move stops waiting for its copy.
    pub preload_ends: OnceLock<Instant>,
}

impl Restorer {
    /// Replaces the directory with a checkpoint's files. Returns the tree of an incremental save; any other is in the placement's home.
    ///
    /// If an operator has restored the checkpoint, this also marks the volumes for [`Self::restore_volumes`].
    pub(crate) async fn unpack(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        from: Option<Checkpoint>,
        owner: Option<Account>,
    ) -> Result<Option<Arc<Tree>>, ProcessEnd> {
        let store = self.assignment.context.facilities.state.clone();
        let entry = entry.to_owned();
        let file = self.assignment.home().join(CHECKPOINT_FILE);
        if let Some(save) = from.filter(|save| save.incremental) {
            if save.restored_from != 0 {
                let spec = order.spec.clone();
                let mark = move || {
                    Volume::all_saved(&spec)?
                        .iter()
                        .try_for_each(Volume::mark_for_restore)
                };
                blocking(mark).await.map_err(volumes_failed)?;
            }
            return self.update(order, &entry, save, owner).await.map(Some);
        }
        self.take_written();
        let has_state_dir = order.spec.has_state_dir();
        let unpacked = blocking(move || match from {
            None => replace(&store, &entry, io::empty(), owner),
            // Unless an operator has uploaded an archive of kept files, it is the checkpoint of the local API.
            Some(plain) if !has_state_dir => {
                store.clear(&entry)?;
                if plain.epoch == 0 {
                    let unpacked = unpack_state(&entry, File::open(&file)?, owner);
                    if matches!(unpacked, Err(ArchiveError::Io { .. }))
                        || entry.join(DIR).join(SAVED_FILES).exists()
                    {
                        return unpacked.map_err(|error| io::Error::other(error_chain(&error)));
                    }
                }
                replace(&store, &entry, io::empty(), owner)?;
                fs::create_dir(entry.join(FILES))?;
                local_checkpoint::store(&entry.join(FILES), &file, plain.version, owner)
            }
            Some(_) => replace(&store, &entry, File::open(file)?, owner),
        });
        unpacked
            .await
            .map(|()| None)
            .map_err(|error| not_restored(from, &error))
    }

    /// Restores the volumes that are new. Returns for each saved volume whether it was.
    pub(crate) async fn restore_volumes(
        &self,
        order: &DesiredPlacement,
        from: Option<Checkpoint>,
    ) -> Result<Vec<bool>, ProcessEnd> {
        let (spec, mut restored) = (order.spec.clone(), Vec::new());
        let all = blocking(move || {
            Volume::all_saved(&spec)?
                .into_iter()
                .map(|one| Ok((one.is_new()?, one)))
                .collect::<io::Result<Vec<_>>>()
        });
        for (is_new, volume) in all.await.map_err(volumes_failed)? {
            restored.push(is_new);
            match from.filter(|save| save.incremental) {
                _ if !is_new => {}
                None => blocking(move || volume.restore(|_| Ok(())))
                    .await
                    .map_err(volumes_failed)?,
                Some(save) => {
                    let (remote, tree) = self.open(order, save, save.blob.bytes).await?;
                    let plan = Plan::new(tree, Some(volume.name.clone()));
                    let write =
                        move |plan: &Plan, parts| volume.restore(|root| Writer::run(plan, root, None, parts));
                    self.carry_out(order, save, remote, plan, Box::new(write)).await?;
                }
            }
        }
        Ok(restored)
    }

    fn take_written(&self) -> Option<(Arc<Tree>, Option<Account>)> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Restores a save ahead of a start, which then downloads only the later changes.
    pub(crate) async fn preload(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        save: Checkpoint,
        owner: Option<Account>,
    ) -> Result<(), ProcessEnd> {
        let tree = self.update(order, entry, save, owner).await?;
        *self.written.lock().unwrap_or_else(PoisonError::into_inner) = Some((tree, owner));
        Ok(())
    }

    /// Turns whatever `entry` has into a save without its volumes, and returns the save's tree.
    async fn update(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        save: Checkpoint,
        owner: Option<Account>,
    ) -> Result<Arc<Tree>, ProcessEnd> {
        let is_preloaded = self.written.lock().is_ok_and(|written| written.is_some());
        let expected = if is_preloaded { 0 } else { save.blob.bytes };
        let (remote, tree) = self.open(order, save, expected).await?;
        // It is taken before anything changes, so that the next attempt hashes what an interrupted one has left.
        let known = self.take_written().filter(|(_, user)| *user == owner);
        let store = self.assignment.context.facilities.state.clone();
        let entry = entry.to_owned();
        let root = entry.join(DIR);
        let mut plan = Plan::new(tree.clone(), None);
        let planned = blocking(move || {
            if let Some(aside) = store
                .reopen(&entry)?
                .filter(|aside| Marker::read(aside).is_some_and(|old| old.has_only_unacknowledged(save)))
            {
                reclaim::take_back(&aside, &entry.join(DIR), &plan, |bytes| {
                    store.trim(bytes);
                    free_bytes(&entry)
                })?;
            }
            plan.reuse(&entry.join(DIR), known.as_ref().map(|(tree, _)| &**tree))?;
            store.trim(plan.missing_bytes());
            Ok(plan)
        });
        let plan = planned.await.map_err(|error| not_restored(Some(save), &error))?;
        let write = move |plan: &Plan, parts| {
            Writer::run(plan, &root, owner, parts)?;
            give(&root, owner.or(Some(Account::of_runner())))
        };
        self.carry_out(order, save, remote, plan, Box::new(write)).await?;
        Ok(tree)
    }

    /// Waits until a download must end. That of a move's target is resumed after the cutover.
    async fn interrupted(&self, order: &DesiredPlacement) {
        let end = self
            .preload_ends
            .get()
            .filter(|_| order.want == TargetState::Prepare);
        tokio::select! {
            () = self.assignment.dismissed(order) => {}
            Some(()) = futures::future::OptionFuture::from(end.map(|end| sleep_until(*end))) => {}
        }
    }

    fn downloader<'a>(&'a self, order: &'a DesiredPlacement, save: Checkpoint) -> Downloader<'a> {
        Downloader {
            assignment: &self.assignment,
            status: &self.status,
            order,
            save,
        }
    }

    /// Opens a save of which about `bytes` will be downloaded, and reads its tree.
    pub(crate) async fn open<'a>(
        &'a self,
        order: &'a DesiredPlacement,
        save: Checkpoint,
        bytes: u64,
    ) -> Result<(RemoteSave<'a>, Arc<Tree>), ProcessEnd> {
        let downloader = self.downloader(order, save);
        let opened = tokio::select! {
            opened = downloader.open(bytes) => opened,
            () = self.interrupted(order) => return Err(ProcessEnd::Ordered),
        };
        let replaced = || not_restored(Some(save), &io::Error::other(REPLACED));
        let (remote, tree) = opened.ok_or_else(replaced)?;
        Ok((remote, Arc::new(tree)))
    }

    /// Downloads the blocks that a plan lacks, and passes them to `write` on a thread.
    async fn carry_out<'a>(
        &'a self,
        order: &'a DesiredPlacement,
        save: Checkpoint,
        remote: RemoteSave<'a>,
        plan: Plan,
        write: Write,
    ) -> Result<(), ProcessEnd> {
        let (sender, parts) = Parts::channel();
        let plan = Arc::new(plan);
        let downloader = self.downloader(order, save);
        let downloading = async {
            tokio::select! {
                () = downloader.download(remote, &plan, sender) => Ok(()),
                () = self.interrupted(order) => Err(ProcessEnd::Ordered),
            }
        };
        let shared = plan.clone();
        // The thread is awaited even if the download is cancelled, so that it cannot write into the next directory.
        let (written, downloaded) = tokio::join!(blocking(move || write(&shared, parts)), downloading);
        downloaded?;
        written.map_err(|error| not_restored(Some(save), &error))
    }
}

/// Writes a plan's files from its downloaded blocks.
type Write = Box<dyn FnOnce(&Plan, Parts) -> io::Result<()> + Send>;

fn volumes_failed(error: io::Error) -> ProcessEnd {
    ProcessEnd::not_started(format!("cannot prepare its volumes: {error}"))
}

pub(crate) fn not_restored(from: Option<Checkpoint>, error: &io::Error) -> ProcessEnd {
    ProcessEnd::not_started(match from {
        Some(Checkpoint { version, .. }) => {
            format!("cannot restore the state directory from checkpoint {version}: {error}")
        }
        None => format!("cannot create the state directory: {error}"),
    })
}
