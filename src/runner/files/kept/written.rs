//! Tells whether a replica has written anything among its kept files. Everything here blocks.

use std::{io, path::Path};

use rustix::fs::FileType;

use super::{
    CODE, FILES, HOME, REPLACED,
    index::{Index, Original},
    local_checkpoint,
    scope::BYTECODE,
};
use crate::files::disk::{dir::Dir, entries, nofollow};

/// Whether the `files` in `entry` may have anything that their replica wrote.
pub(crate) fn has_own_files(entry: &Path) -> bool {
    let files = entry.join(FILES);
    let has_own_code = || {
        is_written(
            &Index::read(&Dir::open(&files)?)?,
            &Dir::open(&files.join(CODE))?,
            Path::new(""),
        )
    };
    [HOME, REPLACED]
        .iter()
        .any(|name| entries(&files.join(name)).next().is_some())
        || files.join(local_checkpoint::FILE).exists()
        || files.join(CODE).exists() && has_own_code().unwrap_or(true)
}

fn is_written(index: &Index, dir: &Dir, path: &Path) -> io::Result<bool> {
    for name in nofollow::list(&dir.0)?.iter().filter(|name| *name != BYTECODE) {
        let path = path.join(name);
        let differs = match (index.get(&path), dir.kind(name)?) {
            (Some(Original::Packages), _) => false,
            (Some(Original::Directory), Some(FileType::Directory)) => {
                is_written(index, &Dir::open(&dir.at(name))?, &path)?
            }
            _ => !index.matches(&dir.0, &path)?,
        };
        if differs {
            return Ok(true);
        }
    }
    Ok(false)
}
