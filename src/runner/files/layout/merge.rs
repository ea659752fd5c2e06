//! Replaces the code in a replica's directory, and keeps what the replica wrote. Everything here blocks.
//!
//! It is a three-way merge of the previous bundle, the next one and the directory:
//!
//! | the replica has | the deploy leaves the file | changes or adds it | removes it |
//! |-----------------|----------------------------|--------------------|------------|
//! | not touched it  | the bundle's               | the bundle's       | removed    |
//! | written it      | its own                    | its own            | its own    |
//! | deleted it      | deleted                    | the bundle's       | deleted    |
//!
//! A path's [side](ConflictSide) changes the last two columns. On the bundle's side, a written file is moved away. On the replica's,
//! a deleted one stays deleted. A written SQLite database and a path in `keep_files` always stay.
//!
//! This must be safe without the managers' check: the replica can write after it, and a revert has none. No process of the replica may
//! be running.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;

use super::sides::Sides;
use crate::{
    agents::removal,
    bundles::{code::Code, copy},
    files::{
        disk::{dir::Dir, flush::Flush, nofollow},
        kept::{
            REPLACED,
            index::{DELETED, Index, Original, database_files, is_listed, name_of},
            scope::BYTECODE,
        },
    },
    isolation::account::Account,
    model::{ConflictSide, Generation},
};

/// The most deploys whose replaced files are retained.
const MAX_REPLACED: usize = 10;

/// The state of a path in the replica's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// Nothing is there, and the replica has not deleted anything.
    Nothing,
    Deleted,
    /// The previous bundle's file.
    Original,
    Written,
}

pub(super) struct Merge<'a> {
    pub old: &'a Index,
    pub new: Index,
    /// The unpacked next bundle.
    pub bundle: &'a Code,
    pub kept: &'a [String],
    pub sides: &'a Sides,
    pub owner: Option<Account>,
    pub files: &'a Dir,
    /// An empty directory on the same file system that only the runner can enter.
    pub scratch: &'a Path,
    /// Whether the current directory is in one of `keep_files` that has its first content.
    pub is_seeded: bool,
    /// The files and directories that it has changed, or `None` if everything has to be flushed.
    pub changed: Option<Flush>,
}

fn replaced_path(generation: Generation, path: &Path) -> PathBuf {
    Path::new(REPLACED).join(generation.to_string()).join(path)
}

