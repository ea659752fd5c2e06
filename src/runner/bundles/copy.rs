//! A placement's own, writable copy of its code, for an agent that does not keep its files.
//!
//! The copy is made in a directory that only the runner can enter, and is given to the agent's user when it is complete. It
//! lasts as long as the placement, or until the machine restarts, because nothing here is synced.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use super::{code::Code, kept_files::KeptFiles};
use crate::{agents::removal, files::disk::ownership::give, isolation::account::Account, machine::boot_id};

/// Larger files, such as models, are shared with the bundle and stay read-only. So are the files in [`PACKAGES`].
const LARGEST_COPIED: u64 = 32 << 20;
pub(crate) const PACKAGES: &str = "node_modules";

const COPY: &str = "code";

/// `quorate deploy` takes files that are newer than this marker for the agent's data.
const MARKER: &str = "code.boot-id";

/// The copy in a placement's directory, if it is complete. Blocks.
pub(crate) fn existing(home: &Path) -> Option<PathBuf> {
    fs::read_to_string(home.join(MARKER))
        .is_ok_and(|written| written == boot_id())
        .then(|| home.join(COPY))
}

/// Returns the copy of `code` in a placement's directory, and makes it if there is none. Blocks.
pub(super) fn provide(
    code: &Code,
    home: &Path,
    kept: KeptFiles<'_>,
    owner: Option<Account>,
) -> io::Result<PathBuf> {
    if let Some(copy) = existing(home) {
        return Ok(copy);
    }
    let copy = home.join(COPY);
    if copy.exists() {
        removal::remove(&copy)?;
    }
    DirBuilder::new().mode(0o700).create(&copy)?;
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        for path in code.list(&dir)?.iter().map(|name| dir.join(name)) {
            let from = code.locate(&path);
            // Any other directory may have parts in it.
            if from.symlink_metadata()?.is_dir() && !path.ends_with(PACKAGES) {
                DirBuilder::new().mode(0o755).create(copy.join(&path))?;
                give(&copy.join(&path), owner)?;
                pending.push(path);
            } else {
                entry(&from, &copy.join(path), owner, &|| false)?;
            }
        }
    }
    kept.link(&copy, |path| give(path, owner))?;
    give(&copy, owner)?;
    fs::write(home.join(MARKER), boot_id())?;
    Ok(copy)
}

/// Copies an entry of a bundle, with everything below it. A large file is shared unless it `is_data`. Blocks.
pub(crate) fn entry(
    from: &Path,
    to: &Path,
    owner: Option<Account>,
    is_data: &dyn Fn() -> bool,
) -> io::Result<()> {
    let mut pending = vec![(from.to_owned(), to.to_owned(), false)];
    while let Some((from, to, is_package)) = pending.pop() {
        let metadata = fs::symlink_metadata(&from)?;
        if metadata.is_dir() {
            DirBuilder::new().mode(0o755).create(&to)?;
            for one in fs::read_dir(&from)? {
                let name = one?.file_name();
                pending.push((
                    from.join(&name),
                    to.join(name),
                    is_package || from.ends_with(PACKAGES),
                ));
            }
        } else if metadata.is_symlink() {
            symlink(fs::read_link(&from)?, &to)?;
        } else if (is_package || metadata.len() > LARGEST_COPIED && !is_data())
            && fs::hard_link(&from, &to).is_ok()
        {
            continue;
        } else {
            fs::copy(&from, &to)?;
            fs::set_permissions(&to, Permissions::from_mode(metadata.mode() & 0o555 | 0o200))?;
        }
        give(&to, owner)?;
    }
    Ok(())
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
        let code = Code::whole(crate::model::BundleId(crate::model::BlobId([0; 32])), bundle);
        let copy = provide(&code, home, kept, None).unwrap();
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
            [read(&provide(&code, home, kept, None).unwrap()), read(bundle)],
            ["new", "old"]
        );
        fs::write(home.join("code.boot-id"), "earlier").unwrap();
        assert_eq!(read(&provide(&code, home, kept, None).unwrap()), "old");
    }
}
