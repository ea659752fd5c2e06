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
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::fs::{FileType, readlinkat};
use serde::{Deserialize, Serialize};

use crate::{
    bundles::{code::Code, copy::PACKAGES},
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
    /// A directory of dependencies, or an entry of an image that the runner cannot read. It is not saved, and a deploy may replace it.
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
    /// Appended to the encoding of the other fields, where runners before version 0.5 ignore it.
    #[serde(skip)]
    pub(crate) origins: Origins,
}

/// Where and when the entries of a bundle came from. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origins {
    /// The entries that are bundles of their own.
    pub(crate) parts: BTreeMap<OsString, BundleId>,
    /// When the replica got its first bundle, in seconds since the Unix epoch, and when it got each file that has changed since.
    /// A bundle has no times, and its files must have the same ones in every container.
    first: u64,
    changed: BTreeMap<OsString, u64>,
}

impl Origins {
    /// The modification time of a bundled file.
    pub(crate) fn time_of(&self, path: &Path) -> Option<SystemTime> {
        let seconds = self.changed.get(path.as_os_str()).unwrap_or(&self.first);
        UNIX_EPOCH
            .checked_add(Duration::from_secs(*seconds))
            .filter(|_| *seconds != 0)
    }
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

/// Describes an entry of an unpacked bundle.
fn describe(path: &Path) -> io::Result<Original> {
    let found = path.symlink_metadata()?;
    Ok(if found.is_symlink() {
        Original::Link(fs::read_link(path)?.into())
    } else if found.is_file() {
        Original::File {
            size: found.len(),
            hash: content_hash(File::open(path)?)?,
            is_executable: found.mode() & 0o100 != 0,
        }
    } else if path.ends_with(PACKAGES) {
        Original::Packages
    } else {
        Original::Directory
    })
}

impl Index {
    /// Describes unpacked code. The files that it shares with `old` keep their times, and its unchanged parts are not read.
    pub(crate) fn of_bundle(code: &Code, old: &Self) -> io::Result<Self> {
        let mut index = Self {
            bundle: Some(code.id),
            ..Self::default()
        };
        let mut pending = vec![PathBuf::new()];
        while let Some(dir) = pending.pop() {
            let mut entries = BTreeMap::new();
            for name in code.list(&dir)? {
                let path = dir.join(&name);
                if let Some(part) = code.part_at(&path) {
                    index.origins.parts.insert(path.clone().into(), part);
                }
                let original = match old.get(&path) {
                    Some(known) if old.has_same_part(&index, &path) && *known != Original::Directory => {
                        known.clone()
                    }
                    _ => describe(&code.locate(&path))?,
                };
                if original == Original::Directory {
                    pending.push(path);
                }
                entries.insert(name, original);
            }
            index.dirs.insert(dir.into(), entries);
        }
        index.inherit_times(old);
        Ok(index)
    }

    fn inherit_times(&mut self, old: &Self) {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        if old.origins.first == 0 {
            self.origins.first = now;
            return;
        }
        self.origins.first = old.origins.first;
        // Python takes a file with the same size and second for the source of its cached bytecode.
        let latest = old
            .origins
            .changed
            .values()
            .fold(old.origins.first, |a, b| a.max(*b));
        let now = now.max(latest.saturating_add(1));
        for (dir, entries) in &self.dirs {
            for (name, original) in entries
                .iter()
                .filter(|(_, one)| matches!(one, Original::File { .. }))
            {
                let path = Path::new(dir).join(name);
                let kept = old.origins.changed.get(path.as_os_str()).copied();
                let time = if old.get(&path) == Some(original) {
                    kept
                } else {
                    Some(now)
                };
                self.origins.changed.extend(time.map(|time| (path.into(), time)));
            }
        }
    }

    /// Whether an entry comes from the same bundle of its own in both.
    pub(crate) fn has_same_part(&self, other: &Self, path: &Path) -> bool {
        let [own, theirs] = [self, other].map(|index| index.origins.parts.get(path.as_os_str()));
        own.is_some() && own == theirs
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
        let decode = || {
            let (mut index, rest) = postcard::take_from_bytes::<Self>(&bytes)?;
            if !rest.is_empty() {
                index.origins = postcard::from_bytes(rest)?;
            }
            Ok::<_, crate::model::DecodeError>(index)
        };
        decode()
            .ok()
            .filter(is_sound)
            .ok_or_else(|| io::Error::other("`code.index` is damaged"))
    }

    pub(crate) fn write(&self, files: &Dir) -> io::Result<()> {
        files.write(
            FILE,
            &postcard::to_vec(&(self, &self.origins)).map_err(io::Error::other)?,
        )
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
        // A crash may leave any of the parts that change.
        index
            .origins
            .parts
            .retain(|path, _| self.has_same_part(next, path.as_ref()));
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