impl Merge<'_> {
    /// Returns the new index, and the changes. If the directory `is_complete`, a missing file was deleted; otherwise its save has omitted it.
    pub(super) fn run(mut self, code: &Dir, is_complete: bool) -> io::Result<(Index, Option<Flush>)> {
        self.merge_children(code, Path::new(""), is_complete)?;
        if self.files.kind(REPLACED)?.is_some() {
            let replaced = Dir::open(&self.files.at(REPLACED))?;
            let names = nofollow::list(&replaced.0)?;
            let all = BTreeSet::<Generation>::from_iter(
                names.iter().filter_map(|name| name.to_str()?.parse().ok()),
            );
            for old in all
                .iter()
                .rev()
                .skip(MAX_REPLACED)
                .filter(|one| **one != self.new.generation)
            {
                self.discard(&replaced.at(old.to_string()))?;
                self.changed = None;
            }
        }
        Ok((self.new, self.changed))
    }

    fn note_change(&mut self, entry: &File) {
        self.changed.iter_mut().for_each(|flush| flush.add(entry));
    }

    fn merge_children(&mut self, dir: &Dir, path: &Path, is_complete: bool) -> io::Result<()> {
        let attempted = self
            .old
            .attempted
            .get(path.as_os_str())
            .into_iter()
            .flat_map(|all| all.keys());
        let names = BTreeSet::<OsString>::from_iter(
            self.old
                .names(path)
                .chain(attempted)
                .chain(self.new.names(path))
                .cloned(),
        );
        // Python would import a removed package whose directory remains.
        if !names.contains(OsStr::new(BYTECODE)) && dir.kind(BYTECODE)? == Some(FileType::Directory) {
            self.discard(&dir.at(BYTECODE))?;
            self.note_change(&dir.0);
        }
        // A database is judged before any of its files is changed.
        let mut databases = HashMap::<PathBuf, bool>::new();
        for path in names.iter().map(|name| path.join(name)) {
            let [.., database] = database_files(&path);
            let mut merge = || {
                if !databases.contains_key(&database) {
                    let is_kept = is_listed(self.kept, &database)
                        && dir.kind(name_of(&database))? == Some(FileType::RegularFile);
                    databases.insert(
                        database.clone(),
                        is_kept || self.old.is_own_database(&dir.0, &database)?,
                    );
                }
                self.merge(dir, &path, is_complete, databases[&database])
            };
            merge().map_err(|error| match error.kind() {
                // It names a file further down.
                io::ErrorKind::Other => error,
                _ => io::Error::other(format!("{path:?}: {error}")),
            })?;
        }
        Ok(())
    }

    fn merge(&mut self, dir: &Dir, path: &Path, is_complete: bool, is_protected: bool) -> io::Result<()> {
        let (name, at, old, next) = (
            name_of(path),
            dir.at(name_of(path)),
            self.old,
            self.new.get(path).cloned(),
        );
        let was = |kind: Original| old.versions(path).any(|one| *one == kind);
        let (is_directory, is_listed) = (next == Some(Original::Directory), is_listed(self.kept, path));
        let is_interrupted = old.attempts(path).is_some();
        // An unchanged part is neither read nor linked again. A replica's own file in its place would stay in any case.
        if old.has_same_part(&self.new, path)
            && is_complete
            && !(is_interrupted || is_protected || is_listed || old.hidden.contains(path.as_os_str()))
            && dir.kind(name)?.is_some()
        {
            self.new.own.extend(old.own.get(path.as_os_str()).cloned());
            return Ok(());
        }
        let found = match dir.kind(name)? {
            None if is_complete && old.get(path).is_some() && !was(Original::Packages) && !is_interrupted => {
                Found::Deleted
            }
            None => Found::Nothing,
            Some(FileType::Symlink) if fs::read_link(&at)? == Path::new(DELETED) => {
                self.note_change(&dir.0);
                fs::remove_file(&at).map(|()| Found::Deleted)?
            }
            Some(FileType::Directory) if was(Original::Packages) => {
                self.note_change(&dir.0);
                self.discard(&at).map(|()| Found::Nothing)?
            }
            Some(FileType::Directory) if is_directory => {
                let is_own = old.own.contains(path.as_os_str()) || !was(Original::Directory);
                return self.merge_directory(&Dir::open(&at)?, path, is_complete, is_own);
            }
            Some(FileType::Directory) if was(Original::Directory) => {
                self.merge_children(&Dir::open(&at)?, path, is_complete)?;
                self.note_change(&dir.0);
                fs::remove_dir(&at).map_or(Found::Written, |()| Found::Nothing)
            }
            Some(_) if !is_protected && !is_listed && old.matches(&dir.0, path)? => Found::Original,
            Some(_) => Found::Written,
        };
        let is_same = found == Found::Written && self.new.matches(&dir.0, path)?;
        if self.is_seeded
            || is_protected && !is_directory
            || found == Found::Written && (is_protected || is_listed)
        {
            // A listed file that equals the bundle's hides nothing. For a database, this entry also records that it is the replica's.
            if found == Found::Written && next.is_some() && !(is_listed && is_same) {
                self.new.hidden.insert(path.into());
            }
            return Ok(());
        }
        let earlier = self.replaced_version(path)?;
        if is_same && earlier.is_none() {
            // The project has a downloaded copy. Removing that from the project must not delete the original.
            self.new.own.insert(path.into());
            return Ok(());
        }
        let side = self.sides.of(path);
        // The bundle's version is still due if an earlier deploy has left the replica's in its place.
        let is_overdue = old.hidden.contains(path.as_os_str());
        let is_changed = earlier.is_some() || old.differs(&self.new, path);
        // A directory that the deploy removes has only files left that the replica created.
        let is_remnant = earlier.is_none() && next.is_none() && was(Original::Directory);
        let is_wanted = side == Some(ConflictSide::Bundle) && (is_changed || is_overdue) && !is_remnant;
        match found {
            Found::Original if is_changed || is_interrupted => fs::remove_file(&at)?,
            Found::Written if is_wanted => self.move_away(&at, path)?,
            Found::Written if next.is_some() && (is_changed || is_overdue) => {
                self.new.hidden.insert(path.into());
                return Ok(());
            }
            Found::Nothing => {}
            Found::Deleted if is_wanted || is_changed && side.is_none() => {}
            _ => return Ok(()),
        }
        self.new.hidden.remove(path.as_os_str());
        self.note_change(&dir.0);
        // A file from `replaced` and a new directory are rare, and involve further directories.
        self.changed.take_if(|_| earlier.is_some() || is_directory);
        match (earlier, next) {
            (Some(earlier), _) => fs::rename(earlier.at(name), at),
            (None, None) => Ok(()),
            (None, Some(Original::Directory)) => self.merge_directory(
                &dir.provide(name, self.owner)?,
                path,
                found == Found::Deleted,
                false,
            ),
            (None, Some(_)) => self.place(&at, path),
        }
    }

    /// A directory of `keep_files` gets the bundle's files only once. A store such as LevelDB would replay a foreign log.
    fn merge_directory(&mut self, dir: &Dir, path: &Path, is_complete: bool, is_own: bool) -> io::Result<()> {
        let was_seeded = self.is_seeded;
        if self.kept.iter().any(|one| path == Path::new(one)) {
            self.new.own.insert(path.into());
            self.is_seeded |= is_own;
        }
        self.merge_children(dir, path, is_complete)?;
        self.is_seeded = was_seeded;
        Ok(())
    }

    /// Copies an entry of the bundle. A partial copy would pass for the replica's, so it gets its name last.
    fn place(&mut self, at: &Path, path: &Path) -> io::Result<()> {
        let from = self.bundle.locate(path);
        let new = self.scratch.join("new");
        let is_data = || {
            is_listed(self.kept, path)
                || File::open(from.with_file_name(""))
                    .is_ok_and(|dir| nofollow::is_sqlite(&dir, name_of(&database_files(path)[3])))
        };
        copy::entry(&from, &new, self.owner, &is_data)?;
        // A file that is shared with the bundle keeps the bundle's time.
        let found = new.symlink_metadata()?;
        if let Some(time) = self
            .new
            .origins
            .time_of(path)
            .filter(|_| found.is_file() && found.nlink() == 1)
        {
            File::open(&new)?.set_modified(time)?;
        }
        if found.is_file() {
            self.note_change(&File::open(&new)?);
        } else if found.is_dir() {
            self.changed = None;
        }
        fs::rename(new, at)
    }

    fn move_away(&mut self, at: &Path, path: &Path) -> io::Result<()> {
        let dir = replaced_path(self.new.generation, path.parent().unwrap_or(path));
        let (dir, mut name) = (self.files.provide(dir, self.owner)?, name_of(path).to_owned());
        // An interrupted attempt may have moved the replica's version already.
        while dir.kind(&name)?.is_some() {
            name.push("~");
        }
        self.new.replaced.insert(path.into());
        self.changed = None;
        fs::rename(at, dir.at(name))
    }

    /// If this rolls back the deploy that replaced a file, the directory with the replica's version.
    fn replaced_version(&self, path: &Path) -> io::Result<Option<Dir>> {
        let may_have_one = self.old.replaced.contains(path.as_os_str())
            || self.old.attempts(path).is_some() && self.old.get(path) != Some(&Original::Directory);
        if self.old.previous != self.new.bundle || !may_have_one {
            return Ok(None);
        }
        Ok(
            match nofollow::open_parent(&self.files.0, &replaced_path(self.old.generation, path))? {
                Some((dir, name)) => nofollow::stat(&dir, name)?.map(|_| Dir(dir)),
                None => None,
            },
        )
    }

    fn discard(&self, at: &Path) -> io::Result<()> {
        removal::discard(at, &self.scratch.join("trash"))
    }
}
