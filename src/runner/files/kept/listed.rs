//! Moves the files of `keep_files` between the state directory and the code, when `files` is turned on or off. Everything here blocks.
//!
//! Without `files`, a listed file is in the state directory, and the code has a link to it. With `files` it is in the code, and the
//! state directory has an *alias*: a link for the programs that expect it there. Aliases are in no save.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;

use super::{
    CODE, FILES, SAVED_FILES,
    index::{database_files, name_of},
};
use crate::{
    bundles::kept_files::KeptFiles,
    files::disk::{DIR, dir::Dir, ignore_absent, nofollow},
    isolation::account::Account,
};

fn code_from_state() -> PathBuf {
    PathBuf::from_iter(["..", FILES, CODE])
}

/// Whether an entry at the top of the state directory is an alias.
pub(crate) fn is_alias(state: &Dir, name: &Path) -> bool {
    let is_named = |path: &Path| Path::new(&KeptFiles::name_of(&path.to_string_lossy())) == name;
    fs::read_link(state.at(name))
        .is_ok_and(|target| target.strip_prefix(code_from_state()).is_ok_and(is_named))
}

/// An existing entry stays, and a full disk must not stop the programs that need no alias.
pub(crate) fn add_aliases(state: &Dir, paths: &[String]) {
    for path in paths {
        let _ = symlink(code_from_state().join(path), state.at(KeptFiles::name_of(path)));
    }
}

fn remove_aliases(state: &Dir, paths: &[String]) -> io::Result<()> {
    let names = paths.iter().map(|path| KeptFiles::name_of(path));
    names
        .filter(|name| is_alias(state, name.as_ref()))
        .try_for_each(|name| fs::remove_file(state.at(name)))
}

/// Moves the `keep_files` that were [links into the state directory](KeptFiles) to their own paths.
pub(crate) fn unlink_kept_files(
    entry: &Path,
    code: &Dir,
    paths: &[String],
    owner: Option<Account>,
) -> io::Result<()> {
    let state = Dir::open(&entry.join(DIR))?;
    remove_aliases(&state, paths)?;
    for path in paths.iter().map(Path::new) {
        let (stored, name) = (KeptFiles::name_of(&path.to_string_lossy()), name_of(path));
        if let Some((parent, _)) = nofollow::open_parent(&code.0, path)? {
            let parent = Dir(parent);
            if fs::read_link(parent.at(name))
                .is_ok_and(|target| target.is_absolute() && target.ends_with(Path::new(DIR).join(&stored)))
            {
                fs::remove_file(parent.at(name))?;
            } else if parent.kind(name)?.is_some() {
                continue;
            }
        }
        if state.kind(&stored)?.is_none() {
            continue;
        }
        let parent = code.provide(path.parent().unwrap_or(path), owner)?;
        // The database moves last, so the next attempt completes an interrupted one.
        for (from, to) in database_files(stored.as_ref()).iter().zip(database_files(path)) {
            ignore_absent(fs::rename(state.at(from), parent.at(name_of(&to))))?;
        }
    }
    Ok(())
}

/// The reverse, for a spec that has turned `files` off.
pub(crate) fn relink_kept_files(state: &Dir, paths: &[String]) -> io::Result<()> {
    remove_aliases(state, paths)?;
    for path in paths {
        let (saved, stored) = (
            Path::new(SAVED_FILES).join(CODE).join(path),
            KeptFiles::name_of(path),
        );
        let parent = nofollow::open_parent(&state.0, &saved)?.map(|(parent, _)| Dir(parent));
        if let (Some(parent), None) = (parent, state.kind(&stored)?) {
            for (from, to) in database_files(&saved).iter().zip(database_files(stored.as_ref())) {
                if parent
                    .kind(name_of(from))?
                    .is_some_and(|kind| kind != FileType::Symlink)
                {
                    fs::rename(parent.at(name_of(from)), state.at(to))?;
                }
            }
        }
    }
    Ok(())
}
