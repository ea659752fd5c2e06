//! Files that people name: `-` is standard input, wherever a file is read for what stands in it.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use super::error::CliError;
use crate::model::text::read_text;

/// How a file is called where something is wrong with it.
pub(crate) fn called(path: &Path) -> String {
    if path == Path::new("-") {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    }
}

/// What stands in a file, byte for byte, but for what is behind the first `most` bytes.
pub(crate) fn bytes(path: &Path, most: u64) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let read = open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
    read.map_err(|error| unreadable(path, &error.to_string()))?;
    Ok(bytes)
}

/// What a person wrote into a file. `what` says what it is for.
pub(crate) fn text(path: &Path, what: &str) -> Result<String, CliError> {
    let text = open(path).and_then(read_text);
    text.map_err(|why| unreadable(path, &format!("{why}; expected it to contain {what}")))
}

/// Fails if `-` is among the paths more than once, because a second read would find nothing.
pub(crate) fn check_one_stdin<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Result<(), CliError> {
    if paths.filter(|path| path.as_os_str() == "-").count() > 1 {
        return Err(CliError::usage(
            "standard input can be read only once",
            "give `-` for one file only",
        ));
    }
    Ok(())
}

pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        Ok(Box::new(io::stdin()))
    } else {
        Ok(Box::new(File::open(path)?))
    }
}

pub(crate) fn unreadable(path: &Path, why: &str) -> CliError {
    CliError::usage(
        format!("cannot read {}: {why}", called(path)),
        "check the path and its permissions; use `-` for standard input",
    )
}

/// Fails for a blank value, which is what a script passes if its variable is unset or an earlier command of its pipeline fails.
pub(crate) fn require_value(value: &[u8], object: &str, next: &str) -> Result<(), CliError> {
    if value.trim_ascii().is_empty() {
        let what = format!("the value for {object} is empty, so nothing was changed");
        return Err(CliError::usage(what, next));
    }
    Ok(())
}

pub(crate) const ALLOW_EMPTY: &str = "check the command that provides it, or pass --allow-empty";
