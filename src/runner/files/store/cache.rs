//! Bounds the saved directories that no placement uses. They stay so that a restart, a wake or a move back need not download them.
//!
//! The managers have all that is in them, so any of them can be deleted at any time. All functions block.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{StateStore, marker::Marker, unused_marker};
use crate::{agents::removal, files::disk::ignore_absent};

const MAX_DIRECTORIES: usize = 1024;
const MAX_AGE: Duration = Duration::from_secs(7 * 86_400);

/// The cache gives way while less than a tenth of the disk is free, up to this size.
const MAX_RESERVE: u64 = 5 << 30;

/// A directory that was released this recently is probably about to be used again, and gives way only to a download.
const RECENT: Duration = Duration::from_secs(5);

/// A saved directory that no placement uses.
pub(crate) struct Cached {
    pub entry: PathBuf,
    pub marker: Marker,
    /// The time since its placement ended.
    pub age: Duration,
}

impl Cached {
    fn bytes(&self) -> u64 {
        self.marker.last_save.as_ref().map_or(0, |save| save.bytes)
    }
}

/// The room on a disk.
#[derive(Debug, Clone, Copy)]
struct Room {
    bytes: u64,
    free_bytes: u64,
    lacks_inodes: bool,
}

impl Room {
    fn of(dir: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(dir)?;
        Ok(Self {
            bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            lacks_inodes: disk.f_favail < disk.f_files / 10,
        })
    }

    /// Whether a cache of this size leaves enough room once `needed` bytes are taken. It never has more than is free, so that a
    /// program which writes quickly finds room until the next check.
    fn allows(self, cached: u64, needed: u64) -> bool {
        let reserve = MAX_RESERVE.min(self.bytes / 10);
        !self.lacks_inodes && self.free_bytes.saturating_sub(needed) >= reserve.max(cached)
    }
}

impl StateStore {
    /// The cached directories, oldest first.
    pub(crate) fn cached(&self) -> Vec<Cached> {
        let describe = |entry: PathBuf| {
            let marker = unused_marker(&entry).filter(|marker| !marker.dirty)?;
            let age = entry
                .metadata()
                .ok()?
                .modified()
                .ok()?
                .elapsed()
                .unwrap_or_default();
            Some(Cached { entry, marker, age })
        };
        let mut all = Vec::from_iter(self.unclaimed().into_iter().filter_map(describe));
        all.sort_by_key(|one| std::cmp::Reverse(one.age));
        all
    }

    /// The size of all cached directories.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.cached().iter().map(Cached::bytes).sum()
    }

    /// Deletes the oldest directories until the cache is within its bounds, and `needed` more bytes fit. Returns whether it
    /// deleted any.
    pub(crate) fn trim(&self, needed: u64) -> bool {
        let all = self.cached();
        let mut bytes: u64 = all.iter().map(Cached::bytes).sum();
        let mut evicted = 0;
        for one in &all {
            let has_room = Room::of(&self.replicas).is_ok_and(|room| room.allows(bytes, needed));
            let may_stay = has_room || needed == 0 && one.age < RECENT;
            if may_stay && all.len() - evicted <= MAX_DIRECTORIES && one.age < MAX_AGE {
                break;
            }
            self.evict(one);
            bytes -= one.bytes();
            evicted += 1;
        }
        evicted > 0
    }

    /// Deletes a cached directory, unless a placement has claimed it meanwhile.
    pub(crate) fn evict(&self, cached: &Cached) {
        let evict = || {
            let lock = self.lock();
            if unused_marker(&cached.entry).as_ref() != Some(&cached.marker) {
                return Ok(());
            }
            // The deletion may take long, and its replica may return meanwhile.
            let trash = self.evicted().join(format!("{:016x}", rand::random::<u64>()));
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(self.evicted())?;
            fs::rename(&cached.entry, &trash)?;
            drop(lock);
            removal::remove(&trash)
        };
        if let Err(error) = ignore_absent(evict()) {
            tracing::warn!(dir = %cached.entry.display(), %error, "cannot delete a cached directory");
        }
    }

    /// Deletes the cached directories that `is_unwanted` selects by their markers.
    pub(crate) fn evict_all(&self, is_unwanted: impl Fn(&Marker) -> bool) {
        let all = self.cached();
        all.iter()
            .filter(|one| is_unwanted(&one.marker))
            .for_each(|one| self.evict(one));
    }

    /// Completes the deletions that the end of a runner has interrupted.
    pub(crate) fn finish_evictions(&self) -> io::Result<()> {
        ignore_absent(removal::remove(&self.evicted()))
    }

    fn evicted(&self) -> PathBuf {
        self.replicas.with_file_name("evicted")
    }
}

#[cfg(test)]
mod tests {
    use super::{super::marker::LastSave, *};
    use crate::{
        files::disk::DIR,
        model::{AgentId, ReplicaId},
    };

    #[test]
    fn the_cache_takes_no_more_than_is_free_and_leaves_a_reserve() {
        let disk = |free_bytes| Room {
            bytes: 1000,
            free_bytes,
            lacks_inodes: false,
        };
        assert!(disk(500).allows(500, 0) && disk(500).allows(10, 400));
        assert!(!disk(500).allows(501, 0) && !disk(500).allows(10, 401) && !disk(99).allows(1, 0));
    }

    #[test]
    fn only_saved_directories_without_a_placement_give_way() {
        let agents = tempfile::tempdir().unwrap();
        let store = StateStore::new(agents.path());
        let leave = |ordinal: u32, dirty, is_released| {
            let home = agents.path().join(format!("home-{ordinal}"));
            let entry = store
                .claim(
                    &home,
                    ReplicaId {
                        agent: AgentId(1),
                        ordinal,
                    },
                )
                .unwrap();
            fs::create_dir(entry.join(DIR)).unwrap();
            let last_save = Some(LastSave {
                id: "id".into(),
                bytes: 1,
            });
            Marker {
                dirty,
                last_save,
                ..Marker::default()
            }
            .write(&entry)
            .unwrap();
            if is_released {
                store.release(&home).unwrap();
            }
            entry
        };
        let all = [
            leave(1, false, true),
            leave(2, true, true),
            leave(3, false, false),
        ];
        assert_eq!(store.cached_bytes(), 1);
        assert!(!store.trim(0));
        assert_eq!(all.each_ref().map(|entry| entry.exists()), [true; 3]);
        assert!(store.trim(u64::MAX));
        assert_eq!(all.each_ref().map(|entry| entry.exists()), [false, true, true]);
        // A scan skips the claimed entry. The next runner has no record of the claim, and finds its owner on the disk.
        assert_eq!(store.unclaimed(), [all[1].clone()]);
        assert!(!StateStore::new(agents.path()).trim(u64::MAX));
    }
}
