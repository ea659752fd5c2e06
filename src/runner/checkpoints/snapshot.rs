//! Copies a state directory into a tar archive, and cuts the archive into content-defined chunks. Everything here blocks.
//!
//! The directory belongs to the agent, and the runner may be root. Each entry is therefore opened relative to its parent, and no
//! link is followed. Sockets, pipes and devices are left out.

use std::{
    ffi::{CStr, OsStr},
    fs::{self, File},
    io::{self, BufWriter, Read},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use fastcdc::v2020::FastCDC;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};

use super::{flush::Flush, freeze::Frozen};
use crate::{
    archive::{ArchiveError, Attributes, Packer, digest_during},
    model::{Blob, MAX_ARCHIVE_ENTRIES, MAX_CHUNK_BYTES, MAX_STATE_DIR_BYTES, digest::Digest, error_chain},
};

const MIN_CHUNK_BYTES: u32 = 192 << 10;
const AVERAGE_CHUNK_BYTES: u32 = 512 << 10;

/// The part of an archive that is in memory while it is cut.
const WINDOW_BYTES: usize = 2 * MAX_CHUNK_BYTES as usize;

/// The deepest nesting of directories. Each level holds an open file.
const MAX_DEPTH: usize = 100;

/// An archive of a state directory. Its file is deleted when this is dropped, unless it has been moved.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub path: PathBuf,
    pub blob: Blob,
    pub chunks: Vec<Blob>,
    /// Writes the archived state of the directory to its own disk.
    pub flush: Option<Flush>,
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

impl Snapshot {
    /// Archives `dir` into a new file next to it. The processes below `shims` are stopped during the copy.
    ///
    /// # Errors
    /// Why it failed, for the replica's reason.
    pub(super) fn take(dir: &Path, shims: Option<Vec<i32>>) -> Result<Self, String> {
        let mut snapshot = Self {
            // An earlier copy may still be running, if its save was cancelled.
            path: dir.with_extension(format!("{:016x}.tar", rand::random::<u64>())),
            blob: Digest::default().finish(),
            chunks: Vec::new(),
            flush: None,
        };
        let frozen = shims.as_deref().map(Frozen::new).transpose()?;
        write(dir, &snapshot.path).map_err(|error| error_chain(&error))?;
        snapshot.flush = Some(Flush::prepare(dir).map_err(|error| format!("cannot open it: {error}"))?);
        drop(frozen);
        snapshot
            .cut()
            .map_err(|error| format!("cannot read its archive: {error}"))?;
        Ok(snapshot)
    }

    fn cut(&mut self) -> io::Result<()> {
        let (whole, chunks) = digest_during(&self.path, || File::open(&self.path).and_then(chunks_of));
        (self.blob, self.chunks) = (whole?, chunks?);
        Ok(())
    }
}

/// Cuts at the same offsets as fastcdc's `StreamCDC`, which copies its whole buffer for every chunk.
fn chunks_of(mut archive: impl Read) -> io::Result<Vec<Blob>> {
    let (mut window, mut chunks) = (Vec::<u8>::with_capacity(WINDOW_BYTES), Vec::new());
    loop {
        let room = WINDOW_BYTES - window.len();
        let is_last = archive.by_ref().take(room as u64).read_to_end(&mut window)? < room;
        // Unless the largest chunk fits, the end of the window could be mistaken for a boundary.
        let needed = if is_last { 1 } else { MAX_CHUNK_BYTES as usize };
        let chunker = FastCDC::new(&window, MIN_CHUNK_BYTES, AVERAGE_CHUNK_BYTES, MAX_CHUNK_BYTES);
        let mut start = 0;
        while window.len() - start >= needed {
            let (_, end) = chunker.cut(start, window.len() - start);
            let mut digest = Digest::default();
            digest.update(&window[start..end]);
            chunks.push(digest.finish());
            start = end;
        }
        if is_last {
            return Ok(chunks);
        }
        drop(chunker);
        window.drain(..start);
    }
}

/// Archives a directory that no process is changing into a new file.
pub(super) fn write(dir: &Path, to: &Path) -> Result<(), ArchiveError> {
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
    use std::os::unix::{fs::symlink, net::UnixListener};

    use fastcdc::v2020::StreamCDC;
    use rand::RngCore;

    use super::*;
    use crate::{
        archive::{Kind, unpack},
        model::digest,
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
        let snapshot = Snapshot::take(&dir, None).unwrap();
        assert_eq!(Snapshot::take(&dir, None).unwrap().blob, snapshot.blob);
        unpack(
            File::open(&snapshot.path).unwrap(),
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
    fn an_insertion_changes_only_the_chunks_around_it() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("state");
        let mut data = vec![0; 12 << 20];
        <rand::rngs::SmallRng as rand::SeedableRng>::seed_from_u64(1).fill_bytes(&mut data);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("large"), data).unwrap();
        let before = Snapshot::take(&dir, None).unwrap();
        fs::write(dir.join("a file that sorts first"), "shifts the rest").unwrap();
        let after = Snapshot::take(&dir, None).unwrap();
        let new = after.chunks.iter().filter(|chunk| !before.chunks.contains(chunk));
        assert!(after.chunks.len() > 10 && new.count() <= 3);
    }

    #[test]
    fn chunks_match_those_of_the_streaming_chunker() {
        let mut data = vec![0_u8; 10 << 20];
        // The zeros at the end give a chunk of the largest size.
        <rand::rngs::SmallRng as rand::SeedableRng>::seed_from_u64(1).fill_bytes(&mut data[..6 << 20]);
        for size in [0, 1, WINDOW_BYTES, data.len() - 1] {
            let data = &data[..size];
            let expected: Vec<_> =
                StreamCDC::new(data, MIN_CHUNK_BYTES, AVERAGE_CHUNK_BYTES, MAX_CHUNK_BYTES)
                    .map(|chunk| digest::of(chunk.unwrap().data.as_slice()).unwrap())
                    .collect();
            assert_eq!(chunks_of(data).unwrap(), expected, "{size} bytes");
        }
    }

    #[test]
    fn a_directory_over_the_limit_leaves_no_archive() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("state");
        fs::create_dir(&dir).unwrap();
        File::create(dir.join("sparse"))
            .unwrap()
            .set_len(MAX_STATE_DIR_BYTES + 1)
            .unwrap();
        assert_eq!(
            Snapshot::take(&dir, None).unwrap_err(),
            "the files exceed the limit of 1024 MiB"
        );
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
    }
}
