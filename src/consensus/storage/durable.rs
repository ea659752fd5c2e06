//! Files that storage depends on. A name survives a power cut once its directory is fsynced; and that this process may
//! open no more files at the moment is no failure of storage.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Between two attempts to open a file while too many are open.
const TOO_MANY_OPEN: Duration = Duration::from_millis(50);

/// Opens what storage needs, and tries again for as long as this process, or the machine, has too many files open: that
/// passes, and says nothing about what is stored. Blocks.
pub(crate) fn opened<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let mut told = false;
    loop {
        let error = match open() {
            Err(error) if is_too_many_open(&error) => error,
            result => return result,
        };
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%error, "too many open files; storage is waiting for a free file descriptor");
        }
        thread::sleep(TOO_MANY_OPEN);
    }
}

/// By the numbers that Unix systems share: `ENFILE` of the machine, `EMFILE` of the process.
fn is_too_many_open(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(23 | 24))
}

/// Creates `dir` and what is missing above it.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_dir(parent)?;
    // Someone else may have made it meanwhile.
    fs::create_dir(dir).or_else(|e| if dir.is_dir() { Ok(()) } else { Err(e) })?;
    sync_dir(parent)
}

/// Makes all names in `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    opened(|| File::open(dir))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn too_many_open_files_are_no_failure_of_storage() {
        let tries = Cell::new(0);
        let open = || {
            tries.set(tries.get() + 1);
            match tries.get() {
                1 => Err(io::Error::from_raw_os_error(24)),
                2 => Err(io::Error::from_raw_os_error(23)),
                _ => Ok("a file"),
            }
        };
        assert_eq!(opened(open).unwrap(), "a file");
        assert_eq!(tries.get(), 3);
        let gone = opened(|| File::open("/nowhere/at/all")).unwrap_err();
        assert_eq!(gone.kind(), io::ErrorKind::NotFound);
    }
}
