//! Copies a state directory into a tar archive. Everything here blocks.
//!
//! The directory belongs to the agent, and the runner may be root. Each entry is therefore opened relative to its parent, and no
//! link is followed. Sockets, pipes and devices are left out.

use std::{
    ffi::{CStr, OsStr},
    fs::File,
    io::{self, BufWriter},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::Path,
};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};

use crate::{
    archive::{ArchiveError, Attributes, Packer},
    model::{MAX_ARCHIVE_ENTRIES, MAX_STATE_DIR_BYTES},
};

/// The deepest nesting of directories. Each level holds an open file.
const MAX_DEPTH: usize = 100;

/// Archives a directory that no process is changing into a new file.
pub(crate) fn write(dir: &Path, to: &Path) -> Result<(), ArchiveError> {
    let failed = ArchiveError::io::<io::Error>(dir);
    let file = File::options().write(true).create_new(true).mode(0o600).open(to);
    let out = BufWriter::with_capacity(256 << 10, file.map_err(&failed)?);
    let root = File::options()
        .read(true)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(dir);
    let root = root.map_err(&failed)?;
    let mut walk = Walk {
        packer: Packer::new(out, MAX_STATE_DIR_BYTES),
        owner: root.metadata().map_err(&failed)?.uid(),
    };
    walk.add_children(&root, Path::new(""))?;
    let out = walk.packer.finish().map_err(&failed)?;
    out.into_inner()
        .map(drop)
        .map_err(|error| failed(error.into_error()))
}

struct Walk {
    packer: Packer<BufWriter<File>>,
    owner: u32,
}

impl Walk {
    fn add_children(&mut self, dir: &File, path: &Path) -> Result<(), ArchiveError> {
        let entries = Dir::read_from(dir).map_err(ArchiveError::io(path))?;
        let names = entries.map(|entry| entry.map(|entry| entry.file_name().to_owned()));
        // With `.` and `..`, and one more so that the packer notices the excess.
        let names: Result<Vec<_>, _> = names.take(MAX_ARCHIVE_ENTRIES + 3).collect();
        let mut names = names.map_err(ArchiveError::io(path))?;
        names.retain(|name| !matches!(name.to_bytes(), b"." | b".."));
        names.sort_unstable();
        names
            .iter()
            .try_for_each(|name| self.add(dir, name, &path.join(OsStr::from_bytes(name.to_bytes()))))
    }

    fn add(&mut self, parent: &File, name: &CStr, path: &Path) -> Result<(), ArchiveError> {
        let found = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).map_err(ArchiveError::io(path))?;
        match FileType::from_raw_mode(found.st_mode) {
            FileType::Directory | FileType::RegularFile => {}
            FileType::Symlink => {
                let target = readlinkat(parent, name, Vec::new()).map_err(ArchiveError::io(path))?;
                return self
                    .packer
                    .link(path, OsStr::from_bytes(target.to_bytes()).as_ref());
            }
            _ => return Ok(()),
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(parent, name, flags, Mode::empty()).map_err(ArchiveError::io(path))?);
        let found = file.metadata().map_err(ArchiveError::io(path))?;
        let attributes = Attributes {
            mode: found.mode(),
            modified: found.mtime().try_into().unwrap_or(0),
        };
        let problem = if found.is_dir() && path.components().count() > MAX_DEPTH {
            "is nested more than 100 directories deep"
        } else if found.is_dir() {
            self.packer.directory(path, attributes)?;
            return self.add_children(&file, path);
        } else if found.nlink() > 1 && found.uid() != self.owner {
            "is a hard link to another user's file"
        } else {
            return self.packer.file(path, attributes, found.len(), file);
        };
        let path = path.to_owned();
        Err(ArchiveError::Entry { path, problem })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::{fs::symlink, net::UnixListener},
    };

    use super::*;
    use crate::{
        archive::{Kind, unpack},
        model::error_chain,
    };

    #[test]
    fn files_and_links_come_back_and_no_link_is_followed() {
        let home = tempfile::tempdir().unwrap();
        let (dir, restored) = (home.path().join("state"), home.path().join("restored"));
        let odd = OsStr::from_bytes(b"sub/not \xff text");
        fs::create_dir_all(dir.join("sub")).unwrap();
        fs::write(dir.join(odd), "kept").unwrap();
        symlink("/etc", dir.join("outside")).unwrap();
        let _socket = UnixListener::bind(dir.join("socket")).unwrap();
        let [archive, again] = ["archive.tar", "again.tar"].map(|name| home.path().join(name));
        write(&dir, &archive).unwrap();
        write(&dir, &again).unwrap();
        assert_eq!(fs::read(&archive).unwrap(), fs::read(&again).unwrap());
        unpack(
            File::open(&archive).unwrap(),
            &restored,
            Kind::StateDirectory { owner: None },
        )
        .unwrap();
        assert_eq!(fs::read(restored.join(odd)).unwrap(), b"kept");
        assert_eq!(
            fs::read_link(restored.join("outside")).unwrap(),
            Path::new("/etc")
        );
        assert_eq!(fs::read_dir(restored).unwrap().count(), 2);
    }

    #[test]
    fn a_directory_over_the_limit_is_rejected() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("state");
        fs::create_dir(&dir).unwrap();
        File::create(dir.join("sparse"))
            .unwrap()
            .set_len(MAX_STATE_DIR_BYTES + 1)
            .unwrap();
        let error = write(&dir, &home.path().join("archive.tar")).unwrap_err();
        assert_eq!(error_chain(&error), "the files exceed the limit of 1024 MiB");
    }
}
