//! Reads entries through directory descriptors, while their owner may be changing them.

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::OpenOptionsExt},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, statat},
    io::Errno,
};

use crate::model::save::MAX_SAVE_ENTRIES;

/// The metadata that shows whether a file has changed. Programs cannot set the change time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub inode: u64,
    pub size: u64,
    pub changed: Duration,
}

impl Stamp {
    pub(crate) fn of(stat: &Stat) -> Self {
        Self {
            inode: stat.st_ino,
            size: stat.st_size as u64,
            changed: Duration::new(stat.st_ctime as u64, stat.st_ctime_nsec as u32),
        }
    }

    /// Whether each write since `since` gets another time. File systems round it, as in <https://git-scm.com/docs/racy-git>.
    pub(crate) fn is_settled(self, since: SystemTime) -> bool {
        let margin = Duration::from_millis(if self.changed.subsec_nanos() == 0 {
            2_000
        } else {
            50
        });
        let (changed, now) = (UNIX_EPOCH.checked_add(self.changed), SystemTime::now());
        // The clock may have been set back.
        changed.is_some_and(|changed| changed + margin < since.min(now) || changed > now + margin)
    }
}

pub(crate) fn open_root(root: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_DIRECTORY)
        .open(root)
}

/// Treats an entry as absent if it was removed, or replaced by another type. An event then follows.
pub(crate) fn present<T>(result: rustix::io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO) => Ok(None),
        other => Ok(Some(other?)),
    }
}

pub(crate) fn stat(parent: &File, name: &OsStr) -> io::Result<Option<(FileType, Stat)>> {
    let stat = present(statat(parent, name, AtFlags::SYMLINK_NOFOLLOW))?;
    Ok(stat.map(|stat| (FileType::from_raw_mode(stat.st_mode), stat)))
}

/// Opens an entry if it has this type.
pub(crate) fn open(parent: &File, name: &OsStr, kind: FileType) -> io::Result<Option<(File, Stat)>> {
    let mut flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    flags.set(OFlags::DIRECTORY, kind == FileType::Directory);
    let Some(file) = present(openat(parent, name, flags, Mode::empty()))? else {
        return Ok(None);
    };
    let stat = fstat(&file)?;
    Ok((FileType::from_raw_mode(stat.st_mode) == kind).then(|| (file.into(), stat)))
}

/// Opens the directory that has `path`, and returns it with the entry's name.
pub(crate) fn open_parent<'a>(root: &File, path: &'a Path) -> io::Result<Option<(File, &'a OsStr)>> {
    let mut parent = root.try_clone()?;
    for name in path.parent().into_iter().flatten() {
        let Some((next, _)) = open(&parent, name, FileType::Directory)? else {
            return Ok(None);
        };
        parent = next;
    }
    Ok(path.file_name().map(|name| (parent, name)))
}

/// The sorted names in a directory, up to one more than the limit.
pub(crate) fn list(dir: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in present(Dir::read_from(dir))?
        .into_iter()
        .flatten()
        .take(MAX_SAVE_ENTRIES + 3)
    {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        names.extend((!matches!(name, b"." | b"..")).then(|| OsStr::from_bytes(name).to_owned()));
    }
    names.sort_unstable();
    Ok(names)
}

/// Waits until a rename in this directory has queued its events.
///
/// A lookup can see that the old name is gone before inotify reports the new one, and the cut would have neither. The kernel holds the
/// directory's lock until it has queued both events, and reading the directory takes that lock.
pub(crate) fn await_renames(dir: &File) -> io::Result<()> {
    present(Dir::read_from(dir))?.and_then(|mut entries| entries.read());
    Ok(())
}

/// Whether a file is the [WAL index](https://www.sqlite.org/walformat.html) of the SQLite database next to it. It is always mapped,
/// and SQLite rebuilds it after a crash.
pub(crate) fn is_sqlite_index(parent: &File, name: &OsStr) -> bool {
    let database = name.as_bytes().strip_suffix(b"-shm").map(OsStr::from_bytes);
    database.is_some_and(|name| is_sqlite(parent, name))
}

/// Whether a file starts with the [header](https://www.sqlite.org/fileformat.html#magic_header_string) of an SQLite database.
pub(crate) fn is_sqlite(parent: &File, name: &OsStr) -> bool {
    let database =
        Some(name).filter(|name| matches!(stat(parent, name), Ok(Some((FileType::RegularFile, _)))));
    let (file, mut header) = (
        database.and_then(|name| open(parent, name, FileType::RegularFile).ok()?),
        [0; 16],
    );
    file.is_some_and(|(mut file, _)| file.read_exact(&mut header).is_ok() && header == *b"SQLite format 3\0")
}
