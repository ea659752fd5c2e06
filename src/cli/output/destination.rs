//! Where a command saves its result: a file, a pipe, a device, or standard output for `-`.

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use crate::{
    model::error_chain,
    security::files::{self, Access},
    terminal::error::CliError,
};

/// As many links as Linux follows in one path.
const MAX_LINKS: usize = 40;

pub(crate) enum Destination {
    /// A regular file, which may not exist yet. The path is not a link, so a rename may replace it.
    File(PathBuf),
    /// A pipe or a device, which is written in place.
    Stream(File),
    /// Standard output. The command must print nothing else there.
    Stdout(File),
}

impl Destination {
    /// Finds out what a path leads to. Opening a named pipe waits for its reader.
    pub(crate) fn open(path: &Path) -> Result<Self, CliError> {
        Self::resolve(path).map_err(|error| unwritable(path, &error))
    }

    fn resolve(path: &Path) -> io::Result<Self> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        // On macOS, the metadata of these two paths need not match that of the descriptor.
        if ["-", "/dev/stdout", "/dev/fd/1"].map(Path::new).contains(&path) {
            return Ok(Self::Stdout(stdout));
        }
        let identity = |file: &Metadata| (file.dev(), file.ino());
        // The kernel follows the links first, so `fs.protected_symlinks` applies.
        match fs::metadata(path) {
            Ok(found) if identity(&found) == identity(&stdout.metadata()?) => Ok(Self::Stdout(stdout)),
            Ok(found) if !found.is_file() => File::options().write(true).open(path).map(Self::Stream),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => link_target(path).map(Self::File),
        }
    }

    pub(crate) fn is_stdout(&self) -> bool {
        matches!(self, Self::Stdout(_))
    }

    /// Writes the whole content. A regular file is replaced atomically. `path` is the name that the user gave.
    pub(crate) fn write(&self, path: &Path, content: &[u8], access: Access) -> Result<(), CliError> {
        match self {
            Self::File(target) => files::write(target, content, access)
                .map_err(|error| CliError::local(error_chain(&error), CHECK_THE_PATH)),
            Self::Stream(stream) | Self::Stdout(stream) => {
                let mut stream: &File = stream;
                stream
                    .write_all(content)
                    .map_err(|error| unwritable(path, &error))
            }
        }
    }
}

const CHECK_THE_PATH: &str = "check the path and its permissions";

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    CliError::local(
        format!("cannot write {}: {error}", path.display()),
        CHECK_THE_PATH,
    )
}

/// Follows links to the path at their end, which need not exist.
fn link_target(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        if !path.is_symlink() {
            return Ok(path);
        }
        let target = fs::read_link(&path)?;
        path.pop();
        path.push(target);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}
