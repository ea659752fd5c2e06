//! Lays a replica's saved changes over the files of its container's image. Everything here blocks, and can be repeated after a crash.
//!
//! A save is unpacked into the state directory, and [`merge`] moves its files from there into place. Those of a directory that this
//! container does not keep stay in the state directory, so they are in later saves, and return with a rollback.
//!
//! The merge needs no copy of an image that a container has just been created from. But a replica may also start in a container that
//! it has used, and from an earlier save. So [`originals`] copies the image's files before the first start.

mod copy;
mod merge;
mod originals;

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;

use self::{merge::Merge, originals::Originals};
use crate::{
    files::{
        disk::{DIR, dir::Dir, flush::Flush, ignore_absent, nofollow, ownership},
        kept::{
            image::{IMAGE, ImageDir, read_index},
            index::{Index, Original},
        },
        layout::open_files,
    },
    isolation::account::Account,
    model::{AgentSpec, is_in_image, text::sanitize},
};

/// The start of the name of a directory in the state directory, with saved files for which the container had no place.
const UNPLACED: &str = ".quorate-image.unplaced.";

/// The files that a note names.
const NAMED: usize = 3;

/// One start of a replica in a container of its own.
pub(crate) struct ImageLayout<'a> {
    /// The parent of its state directory.
    pub entry: &'a Path,
    /// Where the container's runner keeps the image's files.
    pub originals: &'a Path,
    pub spec: &'a AgentSpec,
    pub owner: Option<Account>,
}

impl ImageLayout<'_> {
    /// Gives the container's directories the content of the save that was just unpacked. `find` lists them at the first start.
    ///
    /// Returns whether the save is from another image.
    pub(crate) fn restore(&self, find: impl FnOnce() -> io::Result<Vec<ImageDir>>) -> io::Result<bool> {
        let originals = Originals::provide(self.originals, find)?;
        let state = Dir::open(&self.entry.join(DIR))?;
        let old = read_index(self.entry)?;
        let mut merge = Merge {
            old: &old,
            originals: &originals,
            spec: self.spec,
            own: BTreeSet::new(),
            hidden: BTreeSet::new(),
            flush: Flush::default(),
        };
        for dir in &originals.dirs {
            merge.run(dir, &state)?;
            // The next save would take the container's directory for this one, and drop what is left in it.
            if state.kind(&dir.name)?.is_some() {
                let name = format!("{UNPLACED}{:08x}", rand::random::<u32>());
                fs::rename(state.at(&dir.name), state.at(name))?;
            }
        }
        // The program assumes that the files which it finds are on the disk.
        merge.flush.run()?;
        let index = Index {
            own: merge.own,
            hidden: merge.hidden,
            ..originals.index.clone()
        };
        index.write(&open_files(self.entry)?.provide(IMAGE, None)?)?;
        ImageDir::write_all(&originals.dirs, self.entry)?;
        Ok(old.dirs != index.dirs)
    }

    /// Gives the files that the replica's previous user has written to its next one. Call it before the state directory changes hands.
    pub(crate) fn hand_over(&self) -> io::Result<()> {
        let from = self.entry.join(DIR).symlink_metadata()?.uid();
        let Some(to) = self.owner.filter(|to| to.user != from && from != 0) else {
            return Ok(());
        };
        for dir in ImageDir::read_all(self.entry)?.unwrap_or_default() {
            dir.check_path()?;
            ignore_absent(ownership::hand_over_below(&dir.path, from, to))?;
        }
        Ok(())
    }

    /// Moves the written files into the state directory, so that they are set aside with it. Call it if they may be in no save, and
    /// are about to be replaced.
    pub(crate) fn collect(&self) -> io::Result<()> {
        let Some(originals) = Originals::read(self.originals)? else {
            return Ok(());
        };
        let state = Dir::open(self.entry)?.provide(DIR, None)?;
        for dir in originals.dirs.iter().filter(|dir| dir.path.is_dir()) {
            dir.check_path()?;
            collect(&originals.index, dir, &Dir::open(&dir.path)?, &dir.name, &state)?;
        }
        Ok(())
    }
}

fn collect(index: &Index, place: &ImageDir, dir: &Dir, path: &Path, state: &Dir) -> io::Result<()> {
    merge::check_depth(path)?;
    for name in nofollow::list(&dir.0)? {
        let inner = path.join(&name);
        if place.excludes(&inner) || index.get(&inner) == Some(&Original::Packages) {
            continue;
        }
        match dir.kind(&name)? {
            Some(FileType::Directory) => {
                collect(index, place, &Dir::open_to_change(&dir.at(&name))?, &inner, state)?
            }
            Some(FileType::RegularFile | FileType::Symlink) if !index.matches(&dir.0, &inner)? => {
                let to = state.provide(path, None)?;
                copy::transfer(&dir.at(&name), &to.at(&name))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// The clauses about these files in the reason of a running replica.
pub(crate) fn notes(entry: &Path) -> impl Iterator<Item = String> + use<> {
    let index = read_index(entry).unwrap_or_default();
    let name = |path| {
        let inner = PathBuf::from_iter(Path::new(path).iter().skip(1));
        sanitize(&inner.to_string_lossy(), 40).replace([';', ':'], "?")
    };
    let names = Vec::from_iter(index.hidden.iter().take(NAMED).map(name)).join(", ");
    let hidden = (!names.is_empty()).then(|| {
        format!("the replica's own {names} is used, and not the deployed one (see --prefer-bundle)")
    });
    let listed = Dir::open(&entry.join(DIR)).and_then(|state| nofollow::list(&state.0));
    let is_unplaced = |name: &std::ffi::OsString| is_in_image(name.as_ref());
    let unplaced = listed.is_ok_and(|names| names.iter().any(is_unplaced)).then(|| {
        "its saves have files for which its container has no place (see `quorate agent checkpoint get`)"
            .to_owned()
    });
    hidden.into_iter().chain(unplaced)
}
