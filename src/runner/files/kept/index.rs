//! Describes the bundle in a replica's copy of the code, to tell the replica's files from the bundle's. Everything here blocks.
//!
//! A save omits each file that equals the bundle's, and has a link to [`DELETED`] for each entry that the replica has removed. The
//! index is saved too, so a save can be laid over any bundle without the one that it came from.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use rustix::fs::{FileType, readlinkat};
use serde::{Deserialize, Serialize};

use crate::{
    bundles::copy::PACKAGES,
    files::disk::{dir::Dir, nofollow},
    model::{BundleId, Generation, text::sanitize},
    save_format::content_hash,
};

const FILE: &str = "code.index";

/// Twice what the largest bundle needs.
const MAX_BYTES: u64 = 96 << 20;

/// The target of the link that stands for a deleted entry in a save.
pub(crate) const DELETED: &str = crate::model::save::DELETED_LINK;

/// The files that a note names. A replica's whole reason has 512 characters.
const NAMED: usize = 3;

/// The files of an SQLite database. The database itself is last.
const DATABASE_SUFFIXES: [&str; 4] = ["-shm", "-wal", "-journal", ""];

/// Whether a path in a save is that of an index.
pub(crate) fn is_saved_at(path: &Path) -> bool {
    let inner = path.strip_prefix(super::SAVED_FILES);
    inner.is_ok_and(|inner| inner.strip_prefix(super::image::IMAGE).unwrap_or(inner) == Path::new(FILE))
}

/// An entry of a bundle. This is a stored format: append variants, and never change one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Original {
    Directory,
    File {
        size: u64,
        hash: [u8; 32],
        is_executable: bool,
    },
    Link(OsString),
    /// A directory of dependencies, or an entry of an image that the runner cannot read. It is not saved, and each deploy replaces it.
    Packages,
}

/// This is a stored format, in postcard. A later version may append data to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    /// Absent during a deploy.
    pub(crate) bundle: Option<BundleId>,
    /// The entries of each directory, by its path.
    pub(crate) dirs: BTreeMap<OsString, BTreeMap<OsString, Original>>,
    /// The same for the entries that interrupted deploys may have changed.
    pub(crate) attempted: BTreeMap<OsString, BTreeMap<OsString, Vec<Original>>>,
    /// The paths that are the replica's even if they equal the bundle's: files that it wrote first, and directories of `keep_files`.
    pub(crate) own: BTreeSet<OsString>,
    /// The paths at which the replica's own database or kept file takes the place of the bundle's.
    pub(crate) hidden: BTreeSet<OsString>,
    /// The replica's files that were replaced when this bundle came, the generation of that deploy, and the bundle before it.
    pub(crate) replaced: BTreeSet<OsString>,
    pub(crate) generation: Generation,
    pub(crate) previous: Option<BundleId>,
}

/// The paths of all files of the SQLite database that `path` would belong to. The database itself is last.
pub(crate) fn database_files(path: &Path) -> [PathBuf; 4] {
    let path = path.as_os_str().as_bytes();
    let mut bases = DATABASE_SUFFIXES
        .iter()
        .filter_map(|suffix| path.strip_suffix(suffix.as_bytes()));
    let is_name =
        |base: &&[u8]| !matches!(base.rsplit(|byte| *byte == b'/').next(), Some(b"" | b"." | b".."));
    let base = bases.find(is_name).unwrap_or(path);
    DATABASE_SUFFIXES.map(|suffix| OsStr::from_bytes(&[base, suffix.as_bytes()].concat()).into())
}

/// Whether `keep_files` lists a path, one of its directories, or its database.
pub(crate) fn is_listed(kept: &[String], path: &Path) -> bool {
    kept.iter()
        .any(|one| path.starts_with(one) || database_files(path)[3] == Path::new(one))
}

pub(crate) fn name_of(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}

impl Index {
    pub(crate) fn of_bundle(id: BundleId, root: &Path) -> io::Result<Self> {
        let (mut dirs, mut pending) = (BTreeMap::new(), vec![PathBuf::new()]);
        while let Some(dir) = pending.pop() {
            let mut entries = BTreeMap::new();
            for entry in fs::read_dir(root.join(&dir))? {
                let entry = entry?;
                let (name, found) = (entry.file_name(), entry.metadata()?);
                let original = if found.is_symlink() {
                    Original::Link(fs::read_link(entry.path())?.into())
                } else if found.is_file() {
                    Original::File {
                        size: found.len(),
                        hash: content_hash(File::open(entry.path())?)?,
                        is_executable: found.mode() & 0o100 != 0,
                    }
                } else if name == PACKAGES {
                    Original::Packages
                } else {
                    pending.push(dir.join(&name));
                    Original::Directory
                };
                entries.insert(name, original);
            }
            dirs.insert(dir.into(), entries);
        }
        Ok(Self {
            bundle: Some(id),
            dirs,
            ..Self::default()
        })
    }

