//! Records the files that a container has before any replica has run in it. Everything here blocks.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use super::copy;
use crate::{
    agents::removal,
    files::{
        disk::{dir::Dir, ignore_absent, nofollow},
        kept::{
            image::ImageDir,
            index::{Index, Original},
        },
    },
    save_format::content_hash,
};

/// Directories of an image that hold dependencies or caches. They are not read, and each build replaces them.
pub(super) const DERIVED: [&str; 11] = [
    "node_modules",
    ".venv",
    "venv",
    "site-packages",
    "__pycache__",
    ".cache",
    ".cargo",
    ".npm",
    ".nvm",
    ".pyenv",
    ".rustup",
];

/// The most bytes that are copied, apart from SQLite databases. Large files get only half, because a program is less likely to change them.
const MAX_COPIED_BYTES: u64 = 256 << 20;
const LARGE_BYTES: u64 = 1 << 20;

/// The image's files in the directories whose changes are kept.
pub(super) struct Originals {
    pub dirs: Vec<ImageDir>,
    pub index: Index,
    /// The directory with their copies, at the paths that they have in a save.
    pub copies: PathBuf,
    /// Whether the container is known to be unchanged.
    pub is_fresh: bool,
    copied_bytes: u64,
}

impl Originals {
    pub(super) fn read(copies: &Path) -> io::Result<Option<Self>> {
        let Some(dirs) = ImageDir::read_all(copies)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            dirs,
            index: Index::read(&Dir::open(copies)?)?,
            copies: copies.to_owned(),
            is_fresh: false,
            copied_bytes: 0,
        }))
    }

    pub(super) fn provide(
        copies: &Path,
        find: impl FnOnce() -> io::Result<Vec<ImageDir>>,
    ) -> io::Result<Self> {
        if let Some(known) = Self::read(copies)? {
            return Ok(known);
        }
        ignore_absent(removal::remove(copies))?;
        DirBuilder::new().recursive(true).mode(0o700).create(copies)?;
        let dirs = find()?;
        let mut originals = Self {
            dirs: Vec::new(),
            index: Index::default(),
            copies: copies.to_owned(),
            is_fresh: true,
            copied_bytes: 0,
        };
        let mut top = BTreeMap::new();
        for dir in &dirs {
            top.insert(dir.name.clone().into(), originals.add(dir, &dir.path, &dir.name)?);
        }
        originals.index.dirs.insert("".into(), top);
        originals.index.write(&Dir::open(copies)?)?;
        // The list marks the record as complete, and nothing changes the container before that.
        ImageDir::write_all(&dirs, copies)?;
        Ok(Self { dirs, ..originals })
    }

    /// Describes and copies the entry at `at`, which has `path` in a save.
    fn add(&mut self, place: &ImageDir, at: &Path, path: &Path) -> io::Result<Original> {
        match self.try_add(place, at, path) {
            // The program has the runner's user then, and cannot use it either.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(Original::Packages),
            added => added,
        }
    }

    fn try_add(&mut self, place: &ImageDir, at: &Path, path: &Path) -> io::Result<Original> {
        let found = at.symlink_metadata()?;
        let copy = self.copies.join(path);
        if found.is_symlink() {
            copy::entry(at, &copy)?;
            return Ok(Original::Link(fs::read_link(at)?.into()));
        }
        if found.is_file() {
            let hash = content_hash(File::open(at)?)?;
            // A copy is rarely needed, so a full disk must not stop the start.
            if self.takes(at, found.len()) && copy::entry(at, &copy).is_err() {
                ignore_absent(fs::remove_file(&copy))?;
            }
            return Ok(Original::File {
                size: found.len(),
                hash,
                is_executable: found.mode() & 0o100 != 0,
            });
        }
        if !found.is_dir() || DERIVED.iter().any(|name| path.ends_with(name)) {
            return Ok(Original::Packages);
        }
        let names = nofollow::list(&Dir::open(at)?.0)?;
        fs::create_dir(&copy)?;
        copy::set_access(&copy, &found)?;
        let mut entries = BTreeMap::new();
        for name in names {
            let inner = path.join(&name);
            if !place.excludes(&inner) {
                let original = self.add(place, &at.join(&name), &inner)?;
                entries.insert(name, original);
            }
        }
        self.index.dirs.insert(path.into(), entries);
        Ok(Original::Directory)
    }

    /// Whether a file is to be copied.
    fn takes(&mut self, at: &Path, bytes: u64) -> bool {
        let limit = MAX_COPIED_BYTES / if bytes > LARGE_BYTES { 2 } else { 1 };
        if self.copied_bytes + bytes <= limit {
            self.copied_bytes += bytes;
            return true;
        }
        File::open("/").is_ok_and(|root| nofollow::is_sqlite(&root, at.as_os_str()))
    }
}
