//! Unpacks an untrusted archive into a new directory.
//!
//! Symbolic links are created after all other entries, so nothing is ever written through one.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, BufReader, Read},
    os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt, lchown, symlink},
    path::{Component, Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tar::{Archive, Entry, EntryType, Header};

use super::{ArchiveError, BUFFER_BYTES, Budget, PERMISSION_BITS, link_stays_inside};
use crate::model::{MAX_BUNDLE_BYTES, is_in_image, save::MAX_SAVE_BYTES};

/// The most that may be read between two entries. The `tar` crate holds long names and extended headers in memory.
const MAX_HEADER_BYTES: u64 = 64 << 10;

/// The largest zstd window, as a power of two: 32 MiB. It bounds the decompressor's memory.
const MAX_WINDOW_LOG: u32 = 25;

/// The kind of content in an archive, which determines its limits and the permissions of its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A bundle. Everything is read-only for all users, and links must stay inside.
    Bundle,
    /// A state directory. Entries keep their permissions and modification times, and links may point anywhere.
    StateDirectory {
        /// The user and group that get the files.
        owner: Option<(u32, u32)>,
    },
    /// As a state directory, but entries keep their owners, as far as this process may set them.
    Image,
}

/// Creates the directory `to` and unpacks an archive into it. After an error, the caller removes what was written.
///
/// # Errors
/// When the archive is malformed, exceeds a limit or has a forbidden entry, or when a write fails.
pub fn unpack(from: impl Read, to: &Path, kind: Kind) -> Result<(), ArchiveError> {
    let left = Cell::new(MAX_HEADER_BYTES);
    let from = decompress(from).map_err(ArchiveError::Malformed)?;
    let mut archive = Archive::new(Limited { from, left: &left });
    let mut target = Target::create(to, kind)?;
    for entry in archive.entries().map_err(ArchiveError::Malformed)? {
        let mut entry = entry.map_err(ArchiveError::Malformed)?;
        left.set(entry.size());
        target.add(&mut entry)?;
        left.set(MAX_HEADER_BYTES);
    }
    target.finish()
}

/// An entry of an archive that is being read.
pub enum Item<'a> {
    /// A directory.
    Directory,
    /// A symbolic link, with its target.
    Link(PathBuf),
    /// A regular file.
    File {
        /// Whether anyone may execute it.
        is_executable: bool,
        /// Its size.
        bytes: u64,
        /// Its content, which need not be read.
        content: &'a mut dyn Read,
    },
}

/// Passes the directories, symbolic links and regular files of an archive to `each`, within the limits of a bundle.
///
/// # Errors
/// When the archive is malformed or exceeds a limit, or the error of `each`.
pub fn visit(
    from: impl Read,
    mut each: impl FnMut(&Path, Item<'_>) -> Result<(), ArchiveError>,
) -> Result<(), ArchiveError> {
    let left = Cell::new(MAX_HEADER_BYTES);
    let from = decompress(from).map_err(ArchiveError::Malformed)?;
    let mut archive = Archive::new(Limited { from, left: &left });
    let mut budget = Budget::new(MAX_BUNDLE_BYTES);
    for entry in archive.entries().map_err(ArchiveError::Malformed)? {
        let mut entry = entry.map_err(ArchiveError::Malformed)?;
        let path = inside(&entry.path().map_err(ArchiveError::Malformed)?)?;
        let link = entry.link_name().map_err(ArchiveError::Malformed)?;
        let link = link.map(|target| target.into_owned());
        let bytes = entry.size();
        budget.add(&path, link.as_deref(), bytes)?;
        left.set(bytes);
        match (entry.header().entry_type(), link) {
            (EntryType::Directory, _) => each(&path, Item::Directory)?,
            (EntryType::Symlink, Some(target)) => each(&path, Item::Link(target))?,
            (EntryType::Regular, _) => {
                let file = Item::File {
                    is_executable: entry.header().mode().is_ok_and(|mode| mode & 0o111 != 0),
                    bytes,
                    content: &mut entry,
                };
                each(&path, file)?;
            }
            _ => {}
        }
        // The content that `each` has not read is skipped before the next header.
        left.set(left.get() + MAX_HEADER_BYTES);
    }
    Ok(())
}

fn decompress<'a>(mut from: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    from.by_ref()
        .take(size_of::<Header>() as u64)
        .read_to_end(&mut start)?;
    let from = BufReader::with_capacity(128 << 10, io::Cursor::new(start.clone()).chain(from));
    Ok(match start[..] {
        // An archive begins with the name of a file, which may begin with any bytes.
        _ if is_tar_header(&start) => Box::new(from),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            let mut decoder = zstd::Decoder::with_buffer(from)?;
            decoder.window_log_max(MAX_WINDOW_LOG)?;
            Box::new(decoder)
        }
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(from)),
        _ => Box::new(from),
    })
}