    /// The index in a replica's `files`, or an empty one.
    pub(crate) fn read(files: &Dir) -> io::Result<Self> {
        let (Some(file), mut bytes) = (files.file(FILE)?, Vec::new()) else {
            return Ok(Self::default());
        };
        file.take(MAX_BYTES).read_to_end(&mut bytes)?;
        // It may come from an uploaded archive.
        let is_name = |name: &OsString| !name.is_empty() && name_of(name.as_ref()) == name;
        let is_sound = |index: &Self| {
            index
                .dirs
                .values()
                .flat_map(BTreeMap::keys)
                .chain(index.attempted.values().flat_map(BTreeMap::keys))
                .all(is_name)
                && index
                    .dirs
                    .keys()
                    .chain(index.attempted.keys())
                    .all(|dir| dir.len() <= crate::archive::MAX_PATH_BYTES)
        };
        postcard::from_bytes(&bytes)
            .ok()
            .filter(is_sound)
            .ok_or_else(|| io::Error::other("`code.index` is damaged"))
    }

    pub(crate) fn write(&self, files: &Dir) -> io::Result<()> {
        files.write(FILE, &postcard::to_stdvec(self).map_err(io::Error::other)?)
    }

    pub(crate) fn get(&self, path: &Path) -> Option<&Original> {
        self.dirs.get(path.parent()?.as_os_str())?.get(path.file_name()?)
    }

    pub(crate) fn names(&self, dir: &Path) -> impl Iterator<Item = &OsString> + use<'_> {
        self.dirs
            .get(dir.as_os_str())
            .into_iter()
            .flat_map(BTreeMap::keys)
    }

    /// Whether a file or a link has the bundle's content. `parent` is its open directory.
    pub(crate) fn matches(&self, parent: &File, path: &Path) -> io::Result<bool> {
        let name = name_of(path);
        for original in self
            .versions(path)
            .filter(|_| !self.own.contains(path.as_os_str()))
        {
            let is_same = match original {
                Original::Link(target) => readlinkat(parent, name, Vec::new())
                    .is_ok_and(|found| found.as_bytes() == target.as_bytes()),
                Original::File {
                    size, hash: expected, ..
                } => match nofollow::open(parent, name, FileType::RegularFile)? {
                    Some((file, stat)) => {
                        stat.st_size as u64 == *size && content_hash(file.take(size + 1))? == *expected
                    }
                    None => false,
                },
                Original::Directory | Original::Packages => false,
            };
            if is_same {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The entries that interrupted deploys may have put at a path. The list is empty if they may only have removed it.
    pub(crate) fn attempts(&self, path: &Path) -> Option<&Vec<Original>> {
        self.attempted
            .get(path.parent()?.as_os_str())?
            .get(path.file_name()?)
    }

    pub(crate) fn versions(&self, path: &Path) -> impl Iterator<Item = &Original> + use<'_> {
        self.get(path)
            .into_iter()
            .chain(self.attempts(path).into_iter().flatten())
    }

    /// Whether a path belongs to an SQLite database of which the replica has written any file. Mixing the files of two versions
    /// [corrupts it](https://www.sqlite.org/howtocorrupt.html#_mispairing_database_files_and_hot_journals).
    pub(crate) fn is_own_database(&self, parent: &File, path: &Path) -> io::Result<bool> {
        let [_, log, journal, database] = database_files(path);
        if !nofollow::is_sqlite(parent, name_of(&database)) {
            return Ok(false);
        }
        for one in [&log, &journal, &database] {
            // Merely reading a database creates an empty log.
            let has_content = nofollow::stat(parent, name_of(one))?.is_some_and(|(_, stat)| stat.st_size > 0);
            if self.hidden.contains(one.as_os_str()) || has_content && !self.matches(parent, one)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether an entry, or anything below it, differs in another bundle.
    pub(crate) fn differs(&self, other: &Self, path: &Path) -> bool {
        self.get(path) != other.get(path)
            || !self.names(path).eq(other.names(path))
            || self.names(path).any(|name| self.differs(other, &path.join(name)))
    }

    /// The index that holds while the copy is changed to another bundle.
    pub(crate) fn during_change_to(&self, next: &Self) -> Self {
        let mut index = Self {
            bundle: None,
            generation: next.generation,
            previous: self.bundle.or(self.previous),
            ..self.clone()
        };
        for (dir, entries) in self.dirs.iter().chain(&next.dirs) {
            for name in entries.keys() {
                let path = Path::new(dir).join(name);
                if self.get(&path) != next.get(&path) {
                    let all = index
                        .attempted
                        .entry(dir.clone())
                        .or_default()
                        .entry(name.clone())
                        .or_default();
                    all.extend(next.get(&path).filter(|new| !all.contains(new)).cloned());
                }
            }
        }
        index
    }

    /// The notes about the files that both it and the bundle have.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> + use<> {
        let named = |paths: &BTreeSet<OsString>| {
            let name = |path: &OsString| sanitize(&path.to_string_lossy(), 40).replace([';', ':'], "?");
            let more = (paths.len() > NAMED).then(|| format!("and {} more", paths.len() - NAMED));
            (!paths.is_empty())
                .then(|| Vec::from_iter(paths.iter().take(NAMED).map(name).chain(more)).join(", "))
        };
        let replaced = named(&self.replaced).map(|paths| {
            format!(
                "the deploy replaced {paths}, and moved the replica's version to ../replaced/{}",
                self.generation
            )
        });
        let hidden = named(&self.hidden).map(|paths| {
            format!("the replica's own {paths} is used, and not the bundled one (see --prefer-bundle)")
        });
        replaced.into_iter().chain(hidden)
    }
}
