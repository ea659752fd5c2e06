//! Copies and moves single entries between a container's directories, as far as the runner's user may. Everything here blocks.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink},
    path::Path,
};

use nix::unistd::Uid;

use crate::{
    archive::DIRECTORY_MODES,
    files::{
        disk::{dir::Dir, ignore_absent},
        kept::volumes::ignore_denied,
    },
};

/// Opens a directory in order to change it. A program that shares the runner's user may have made it read-only.
pub(super) fn open(path: &Path) -> io::Result<Dir> {
    let dir = Dir::open(path)?;
    let (found, user) = (dir.0.metadata()?, Uid::effective());
    if !user.is_root() && found.uid() == user.as_raw() && found.mode() & 0o700 != 0o700 {
        dir.0
            .set_permissions(Permissions::from_mode(found.mode() | 0o700))?;
    }
    Ok(dir)
}

/// Gives an entry the owner and the permissions of another.
pub(super) fn set_access(path: &Path, like: &Metadata) -> io::Result<()> {
    ignore_denied(lchown(path, Some(like.uid()), Some(like.gid())))?;
    if like.is_symlink() {
        return Ok(());
    }
    let mode = if like.is_dir() {
        like.mode() & DIRECTORY_MODES | 0o700
    } else {
        like.mode() & 0o777
    };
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
        io::copy(&mut File::open(from)?, &mut file)?;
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