fn is_tar_header(bytes: &[u8]) -> bool {
    if bytes.len() != size_of::<Header>() {
        return false;
    }
    let stored = Header::from_byte_slice(bytes);
    let mut computed = stored.clone();
    computed.set_cksum();
    stored.cksum().ok() == computed.cksum().ok()
}

/// A reader that fails after a number of bytes, which its owner can reset.
struct Limited<'a, R> {
    from: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::Error::other("the headers of an entry exceed 64 KiB"));
        }
        let read = self.from.by_ref().take(self.left.get()).read(buffer)?;
        self.left.set(self.left.get() - read as u64);
        Ok(read)
    }
}

/// `path` without `.` components, if it is relative and has no `..`.
fn inside(path: &Path) -> Result<PathBuf, ArchiveError> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    match parts.clone().all(|part| matches!(part, Component::Normal(_))) {
        true => Ok(parts.collect()),
        false => Err(ArchiveError::entry(path, "is absolute or contains `..`")),
    }
}

/// Copies about `size` bytes into an empty file, and returns their number. Long runs of zeros become holes.
fn copy_sparsely(size: u64, from: &mut impl Read, to: &File) -> io::Result<u64> {
    let (mut part, mut copied) = (Vec::with_capacity(size.min(BUFFER_BYTES) as usize), 0);
    while let read @ 1.. = from.take(BUFFER_BYTES).read_to_end(&mut part)? as u64 {
        if read == BUFFER_BYTES && part.chunks(4096).all(|page| page == [0; 4096]) {
            to.set_len(copied + read)?;
        } else {
            to.write_all_at(&part, copied)?;
        }
        copied += read;
        part.clear();
    }
    Ok(copied)
}

/// The permissions, the owner and the modification time that an entry gets.
#[derive(Clone, Copy)]
struct Access {
    mode: u32,
    owner: Option<(u32, u32)>,
    modified: Option<SystemTime>,
}

impl Kind {
    /// The access of a directory that has no entry in the archive.
    fn implied(self, mode: u32) -> Access {
        let (mode, owner) = match self {
            Self::Bundle => (0o555, None),
            Self::StateDirectory { owner } => (mode, owner),
            Self::Image => (mode, None),
        };
        Access {
            mode,
            owner,
            modified: None,
        }
    }

    fn access(self, header: &Header) -> io::Result<Access> {
        let mode = header.mode()? & PERMISSION_BITS;
        let mut access = self.implied(mode);
        match self {
            Self::Bundle if mode & 0o111 == 0 && !header.entry_type().is_dir() => access.mode = 0o444,
            Self::Image => access.owner = Some((header.uid()? as u32, header.gid()? as u32)),
            Self::Bundle | Self::StateDirectory { .. } => {}
        }
        let seconds = header.mtime().ok().filter(|_| self != Self::Bundle);
        access.modified = seconds.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
        Ok(access)
    }
}

/// The directory that is being filled.
struct Target<'a> {
    root: &'a Path,
    kind: Kind,
    budget: Budget,
    /// The directories that were created, with the modes that they get at the end.
    directories: BTreeMap<PathBuf, Access>,
    links: Vec<(PathBuf, PathBuf, Access)>,
}

impl<'a> Target<'a> {
    fn create(root: &'a Path, kind: Kind) -> Result<Self, ArchiveError> {
        let created = DirBuilder::new().mode(0o700).create(root);
        created.map_err(ArchiveError::io(root))?;
        Ok(Self {
            root,
            kind,
            budget: match kind {
                Kind::Bundle => Budget::new(MAX_BUNDLE_BYTES),
                Kind::StateDirectory { .. } | Kind::Image => Budget {
                    is_save: true,
                    ..Budget::new(MAX_SAVE_BYTES)
                },
            },
            directories: [(PathBuf::new(), kind.implied(0o700))].into(),
            links: Vec::new(),
        })
    }

