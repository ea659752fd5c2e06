//! A placement's own, writable copy of its code.
//!
//! The copy is made in a directory that only the runner can enter, and is given to the agent's user when it is complete. It
//! lasts as long as the placement, or until the machine restarts, because nothing here is synced.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown, symlink},
    path::{Path, PathBuf},
};

use super::kept_files::KeptFiles;
use crate::{
    machine::boot_id,
    runner::{agents::removal, isolation::account::Account},
};

/// Larger files, such as models, are shared with the bundle and stay read-only. So are the files in `node_modules`.
const LARGEST_COPIED: u64 = 32 << 20;

/// Returns the copy of `bundle` in a placement's directory, and makes it if there is none. Blocks.
pub(super) fn provide(
    bundle: &Path,
    home: &Path,
    kept: KeptFiles<'_>,
    owner: Option<Account>,
) -> io::Result<PathBuf> {
    // `quorate deploy` takes files that are newer than the marker for the agent's data.
    let (copy, marker) = (home.join("code"), home.join("code.boot-id"));
    if fs::read_to_string(&marker).is_ok_and(|written| written == boot_id()) {
        return Ok(copy);
    }
    if copy.exists() {
        removal::remove(&copy)?;
    }
    let give = |path: &Path| owner.map_or(Ok(()), |owner| lchown(path, Some(owner.user), Some(owner.group)));
    DirBuilder::new().mode(0o700).create(&copy)?;
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let is_shared = dir.iter().any(|name| name == "node_modules");
        for entry in fs::read_dir(bundle.join(&dir))? {
            let path = dir.join(entry?.file_name());
            let (from, to) = (bundle.join(&path), copy.join(&path));
            let metadata = fs::symlink_metadata(&from)?;
            if metadata.is_dir() {
                DirBuilder::new().mode(0o755).create(&to)?;
                pending.push(path);
            } else if metadata.is_symlink() {
                symlink(fs::read_link(&from)?, &to)?;
            } else if (is_shared || metadata.len() > LARGEST_COPIED) && fs::hard_link(&from, &to).is_ok() {
                continue;
            } else {
                fs::copy(&from, &to)?;
                fs::set_permissions(&to, Permissions::from_mode(metadata.mode() & 0o555 | 0o200))?;
            }
            give(&to)?;
        }
    }
    kept.link(&copy, give)?;
    give(&copy)?;
    fs::write(marker, boot_id())?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_its_changes_until_a_reboot_and_the_bundle_gets_none() {
        let (bundle, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (bundle, home) = (bundle.path(), home.path());
        fs::create_dir(bundle.join("node_modules")).unwrap();
        for (name, mode) in [("data.db", 0o444), ("run", 0o555), ("node_modules/lib.js", 0o444)] {
            fs::write(bundle.join(name), "old").unwrap();
            fs::set_permissions(bundle.join(name), Permissions::from_mode(mode)).unwrap();
        }
        symlink("data.db", bundle.join("alias")).unwrap();
        let kept = KeptFiles {
            paths: &[],
            state_dir: home,
        };
        let copy = provide(bundle, home, kept, None).unwrap();
        let found = |name| {
            fs::metadata(copy.join(name))
                .map(|file| (file.mode() & 0o777, file.nlink()))
                .unwrap()
        };
        assert_eq!(
            ["data.db", "run", "node_modules/lib.js"].map(found),
            [(0o644, 1), (0o755, 1), (0o444, 2)]
        );
        fs::write(copy.join("alias"), "new").unwrap();
        let read = |dir: &Path| fs::read_to_string(dir.join("data.db")).unwrap();
        assert_eq!(
            [read(&provide(bundle, home, kept, None).unwrap()), read(bundle)],
            ["new", "old"]
        );
        fs::write(home.join("code.boot-id"), "earlier").unwrap();
        assert_eq!(read(&provide(bundle, home, kept, None).unwrap()), "old");
    }
}
