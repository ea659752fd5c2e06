//! Reads requirements files and the names in requirement specifiers. Everything else in them is left to the installer.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use crate::cli::CliError;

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
            } else if !matches!(option(line, "-e", "--editable").unwrap_or(line), "." | "./") {
                // `-e .` is the project itself, which is in the code bundle.
                self.lines.push(line.to_owned());
            }
        }
        Ok(())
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

/// A package name in the form of PEP 503.
pub(super) fn normalized(name: &str) -> String {
    let words: Vec<_> = name
        .split(['-', '_', '.'])
        .filter(|word| !word.is_empty())
        .collect();
    words.join("-").to_ascii_lowercase()
}

pub(super) fn read_text(path: &Path) -> Result<String, CliError> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text));
    let problem = match read {
        Ok(bytes) if bytes as u64 <= MAX_FILE_BYTES => {
            return Ok(text.trim_start_matches('\u{feff}').to_owned());
        }
        Ok(_) => format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20),
        Err(error) => error.to_string(),
    };
    Err(CliError::usage(
        format!("cannot read {}: {problem}", path.display()),
        "check that it is a readable text file in UTF-8",
    ))
}

pub(super) fn parse_toml<T: serde::de::DeserializeOwned>(text: &str, path: &Path) -> Result<T, CliError> {
    toml::from_str(text).map_err(|error| {
        CliError::usage(
            format!("cannot read the dependencies in {}: {error}", path.display()),
            "correct the file",
        )
    })
}
