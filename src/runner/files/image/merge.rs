//! Moves the files of an unpacked save into a directory of the container, and undoes all other changes there. Everything here blocks.
//!
//! The rules are those for a bundle:
//!
//! | the replica has | the build leaves the file | changes or adds it                 | removes it |
//! |-----------------|---------------------------|------------------------------------|------------|
//! | not touched it  | the image's               | the image's                        | removed    |
//! | written it      | its own                   | its own, unless the user chose not | its own    |
//! | deleted it      | deleted                   | the image's                        | deleted    |
//!
//! An SQLite database that the replica has written always stays.
//!
//! No process of the replica may be running.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;

use super::{
    copy,
    originals::{DERIVED, Originals},
};
use crate::{
    agents::removal,
    files::{
        disk::{dir::Dir, flush::Flush, ignore_absent, nofollow},
        kept::{
            image::ImageDir,
            index::{DELETED, Index, Original, database_files, name_of},
            volumes::ignore_denied,
        },
    },
    model::{AgentSpec, ConflictSide},
};

/// A save has no deeper directory. Each level takes a stack frame and two open files.
const MAX_DEPTH: usize = 128;

pub(super) fn check_depth(path: &Path) -> io::Result<()> {
    if path.iter().count() > MAX_DEPTH {
        return Err(io::Error::other("its directories are nested too deeply"));
    }
    Ok(())
}

fn is_tombstone(at: &Path) -> bool {
    fs::read_link(at).is_ok_and(|target| target == Path::new(DELETED))
}

pub(super) struct Merge<'a> {
    /// Describes the image with which the save was made.
    pub old: &'a Index,
    pub originals: &'a Originals,
    pub spec: &'a AgentSpec,
    /// See the fields of [`Index`].
    pub own: BTreeSet<OsString>,
    pub hidden: BTreeSet<OsString>,
    pub flush: Flush,
}

