//! Fills a replica's state directory, kept files and new volumes from its latest checkpoint.

pub(crate) mod download;
pub(crate) mod pack;

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
    sync::Arc,
};

use self::download::{Downloader, Parts, Selection};
use crate::{
    agents::{assignment::Assignment, lifecycle::ProcessEnd, placement::DesiredPlacement},
    archive::{self, ArchiveError, Kind},
    blocking,
    files::{
        disk::DIR,
        kept::{
            FILES, SAVED_FILES, local_checkpoint,
            volumes::{Volume, is_in_volume},
        },
        status::SaveStatus,
        store::{CHECKPOINT_FILE, StateStore},
    },
    isolation::account::Account,
    model::{Checkpoint, error_chain},
    save_format::Tree,
};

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
    ) -> Result<Option<Tree>, ProcessEnd> {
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
            let unpack = move |parts| replace(&store, &entry, parts, owner);
            return self
                .stream(order, save, &|path| !is_in_volume(path), Box::new(unpack))
                .await;
        }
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
                None => blocking(move || volume.restore(io::empty()))
                    .await
                    .map_err(volumes_failed)?,
                Some(save) => {
                    let (name, restore) = (volume.name.clone(), move |parts| volume.restore(parts));
                    self.stream(order, save, &|path| path.starts_with(&name), Box::new(restore))
                        .await?;
                }
            }
        }
        Ok(restored)
    }

    /// Passes the archive of some entries of a save to `unpack`, on a thread. Returns the tree of the whole save.
    async fn stream(
        &self,
        order: &DesiredPlacement,
        save: Checkpoint,
        wanted: Selection<'_>,
        unpack: Box<dyn FnOnce(Parts) -> io::Result<()> + Send>,
    ) -> Result<Option<Tree>, ProcessEnd> {
        let (sender, parts) = Parts::channel();
        let downloader = Downloader {
            assignment: &self.assignment,
            status: &self.status,
        };
        let downloading = async {
            tokio::select! {
                tree = downloader.download(order, save, wanted, sender) => Ok(tree),
                () = self.assignment.dismissed(order) => Err(ProcessEnd::Ordered),
            }
        };
        // The thread is awaited even if the download is cancelled, so that it cannot write into the next directory.
        let (unpacked, tree) = tokio::join!(blocking(move || unpack(parts)), downloading);
        let tree = tree?;
        unpacked
            .map(|()| tree)
            .map_err(|error| not_restored(Some(save), &error))
    }
}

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
