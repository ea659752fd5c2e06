//! The unpacked bundles of a container.
//!
//! ```text
//! DATA/agents/bundles/SHA256/            a verified bundle; it gets this name only once it is complete
//! DATA/agents/bundles/SHA256.download    the part of an archive that has been downloaded
//! DATA/agents/bundles/boot-id            the machine's boot, because nothing here is synced
//! ```

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::{
    access,
    code::Code,
    download::{FetchError, download},
};
use crate::{
    agents::{dirs::passable, removal},
    archive::{self, Kind},
    blocking,
    machine::boot_id,
    model::{BundleId, Bundles, digest::Digest, error_chain},
    security::files::AGENTS_DIR,
    streams::uplink::Uplink,
};

pub(crate) const BUNDLES_DIR: &str = "bundles";

const BOOT_ID: &str = "boot-id";

/// The number of unused bundles that are retained, for rollbacks and moves back.
const RETAINED: usize = 4;

/// A bundle is never deleted this soon after its last use, because a successor may be about to start.
const RETAINED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Entry {
    id: BundleId,
    /// One fetch at a time.
    turn: Arc<tokio::sync::Mutex<()>>,
    released: Mutex<Instant>,
}

impl Entry {
    fn released(&self) -> MutexGuard<'_, Instant> {
        self.released.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps a bundle from being deleted.
#[derive(Debug, Clone)]
pub(crate) struct Hold(Arc<Entry>);

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.released() = Instant::now();
    }
}

#[derive(Debug)]
pub(crate) struct BundleCache {
    dir: PathBuf,
    /// Whether agents have their own users, so that each bundle can be closed to the others.
    is_private: bool,
    entries: Mutex<BTreeMap<BundleId, Arc<Entry>>>,
}

/// Removes a file or a directory, if it exists. Blocks.
fn remove(path: &Path) {
    let removed = if path.is_dir() {
        removal::remove(path)
    } else {
        fs::remove_file(path)
    };
    if let Some(error) = removed
        .err()
        .filter(|error| error.kind() != io::ErrorKind::NotFound)
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove a bundle's files");
    }
}

/// Removes the unpacked bundles from the data directory of a stopped runner, which downloads them again when it needs them. Blocks.
pub fn remove_bundles(data: &Path) {
    remove(&data.join(AGENTS_DIR).join(BUNDLES_DIR));
}

