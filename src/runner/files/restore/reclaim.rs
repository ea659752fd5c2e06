//! Takes files back from a directory that was just set aside, so that a restore needs no room for a second copy. Everything here blocks.
//!
//! This is only for an agent with `sync`, whose save has all that it acknowledged. Any other directory may have the only copy of
//! some writes, and has to stay whole to be of use.

use std::{fs, io, path::Path};

use super::plan::{Plan, hash};
use crate::{
    files::{
        disk::{DIR, dir::Dir, nofollow},
        kept::{
            FILES, SAVED_FILES,
            index::{database_files, name_of},
        },
    },
    save_format::Entry,
};

/// The room that the program needs once its files are restored.
const RESERVE: u64 = 16 << 20;

/// Moves the files that equal the plan's save from `aside` to the empty directory `root`. If the disk lacks room for the others,
/// their unsaved versions are given up too. `make_room` frees some bytes if it can, and returns the free space.
pub(crate) fn take_back(
    aside: &Path,
    root: &Path,
    plan: &Plan,
    make_room: impl FnOnce(u64) -> io::Result<u64>,
) -> io::Result<()> {
    let (from, to) = (Dir::open(aside)?, Dir::open(root)?);
    let take = |parent: &Dir, path: &Path| {
        let name = name_of(path);
        fs::rename(
            parent.at(name),
            to.provide(path.parent().unwrap_or(path), None)?.at(name),
        )
    };
    let (mut changed, mut needed) = (Vec::new(), 0);
    for (path, entry) in plan.entries() {
        let Entry::File(file) = entry else { continue };
        if let Some(parent) = open_parent(&from, path) {
            // A log is of no use without its database.
            let [_, log, journal, _] = database_files(path);
            let has_log = [log, journal]
                .iter()
                .any(|one| matches!(parent.kind(name_of(one)), Ok(Some(_))));
            match hash(&parent, name_of(path)) {
                Ok(blocks) if blocks == file.blocks && !has_log && take(&parent, path).is_ok() => continue,
                Ok(_) => changed.push(path),
                Err(_) => {}
            }
        }
        needed += plan
            .changed_blocks(path, file)
            .map(|block| block.bytes as u64)
            .sum::<u64>();
    }
    if !changed.is_empty() && make_room(needed)? < needed + RESERVE {
        tracing::warn!(dir = %aside.display(), files = changed.len(), "the disk has no room to keep unacknowledged changes to saved files");
        for path in changed {
            if let Some(parent) = open_parent(&from, path) {
                take(&parent, path)?;
            }
        }
    }
    Ok(())
}

/// Opens the directory that has an entry of the save.
fn open_parent(aside: &Dir, path: &Path) -> Option<Dir> {
    let inner = match path.strip_prefix(SAVED_FILES) {
        Ok(inner) => Path::new(FILES).join(inner),
        Err(_) => Path::new(DIR).join(path),
    };
    Some(Dir(nofollow::open_parent(&aside.0, &inner).ok()??.0))
}