    fn add(&mut self, entry: &mut Entry<'_, impl Read>) -> Result<(), ArchiveError> {
        let path = inside(&entry.path().map_err(ArchiveError::Malformed)?)?;
        let link = entry.link_name().map_err(ArchiveError::Malformed)?;
        let link = link.map(|target| target.into_owned());
        self.budget.add(&path, link.as_deref(), entry.size())?;
        let rules = match self.kind {
            // A program that starts as root may have given such files to the user that it changes to.
            Kind::StateDirectory { owner: None } if is_in_image(&path) => Kind::Image,
            kind => kind,
        };
        let access = rules.access(entry.header()).map_err(ArchiveError::Malformed)?;
        let kind = entry.header().entry_type();
        // `git archive` writes a global header, and `tar -c .` an entry for the directory itself.
        if kind == EntryType::XGlobalHeader || kind.is_dir() && path.as_os_str().is_empty() {
            return Ok(());
        }
        self.create_parents(&path)?;
        match (kind, link) {
            (EntryType::Directory, _) => self.create_directory(path, access),
            (EntryType::Regular, _) => self.create_file(&path, access, entry),
            (EntryType::Link, Some(original)) => {
                let linked = fs::hard_link(self.root.join(inside(&original)?), self.root.join(&path));
                linked.map_err(ArchiveError::io(&path))
            }
            (EntryType::Symlink, Some(target))
                if self.kind == Kind::Bundle && !link_stays_inside(&path, &target) =>
            {
                Err(ArchiveError::entry(
                    &path,
                    "is a link that may lead outside the bundle",
                ))
            }
            (EntryType::Symlink, Some(target)) => {
                self.links.push((path, target, access));
                Ok(())
            }
            _ => Err(ArchiveError::entry(
                &path,
                "is not a regular file, a directory or a link",
            )),
        }
    }

    fn create_parents(&mut self, path: &Path) -> Result<(), ArchiveError> {
        let parents = path.ancestors().skip(1);
        let missing: Vec<_> = parents
            .take_while(|parent| !self.directories.contains_key(*parent))
            .collect();
        for parent in missing.into_iter().rev() {
            self.budget.add(parent, None, 0)?;
            self.create_directory(parent.to_owned(), self.kind.implied(0o755))?;
        }
        Ok(())
    }

    fn create_directory(&mut self, path: PathBuf, access: Access) -> Result<(), ArchiveError> {
        if !self.directories.contains_key(&path) {
            fs::create_dir(self.root.join(&path)).map_err(ArchiveError::io(&path))?;
        }
        self.directories.insert(path, access);
        Ok(())
    }

    fn create_file(
        &self,
        path: &Path,
        access: Access,
        entry: &mut Entry<'_, impl Read>,
    ) -> Result<(), ArchiveError> {
        let file = File::create_new(self.root.join(path)).map_err(ArchiveError::io(path))?;
        let copied = copy_sparsely(entry.size(), entry, &file).map_err(ArchiveError::io(path))?;
        if copied != entry.size() {
            return Err(ArchiveError::entry(path, "is truncated"));
        }
        self.set_access(path, access)
    }

    fn set_access(&self, path: &Path, access: Access) -> Result<(), ArchiveError> {
        let at = self.root.join(path);
        if let Some(time) = access.modified {
            let set = File::open(&at).and_then(|file| file.set_modified(time));
            set.map_err(ArchiveError::io(path))?;
        }
        // A change of the owner clears the setuid and setgid bits.
        self.set_owner(path, access)?;
        fs::set_permissions(at, Permissions::from_mode(access.mode)).map_err(ArchiveError::io(path))
    }

    fn set_owner(&self, path: &Path, access: Access) -> Result<(), ArchiveError> {
        let Some((user, group)) = access.owner else {
            return Ok(());
        };
        match lchown(self.root.join(path), Some(user), Some(group)) {
            // A runner that is not root shares its user with the program.
            Err(error)
                if matches!(self.kind, Kind::Image | Kind::StateDirectory { owner: None })
                    && error.kind() == io::ErrorKind::PermissionDenied =>
            {
                Ok(())
            }
            changed => changed.map_err(ArchiveError::io(path)),
        }
    }

    fn finish(self) -> Result<(), ArchiveError> {
        for (path, target, access) in &self.links {
            symlink(target, self.root.join(path)).map_err(ArchiveError::io(path))?;
            self.set_owner(path, *access)?;
        }
        // The root comes last, so that no other user can enter before everything is in place.
        for (path, access) in self.directories.iter().rev() {
            self.set_access(path, *access)?;
        }
        Ok(())
    }
}
