//! Reads requirements files and the names in requirement specifiers. Everything else in them is left to the installer.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use super::indexes::{OwnIndexes, expand, is_pypi};
use crate::terminal::error::CliError;

/// The largest file that declares dependencies, in bytes.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The most files that one requirements file may include, directly or indirectly.
const MAX_FILES: usize = 64;

/// A requirements file with its `-r` includes expanded.
#[derive(Debug, Default)]
pub(super) struct Requirements {
    /// Requirements and options, without comments.
    pub lines: Vec<String>,
    /// The local files and directories that options refer to.
    pub referenced: Vec<PathBuf>,
    pub indexes: OwnIndexes,
    files: usize,
}

impl Requirements {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let mut requirements = Self::default();
        requirements.include(path)?;
        Ok(requirements)
    }

    fn include(&mut self, path: &Path) -> Result<(), CliError> {
        self.files += 1;
        if self.files > MAX_FILES {
            return Err(CliError::usage(
                format!("requirements.txt includes more than {MAX_FILES} files"),
                "check whether its `-r` lines form a cycle",
            ));
        }
        let text = read_text(path)?.replace("\r\n", "\n").replace("\\\n", " ");
        for line in text.lines().map(without_comment).filter(|line| !line.is_empty()) {
            let local = |short, long| {
                let value = option(line, short, long).filter(|value| !value.contains("://"))?;
                Some(path.parent()?.join(value))
            };
            if let Some(included) = local("-r", "--requirement") {
                self.include(&included)?;
            } else if let Some(file) = local("-c", "--constraint") {
                self.refer("-c", file);
            } else if let Some(dir) = local("-f", "--find-links") {
                self.refer("-f", dir);
            } else {
                self.note_index(line);
                // An editable installation would point to a directory of this machine.
                self.lines
                    .push(option(line, "-e", "--editable").unwrap_or(line).to_owned());
            }
        }
        Ok(())
    }

    fn note_index(&mut self, line: &str) {
        if !line.starts_with('-') {
            return;
        }
        // A line can have several options.
        let mut words = line.split_whitespace();
        while let Some(word) = words.next() {
            let mut value = |short, long| {
                let attached = option(word, short, long)?;
                let value = if attached.is_empty() {
                    words.next()?
                } else {
                    attached
                };
                Some(expand(value.trim_matches(['"', '\''])))
            };
            if let Some(url) = value("-i", "--index-url") {
                self.indexes.default = Some(url).filter(|url| !is_pypi(url));
            } else if let Some(url) = value("--extra-index-url", "--extra-index-url") {
                self.indexes.extra.push(url);
            } else if let Some(host) = value("--trusted-host", "--trusted-host") {
                self.indexes.trusted.push(host);
            }
        }
    }

    /// The expanded file is written to another directory, so it needs absolute paths. A URL needs no quoting.
    fn refer(&mut self, option: &str, path: PathBuf) {
        self.lines.push(format!("{option} {}", file_url(&path)));
        self.referenced.push(path);
    }
}

/// The `file:` URL of an absolute path.
pub(super) fn file_url(path: &Path) -> String {
    reqwest::Url::from_file_path(path).map_or_else(|()| path.display().to_string(), String::from)
}

fn without_comment(line: &str) -> &str {
    let starts_word = |at: &usize| *at == 0 || line[..*at].ends_with(char::is_whitespace);
    let comment = line.match_indices('#').map(|(at, _)| at).find(starts_word);
    line[..comment.unwrap_or(line.len())].trim()
}

fn option<'a>(line: &'a str, short: &str, long: &str) -> Option<&'a str> {
    let value = line.strip_prefix(long).or_else(|| line.strip_prefix(short))?;
    Some(
        value
            .trim_start_matches([' ', '\t', '='])
            .trim_matches(['"', '\'']),
    )
}

/// The normalised name of the package in a requirement; `None` for an option, a path or a URL.
pub(super) fn name_of(requirement: &str) -> Option<String> {
    let requirement = requirement.trim();
    let end = requirement.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
    let (name, rest) = requirement.split_at(end.unwrap_or(requirement.len()));
    let is_path = rest.starts_with(['/', ':', '+']) || name.ends_with(".whl");
    (name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !is_path).then(|| normalized(name))
}

/// The normalised extras of a requirement.
pub(super) fn extras_of(requirement: &str) -> BTreeSet<String> {
    let before_marker = requirement.split([';', '@']).next().unwrap_or_default();
    let listed = before_marker.split(['[', ']']).nth(1).unwrap_or_default();
    let names = listed.split(',').map(|extra| normalized(extra.trim()));
    names.filter(|name| !name.is_empty()).collect()
}

/// The version range of a requirement, if it has one.
pub(super) fn range_of(requirement: &str) -> Option<&str> {
    let requirement = requirement.split([';', '@']).next()?;
    Some(&requirement[requirement.find(['<', '>', '=', '!', '~'])?..])
}

/// Whether a line is `.` or `.[EXTRAS]`.
pub(super) fn is_project_itself(line: &str) -> bool {
    matches!(line.split('[').next(), Some("." | "./"))
}

/// A package name in the form of PEP 503.
pub(super) fn normalized(name: &str) -> String {
    let words: Vec<_> = name
        .split(['-', '_', '.'])
        .filter(|word| !word.is_empty())
        .collect();
    words.join("-").to_ascii_lowercase()
}

/// Reads UTF-8, or UTF-16 with a byte order mark, which `pip freeze >` writes in Windows PowerShell.
pub(super) fn read_text(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    let problem = match read {
        Ok(length) if length as u64 <= MAX_FILE_BYTES => match decode(bytes) {
            Some(text) => return Ok(text.trim_start_matches('\u{feff}').to_owned()),
            None => "it is neither UTF-8 nor UTF-16".to_owned(),
        },
        Ok(_) => format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20),
        Err(error) => error.to_string(),
    };
    Err(CliError::usage(
        format!("cannot read {}: {problem}", path.display()),
        "check that it is a readable text file in UTF-8",
    ))
}

fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text = String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit)));
    text.ok().filter(|_| rest.is_empty())
}

pub(super) fn parse_toml<T: serde::de::DeserializeOwned>(text: &str, path: &Path) -> Result<T, CliError> {
    toml::from_str(text).map_err(|error| unparsable(path, &error))
}

pub(super) fn unparsable(path: &Path, error: &dyn Display) -> CliError {
    CliError::usage(
        format!("cannot read the dependencies in {}: {error}", path.display()),
        "correct the file",
    )
}
