//! How far the events and timestamps of a file system can be trusted with writes through shared mappings.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::Path,
};

use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, fstatfs, statfs,
};
use rustix::fs::{AtFlags, Statx, StatxFlags, major, minor, statx};

/// `nix` lacks this constant with musl.
const XFS_SUPER_MAGIC: FsType = FsType(0x5846_5342);

/// The weaknesses of the file systems that have a replica's files.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FileSystems {
    /// overlayfs reports a file as closed while it is still mapped, and reports nothing when the mapping ends.
    pub closes_early: bool,
    /// On tmpfs, a page that is read through a mapping becomes writable at once, so the first write changes no timestamp.
    pub misses_first_writes: bool,
    /// Whether `fdatasync` may leave a mapped page writable. Otherwise the next write to it faults, which changes the file's times.
    pub keeps_pages_writable: bool,
}

impl FileSystems {
    /// A directory that cannot be examined counts as having every weakness. Blocks.
    pub(crate) fn of(roots: &[&Path]) -> Self {
        let mut all = Self::default();
        for root in roots {
            let kind = statfs(*root).ok().map(|found| found.filesystem_type());
            let protecting = [
                EXT4_SUPER_MAGIC,
                XFS_SUPER_MAGIC,
                BTRFS_SUPER_MAGIC,
                OVERLAYFS_SUPER_MAGIC,
            ];
            let is_overlay = kind.is_none_or(|kind| kind == OVERLAYFS_SUPER_MAGIC);
            all.closes_early |= is_overlay;
            all.keeps_pages_writable |= is_overlay && ignores_syncs(root) != Some(false);
            all.misses_first_writes |= kind.is_none_or(|kind| kind == TMPFS_MAGIC);
            all.keeps_pages_writable |= kind.is_none_or(|kind| !protecting.contains(&kind));
        }
        all
    }

    /// Whether the first write through a new mapping gives a file another change time, from this machine's clock. `found` must have
    /// been asked for `DIOALIGN`; see [`may_be_in_memory`].
    pub(crate) fn stamps_mapped_writes(self, found: &Statx) -> bool {
        !self.keeps_pages_writable
            && (!self.closes_early || found.stx_mask & StatxFlags::DIOALIGN.bits() != 0)
    }
}

/// Whether an overlay is [`volatile`](https://docs.kernel.org/filesystems/overlayfs.html#volatile-mount), as Podman's may be.
fn ignores_syncs(root: &Path) -> Option<bool> {
    let device = root.metadata().ok()?.dev();
    let device = format!("{}:{}", major(device), minor(device));
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let mount = mounts
        .lines()
        .find(|line| line.split(' ').nth(2) == Some(&device))?;
    Some(mount.split([' ', ',', '=']).any(|option| option == "volatile"))
}

/// Whether a file is on an overlay whose upper layer may be a tmpfs. Overlayfs hides that layer's type, but passes `statx` on to it,
/// and only a file system on a disk reports an alignment for direct I/O.
pub(crate) fn may_be_in_memory(file: &File) -> bool {
    let is_on_disk = || {
        let found = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN);
        found.is_ok_and(|found| found.stx_mask & StatxFlags::DIOALIGN.bits() != 0)
    };
    !fstatfs(file).is_ok_and(|found| found.filesystem_type() != OVERLAYFS_SUPER_MAGIC || is_on_disk())
}
