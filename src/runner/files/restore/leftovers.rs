//! Deletes the entries of a cached directory that are not in its save. Everything here blocks.
//!
//! A start from the cache must equal one after a move. A stale socket, or a lock file that the spec excludes, would otherwise keep
//! the program from starting in this container alone. Caches stay, because a program must cope with any state of those.

use std::{fs, io, path::Path};

use rustix::fs::FileType;

use crate::{
    files::{
        cut::scan::MAX_DEPTH,
        disk::{dir::Dir, nofollow},
        kept::{
            SAVED_FILES,
            index::{self, Original},
            scope::Scope,
            volumes::ignore_denied,
        },
    },
    save_format::{Entry, Tree},
};

/// `root` is the state directory, and `tree` the save that it had when its process exited.
pub(crate) fn remove(root: &Path, scope: &Scope, tree: &Tree) -> io::Result<()> {
    remove_below(&Dir::open(root)?, Path::new(""), scope, tree)?;
    for (name, place) in scope.places().filter(|(name, _)| !scope.is_in_volume(name)) {
        remove_below(&Dir::open(place)?, name, scope, tree)?;
    }
    Ok(())
}

fn remove_below(dir: &Dir, path: &Path, scope: &Scope, tree: &Tree) -> io::Result<()> {
    // These entries are the runner's, and an empty save has none of them.
    let is_top = path == Path::new(SAVED_FILES);
    for name in nofollow::list(&dir.0)? {
        let path = path.join(&name);
        let saved = tree.get(&path);
        if matches!(saved, Some(Entry::File(_) | Entry::Link { .. })) {
            continue;
        }
        let original = scope.original(&path);
        if saved.is_none() && scope.has_cache_name(&path)
            || original == Some(&Original::Packages)
            || scope.is_foreign(&path)
        {
            continue;
        }
        let stays = is_top || index::is_saved_at(&path) || saved.is_some() || original.is_some();
        let at = dir.at(&name);
        let remove = || {
            if dir.kind(&name)? != Some(FileType::Directory) {
                return if stays { Ok(()) } else { fs::remove_file(&at) };
            }
            // Each entry is judged by itself, because a directory that is left out may have a mount in it.
            let inner = Dir::open(&at)?;
            if !scope.is_cache(&inner.0, &path) && path.components().count() <= MAX_DEPTH {
                remove_below(&inner, &path, scope, tree)?;
            }
            if stays { Ok(()) } else { fs::remove_dir(&at) }
        };
        ignore_denied(remove())?;
    }
    Ok(())
}
