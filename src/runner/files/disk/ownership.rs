//! Gives a state directory to the user of its replica's next process.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt, fchown, lchown},
    },
    path::Path,
};

use nix::unistd::{Gid, Uid};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, chownat, fchmod, openat, statat};

use crate::isolation::account::Account;

/// Each level holds two open files. Entries below keep their owner; such a directory cannot be saved either.
const MAX_DEPTH: usize = 128;

/// Gives a new entry to the agent's user, if it has one. It follows no link. Blocks.
pub(crate) fn give(path: &Path, to: Option<Account>) -> io::Result<()> {
    to.map_or(Ok(()), |to| lchown(path, Some(to.user), Some(to.group)))
}

/// Changes the owner of all entries that the directory's owner has. It follows no link. Blocks.
pub(crate) fn hand_over(dir: &Path, to: Option<Account>) -> io::Result<()> {
    let to = to.map_or_else(
        || (Uid::effective().as_raw(), Gid::effective().as_raw()),
        |to| (to.user, to.group),
    );
    let root = File::options()
        .read(true)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(dir)?;
    let from = root.metadata()?.uid();
    if from == to.0 {
        return Ok(());
    }
    change_children(&root, from, to, MAX_DEPTH)?;
    // Last, so that the next attempt completes an interrupted one.
    fchown(&root, Some(to.0), Some(to.1))
}

/// Changes the owner of all entries of a user below a directory. It follows no link. Blocks.
pub(crate) fn hand_over_below(dir: &Path, from: u32, to: Account) -> io::Result<()> {
    change_children(
        &super::nofollow::open_root(dir)?,
        from,
        (to.user, to.group),
        MAX_DEPTH,
    )
}

fn change_children(dir: &File, from: u32, to: (u32, u32), depth: usize) -> io::Result<()> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let found = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if FileType::from_raw_mode(found.st_mode) == FileType::Directory && depth > 0 {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            change_children(
                &openat(dir, name, flags, Mode::empty())?.into(),
                from,
                to,
                depth - 1,
            )?;
        }
        // It may be a link to a file of a bundle, which other agents run too.
        let is_shared = from == Uid::effective().as_raw()
            && found.st_nlink > 1
            && matches!(found.st_mode, 0o100_444 | 0o100_555);
        if found.st_uid == from && !is_shared {
            let (user, group) = (rustix::fs::Uid::from_raw(to.0), rustix::fs::Gid::from_raw(to.1));
            chownat(dir, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
            // That has cleared a file's setuid and setgid bits.
            if found.st_mode & 0o6000 != 0
                && let Some((file, now)) =
                    super::nofollow::open(dir, OsStr::from_bytes(name.to_bytes()), FileType::RegularFile)?
                && now.st_uid == to.0
            {
                fchmod(file, Mode::from_raw_mode(found.st_mode))?;
            }
        }
    }
    Ok(())
}