impl BundleCache {
    /// Takes over the complete bundles in `dir`, unless the machine has restarted since they were written. Blocks.
    pub(crate) fn open(dir: PathBuf, is_private: bool) -> Self {
        let is_trusted = fs::read_to_string(dir.join(BOOT_ID)).is_ok_and(|written| written == boot_id());
        let cache = Self {
            dir,
            is_private,
            entries: Mutex::default(),
        };
        for entry in fs::read_dir(&cache.dir).into_iter().flatten().flatten() {
            match entry.file_name().to_string_lossy().parse() {
                Ok(id) if is_trusted => drop(cache.hold(id)),
                _ if is_trusted && entry.file_name() == BOOT_ID => {}
                _ => remove(&entry.path()),
            }
        }
        cache
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<BundleId, Arc<Entry>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The directory that a bundle has once it is fetched.
    pub(crate) fn path(&self, id: BundleId) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// The code of some bundles that are fetched. Blocks.
    pub(crate) fn code(&self, bundles: &Bundles) -> Code {
        Code::of(bundles, |id| self.path(id))
    }

    /// Closes all bundles to a user whose placement has ended. Blocks.
    pub(crate) fn revoke(&self, user: u32) {
        let ids = Vec::from_iter(self.entries().keys().copied());
        for id in ids {
            // It may not be unpacked, or have no ACL.
            let _ = access::revoke(&self.path(id), user);
        }
    }

    pub(crate) fn hold(&self, id: BundleId) -> Hold {
        let new = || Entry {
            id,
            turn: Arc::default(),
            released: Mutex::new(Instant::now()),
        };
        Hold(
            self.entries()
                .entry(id)
                .or_insert_with(|| Arc::new(new()))
                .clone(),
        )
    }

    /// Downloads, verifies and unpacks a bundle, unless it is here. Safe to cancel: the next call resumes the download.
    pub(super) async fn fetch(&self, uplink: &Uplink, hold: &Hold) -> Result<(), FetchError> {
        let (id, turn) = (hold.0.id, hold.0.turn.clone().lock_owned().await);
        let (path, dir) = (self.path(id), self.dir.clone());
        if tokio::fs::try_exists(&path).await.unwrap_or(false) {
            return Ok(());
        }
        let fetched = async {
            let prepared = blocking(move || prepare(&dir)).await;
            prepared.map_err(FetchError::disk)?;
            let downloaded = download(uplink, id, &path.with_extension("download")).await;
            if let Err(FetchError::Permanent(_)) = downloaded {
                // The disk may be full. Give the space back to the agents that are running.
                let _ = tokio::fs::remove_file(path.with_extension("download")).await;
            }
            let prefix = downloaded?;
            let held = (hold.clone(), turn);
            let is_private = self.is_private;
            blocking(move || {
                let _held = held;
                install(id, &path, &prefix, is_private)
            })
            .await
        };
        fetched.await.map_err(|error| error.about(id))
    }

    /// Deletes the unused bundles, except the most recent ones. Blocks.
    pub(crate) fn sweep(&self) {
        let mut entries = self.entries();
        let unused = entries.values().filter(|entry| Arc::strong_count(entry) == 1);
        let mut unused: Vec<_> = unused
            .map(|entry| (Reverse(*entry.released()), entry.id))
            .collect();
        unused.sort_unstable();
        let mut trash = Vec::new();
        for (Reverse(released), id) in unused.into_iter().skip(RETAINED) {
            if released.elapsed() < RETAINED_FOR {
                continue;
            }
            entries.remove(&id);
            // Renamed under the lock, so that a new fetch of the bundle finds nothing of it.
            for path in [self.path(id), self.path(id).with_extension("download")] {
                let renamed = self.dir.join(format!("{:016x}.deleted", rand::random::<u64>()));
                trash.extend(fs::rename(path, &renamed).map(|()| renamed));
            }
        }
        drop(entries);
        trash.iter().for_each(|path| remove(path));
    }

    /// Whether [`Self::sweep`] may have something to delete.
    pub(crate) fn may_shrink(&self) -> bool {
        self.entries().len() > RETAINED
    }
}

fn prepare(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    passable(dir)?;
    match fs::read_to_string(dir.join(BOOT_ID)) {
        Ok(written) if written == boot_id() => Ok(()),
        _ => fs::write(dir.join(BOOT_ID), boot_id()),
    }
}

/// Verifies a downloaded archive, and unpacks it to `path`. The archive is deleted in any case. Blocks.
///
/// `prefix` is the digest of the bytes that were hashed during the download.
fn install(id: BundleId, path: &Path, prefix: &Digest, is_private: bool) -> Result<(), FetchError> {
    let (download, unpacking) = (path.with_extension("download"), path.with_extension("unpacking"));
    let install = || {
        let file = File::open(&download).map_err(FetchError::disk)?;
        // Unpacking is safe for any input, and the files are not used before the rename.
        let (found, unpacked) = archive::resume_digest_during(&download, prefix, || {
            archive::unpack(file, &unpacking, Kind::Bundle)
        });
        if found.map_err(FetchError::disk)?.id != id.0 {
            return Err(FetchError::Temporary("the download is corrupt".into()));
        }
        unpacked.map_err(|error| FetchError::Permanent(error_chain(&error)))?;
        if is_private {
            access::close(&unpacking).map_err(FetchError::disk)?;
        }
        fs::rename(&unpacking, path).map_err(FetchError::disk)
    };
    let installed = install();
    remove(&download);
    remove(&unpacking);
    installed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::BlobId;

    fn id(n: u8) -> BundleId {
        BundleId(BlobId([n; 32]))
    }

    fn filled(dir: &Path, count: u8) -> BundleCache {
        prepare(dir).unwrap();
        (0..count).for_each(|n| fs::create_dir(dir.join(id(n).to_string())).unwrap());
        BundleCache::open(dir.to_owned(), false)
    }

    #[test]
    fn a_corrupt_download_is_retried_and_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("bundle");
        // Zeros are a valid empty archive, and ones are malformed.
        for byte in [0_u8, 1] {
            fs::write(path.with_extension("download"), [byte; 1024]).unwrap();
            assert!(matches!(
                install(id(0), &path, &Digest::default(), false),
                Err(FetchError::Temporary(_))
            ));
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn a_sweep_spares_held_and_recent_bundles() {
        let dir = tempfile::tempdir().unwrap();
        let cache = filled(dir.path(), 7);
        let present = || (0..7).filter(|n| cache.path(id(*n)).exists()).collect::<Vec<_>>();
        cache.sweep();
        assert_eq!(present().len(), 7);
        for (entry, n) in cache.entries().values().zip(0..) {
            *entry.released() -= RETAINED_FOR + Duration::from_secs(10 - n);
        }
        let _oldest = cache.hold(id(0));
        cache.sweep();
        assert_eq!(present(), [0, 3, 4, 5, 6]);
    }

    #[test]
    fn unsynced_bundles_are_dropped_after_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let path = filled(dir.path(), 1).path(id(0));
        fs::create_dir(path.with_extension("unpacking")).unwrap();
        BundleCache::open(dir.path().to_owned(), false);
        assert!(path.exists() && !path.with_extension("unpacking").exists());
        fs::write(dir.path().join(BOOT_ID), "earlier").unwrap();
        BundleCache::open(dir.path().to_owned(), false);
        assert!(!path.exists());
    }
}