impl Merge<'_> {
    /// What cannot be moved out of the `state` directory stays there.
    pub(super) fn run(&mut self, place: &ImageDir, state: &Dir) -> io::Result<()> {
        if self.originals.index.get(&place.name) != Some(&Original::Directory) {
            return Ok(());
        }
        place.check_path()?;
        fs::create_dir_all(&place.path)?;
        let at = state.at(&place.name);
        let saved = match state.kind(&place.name)? {
            Some(FileType::Directory) => Some(Dir::open_to_change(&at)?),
            _ => ignore_absent(fs::remove_file(&at)).map(|()| None)?,
        };
        if let Some(saved) = &saved {
            self.prune(place, saved, &place.name)?;
        }
        self.merge_children(
            place,
            &Dir::open_to_change(&place.path)?,
            saved.as_ref(),
            &place.name,
            false,
        )?;
        ignore_absent(ignore_denied(fs::remove_dir(at)))
    }

    /// Removes from the save what is not the replica's: the previous image's entries, and files whose next version the user prefers.
    fn prune(&self, place: &ImageDir, saved: &Dir, path: &Path) -> io::Result<()> {
        check_depth(path)?;
        let mut unwanted = Vec::new();
        for name in nofollow::list(&saved.0)? {
            let (inner, at) = (path.join(&name), saved.at(&name));
            let next = self.originals.index.get(&inner);
            if saved.kind(&name)? == Some(FileType::Directory) {
                if next == Some(&Original::Packages) && DERIVED.iter().any(|one| name == *one) {
                    removal::remove(&at)?;
                    continue;
                }
                self.prune(place, &Dir::open_to_change(&at)?, &inner)?;
                if self.old.get(&inner) == Some(&Original::Directory) {
                    ignore_denied(fs::remove_dir(&at))?;
                }
            } else if is_tombstone(&at) {
                unwanted.extend(next.is_none().then_some(at));
            } else if !self.old.is_own_database(&saved.0, &inner)?
                && (self.old.matches(&saved.0, &inner)?
                    || self.is_conflict(&inner) && self.prefers_image(place, &inner))
            {
                unwanted.push(at);
            }
        }
        // A database is judged before any of its files is removed.
        unwanted.iter().try_for_each(fs::remove_file)
    }

    /// Whether a build has changed a file that the replica has written.
    fn is_conflict(&self, path: &Path) -> bool {
        let [.., database] = database_files(path);
        [path, &database].iter().any(|path| {
            let next = self.originals.index.get(path);
            next.is_some() && (next != self.old.get(path) || self.old.hidden.contains(path.as_os_str()))
        })
    }

    fn prefers_image(&self, place: &ImageDir, path: &Path) -> bool {
        let [.., database] = database_files(path);
        let side = self.spec.files_policy().zip(place.inner(&database));
        side.and_then(|(files, inner)| files.side_of(inner)) == Some(ConflictSide::Bundle)
    }

    /// If the replica `has_deleted` the directory, only the entries that the build has changed return.
    fn merge_children(
        &mut self,
        place: &ImageDir,
        dir: &Dir,
        saved: Option<&Dir>,
        path: &Path,
        has_deleted: bool,
    ) -> io::Result<()> {
        check_depth(path)?;
        let written = saved.map_or(Ok(Vec::new()), |saved| nofollow::list(&saved.0))?;
        let mut names = BTreeSet::from_iter(nofollow::list(&dir.0)?);
        names.extend(self.originals.index.names(path).chain(&written).cloned());
        // The image's log would corrupt the replica's database.
        let is_database = |name: &&OsString| saved.is_some_and(|saved| nofollow::is_sqlite(&saved.0, name));
        let databases =
            Vec::<PathBuf>::from_iter(written.iter().filter(is_database).map(|name| path.join(name)));
        for name in names {
            let inner = path.join(&name);
            let from = saved.filter(|_| written.binary_search(&name).is_ok());
            let merged = if place.excludes(&inner) {
                self.move_into_mount(place, dir, from, &inner)
            } else if from.is_none() && databases.contains(&database_files(&inner)[3]) {
                self.remove(place, dir, &inner)
            } else {
                self.merge(place, dir, from, &inner, has_deleted)
            };
            merged.map_err(|error| match (error.kind(), place.inner(&inner)) {
                // It names a file further down.
                (io::ErrorKind::Other, _) | (_, None) => error,
                (_, Some(inner)) => io::Error::other(format!("{:?}: {error}", place.path.join(inner))),
            })?;
        }
        Ok(())
    }

    /// `saved` is the entry's parent in the save, if that has the entry.
    fn merge(
        &mut self,
        place: &ImageDir,
        dir: &Dir,
        mut saved: Option<&Dir>,
        path: &Path,
        mut is_deleted: bool,
    ) -> io::Result<()> {
        let (name, index) = (name_of(path), &self.originals.index);
        if let Some(parent) = saved.take_if(|parent| is_tombstone(&parent.at(name))) {
            fs::remove_file(parent.at(name))?;
            is_deleted = true;
        }
        match (saved, index.get(path)) {
            (_, Some(Original::Packages)) => Ok(()),
            (Some(parent), next) => {
                let is_dir = parent.kind(name)? == Some(FileType::Directory);
                if !is_dir && index.matches(&parent.0, path)? {
                    // The project has a downloaded copy. Removing that from the project must not delete the original.
                    if self.old.get(path) != next || self.old.own.contains(path.as_os_str()) {
                        self.own.insert(path.into());
                    }
                } else if !(is_dir && next == Some(&Original::Directory))
                    && next.is_some()
                    && self.is_conflict(path)
                {
                    self.hidden.insert(path.into());
                }
                self.flush.add(&dir.0);
                if is_dir {
                    let inner = self.provide(dir, path, &parent.at(name))?;
                    // In a used container, the directory may belong to the replica's previous user.
                    if next.is_none() {
                        copy::set_access(&dir.at(name), &parent.at(name).symlink_metadata()?)?;
                    }
                    self.merge_children(
                        place,
                        &inner,
                        Some(&Dir::open_to_change(&parent.at(name))?),
                        path,
                        false,
                    )?;
                    return ignore_denied(fs::remove_dir(parent.at(name)));
                }
                if dir.kind(name)? == Some(FileType::Directory) {
                    self.remove(place, dir, path)?;
                }
                self.place(parent, dir, path)
            }
            // It is in no save, and may take long to fill.
            (None, None) if name == ".cache" => Ok(()),
            (None, None) => self.remove(place, dir, path),
            (None, Some(_)) if is_deleted && !self.old.differs(index, path) => self.remove(place, dir, path),
            (None, Some(_)) if self.originals.is_fresh && !is_deleted => Ok(()),
            (None, Some(Original::Directory)) => {
                let inner = self.provide(dir, path, &self.originals.copies.join(path))?;
                self.merge_children(place, &inner, None, path, is_deleted)
            }
            (None, Some(_)) if index.matches(&dir.0, path)? => Ok(()),
            (None, Some(_)) => self.reset(place, dir, path),
        }
    }

    /// Opens a directory. A missing one is created with the access of `like`.
    fn provide(&self, dir: &Dir, path: &Path, like: &Path) -> io::Result<Dir> {
        let at = dir.at(name_of(path));
        if dir.kind(name_of(path))? != Some(FileType::Directory) {
            ignore_absent(fs::remove_file(&at))?;
            fs::create_dir(&at)?;
            copy::set_access(&at, &like.symlink_metadata()?)?;
        }
        Dir::open_to_change(&at)
    }

    fn place(&mut self, saved: &Dir, dir: &Dir, path: &Path) -> io::Result<()> {
        let name = name_of(path);
        copy::transfer(&saved.at(name), &dir.at(name))?;
        if let Ok(Some((file, _))) = nofollow::open(&dir.0, name, FileType::RegularFile) {
            self.flush.add(&file);
        }
        Ok(())
    }

    /// Puts the image's version of a file back.
    fn reset(&self, place: &ImageDir, dir: &Dir, path: &Path) -> io::Result<()> {
        let original = self.originals.copies.join(path);
        if original.symlink_metadata().is_ok() {
            self.remove(place, dir, path)?;
            copy::entry(&original, &dir.at(name_of(path)))?;
        }
        // The copies are not synced, so a power cut may have damaged this one.
        if self.originals.index.matches(&dir.0, path)? {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the container no longer has the image's version; replace it with `quorate container drain`",
        ))
    }

    /// Removes an entry, but no mount below it.
    fn remove(&self, place: &ImageDir, dir: &Dir, path: &Path) -> io::Result<()> {
        check_depth(path)?;
        let at = dir.at(name_of(path));
        ignore_denied(match dir.kind(name_of(path))? {
            None => Ok(()),
            Some(FileType::Directory) => Dir::open_to_change(&at).and_then(|inner| {
                for path in nofollow::list(&inner.0)?.iter().map(|name| path.join(name)) {
                    if !place.excludes(&path) {
                        self.remove(place, &inner, &path)?;
                    }
                }
                fs::remove_dir(&at)
            }),
            Some(_) => fs::remove_file(&at),
        })
    }

    /// Gives a new volume the files that the replica wrote at its path. It keeps any other file that it has.
    fn move_into_mount(
        &mut self,
        place: &ImageDir,
        dir: &Dir,
        saved: Option<&Dir>,
        path: &Path,
    ) -> io::Result<()> {
        let lasts = place.inner(path).and_then(|inner| place.mounts.get(inner)) == Some(&true);
        match saved {
            Some(saved) if lasts => self.add(dir, saved, path),
            _ => Ok(()),
        }
    }

    fn add(&mut self, dir: &Dir, saved: &Dir, path: &Path) -> io::Result<()> {
        let name = name_of(path);
        let (from, found) = (saved.at(name), dir.kind(name)?);
        let added = if saved.kind(name)? != Some(FileType::Directory) {
            if found.is_some() && !self.old.matches(&dir.0, path)? {
                return Ok(());
            }
            self.place(saved, dir, path)
        } else if matches!(found, None | Some(FileType::Directory)) {
            self.provide(dir, path, &from).and_then(|inner| {
                let saved = Dir::open_to_change(&from)?;
                for name in nofollow::list(&saved.0)? {
                    self.add(&inner, &saved, &path.join(name))?;
                }
                fs::remove_dir(&from)
            })
        } else {
            Ok(())
        };
        ignore_denied(added)
    }
}
