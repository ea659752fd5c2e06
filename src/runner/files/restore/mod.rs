//! Fills a replica's state directory, code, home and new volumes from its latest checkpoint and its bundle.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use super::{
    checkpoint,
    download::{Parts, Selection},
    store::{DIR, StateStore},
};
use crate::{
    agents::{
        lifecycle::ProcessEnd,
        placement::{Actor, DesiredPlacement},
    },
    archive::{self, ArchiveError, Kind},
    blocking,
    isolation::account::Account,
    kept::{
        FILES, SAVED_FILES,
        layout::Layout,
        local_checkpoint,
        volumes::{Volume, is_in_volume},
    },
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

impl Actor {
    /// Replaces the directory with a checkpoint's files. Returns the tree of an incremental save; any other is in the placement's home.
    ///
    /// If an operator has restored the checkpoint, this also marks the volumes for [`Self::restore_volumes`].
    pub(super) async fn unpack(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        from: Option<Checkpoint>,
        owner: Option<Account>,
    ) -> Result<Option<Tree>, ProcessEnd> {
        let (store, entry, file) = (
            self.context.facilities.state.clone(),
            entry.to_owned(),
            self.home().join(checkpoint::FILE),
        );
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
    pub(super) async fn restore_volumes(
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
        let downloading = async {
            tokio::select! {
                tree = self.download(order, save, wanted, sender) => Ok(tree),
                () = self.dismissed(order) => Err(ProcessEnd::Ordered),
            }
        };
        // The thread is awaited even if the download is cancelled, so that it cannot write into the next directory.
        let (unpacked, tree) = tokio::join!(blocking(move || unpack(parts)), downloading);
        let tree = tree?;
        unpacked
            .map(|()| tree)
            .map_err(|error| not_restored(Some(save), &error))
    }

    /// Lays the replica's files over its bundle.
    pub(super) async fn lay_out(
        &self,
        order: &DesiredPlacement,
        entry: &Path,
        is_in_place: bool,
        owner: Option<Account>,
    ) -> Result<(), ProcessEnd> {
        let (spec, generation, entry) = (order.spec.clone(), order.generation, entry.to_owned());
        let code = spec
            .bundles
            .as_ref()
            .filter(|_| spec.keeps_code())
            .map(|bundles| bundles.code);
        let bundle = code.map(|id| (id, self.context.facilities.bundles.path(id)));
        let prepared = blocking(move || {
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
}

fn volumes_failed(error: io::Error) -> ProcessEnd {
    ProcessEnd::not_started(format!("cannot prepare its volumes: {error}"))
}

pub(super) fn not_restored(from: Option<Checkpoint>, error: &io::Error) -> ProcessEnd {
    ProcessEnd::not_started(match from {
        Some(Checkpoint { version, .. }) => {
            format!("cannot restore the state directory from checkpoint {version}: {error}")
        }
        None => format!("cannot create the state directory: {error}"),
    })
}
