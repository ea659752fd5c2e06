//! Copies and moves single entries between a container's directories, as far as the runner's user may. Everything here blocks.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink},
    path::Path,
};

use crate::{
    archive::PERMISSION_BITS,
    files::{
        disk::{ignore_absent, metadata},
        kept::volumes::ignore_denied,
    },
};

/// Gives an entry the owner and the permissions of another.
pub(super) fn set_access(path: &Path, like: &Metadata) -> io::Result<()> {
    ignore_denied(lchown(path, Some(like.uid()), Some(like.gid())))?;
    if like.is_symlink() {
        return Ok(());
    }
    let mode = like.mode() & PERMISSION_BITS | if like.is_dir() { 0o700 } else { 0 };
    ignore_denied(fs::set_permissions(path, Permissions::from_mode(mode)))
}

/// Copies a file or a link over any other.
pub(super) fn entry(from: &Path, to: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    // An image often lets its user write to a file, but not to the directory. Such a file is overwritten in place.
    ignore_denied(ignore_absent(fs::remove_file(to)))?;
    if found.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else {
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .custom_flags(nix::libc::O_NOFOLLOW)
            .open(to)?;
        let mut source = File::open(from)?;
        io::copy(&mut source, &mut file)?;
        ignore_denied(metadata::set_attributes(&file, &metadata::attributes(&source)?))?;
        ignore_denied(file.set_modified(found.modified()?))?;
    }
    set_access(to, &found)
}

/// Moves a file or a link over any other, also to another mount.
pub(super) fn transfer(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).or_else(|_| {
        entry(from, to)?;
        ignore_denied(fs::remove_file(from))
    })
}
