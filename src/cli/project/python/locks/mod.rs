//! Lock files. uv exports its own. Those of Poetry and Pipenv are reduced to [`Pins`] here, because neither tool can install for
//! another platform. Whether a lock file is up to date is decided by its tool, if that is on `PATH`.

mod marker;
pub(super) mod pipenv;
pub(super) mod poetry;
#[cfg(test)]
mod tests;
pub(super) mod uv;

use std::path::Path;

use serde_json::json;

use super::{indexes::OwnIndexes, tools};
use crate::terminal::error::CliError;

pub(super) use self::marker::Environment;

/// Every package to install for one target, with its indirect dependencies.
#[derive(Debug)]
pub(super) struct Pins(pub Vec<Pin>);

#[derive(Debug)]
pub(super) struct Pin {
    pub name: String,
    /// `NAME==VERSION` or `NAME @ URL`.
    pub requirement: String,
    /// The only index that may be asked for it, with credentials. `None` is PyPI, or the user's mirror of it.
    pub index: Option<String>,
    /// Such as `sha256:HEX`.
    pub hashes: Vec<String>,
}

/// The lock file of a tool that does not take part in the installation.
#[derive(Debug)]
pub(super) enum Locked {
    Poetry(poetry::Lock),
    Pipenv(pipenv::Lock),
}

impl Locked {
    pub(super) fn file(&self) -> &'static str {
        match self {
            Self::Poetry(_) => poetry::LOCK,
            Self::Pipenv(_) => pipenv::LOCK,
        }
    }

    pub(super) fn pins(&self, environment: &Environment<'_>) -> Result<Pins, CliError> {
        match self {
            Self::Poetry(lock) => lock.pins(environment),
            Self::Pipenv(lock) => lock.pins(environment),
        }
    }

    pub(super) fn indexes(&self) -> OwnIndexes {
        match self {
            Self::Poetry(lock) => lock.indexes(),
            Self::Pipenv(lock) => lock.indexes(),
        }
    }

    /// Asks the tool whether the lock file is up to date. Its other complaints, such as a missing README, do not matter here.
    pub(super) async fn check(&self, root: &Path) -> Result<(), CliError> {
        let (tool, args) = match self {
            Self::Poetry(_) => ("poetry", &["check", "--lock", "--no-interaction"][..]),
            Self::Pipenv(_) => ("pipenv", &["verify"][..]),
        };
        let Some(program) = tools::on_path(tool).into_iter().next() else {
            return Ok(());
        };
        let mut command = tools::command(program);
        command.current_dir(root).args(args);
        command.env("POETRY_VIRTUALENVS_CREATE", "false");
        let output = tools::run(&mut command).await.err().unwrap_or_default();
        let is_verdict = |line: &&str| line.contains(self.file()) && line.contains(&format!("{tool} lock"));
        output.lines().find(is_verdict).map_or(Ok(()), |line| {
            let why = format!("{tool} reported:\n  {}", line.trim());
            Err(stale(self.file(), &why, tool))
        })
    }
}

impl Pins {
    /// A `pyproject.toml` that requires the pins. Only this format can tie a package to an index.
    pub(super) fn as_project(&self) -> Result<String, CliError> {
        let Self(pins) = self;
        let mut urls: Vec<_> = pins.iter().filter_map(|pin| pin.index.as_ref()).collect();
        urls.sort();
        urls.dedup();
        let name = |url: &String| format!("locked-{}", urls.partition_point(|other| *other < url));
        let indexes = urls
            .iter()
            .map(|url| json!({"name": name(url), "url": url, "explicit": true}));
        let source = |pin: &Pin| Some((pin.name.clone(), json!({"index": name(pin.index.as_ref()?)})));
        let project = json!({
            "project": {
                "name": "quorate-locked-dependencies",
                "version": "0",
                "dependencies": Vec::from_iter(pins.iter().map(|pin| &pin.requirement)),
            },
            "tool": {"uv": {
                "index": Vec::from_iter(indexes),
                "sources": serde_json::Map::from_iter(pins.iter().filter_map(source)),
                // Keeps uv from looking for a workspace above the cache.
                "workspace": {},
            }},
        });
        toml::to_string(&project).map_err(|error| {
            CliError::local(
                format!("cannot convert the lock file: {error}"),
                "lock the project again",
            )
        })
    }
}

impl Pin {
    /// The line of a requirements file.
    pub(super) fn with_hashes(&self) -> String {
        let hashes = self.hashes.iter().map(|hash| format!(" --hash={hash}"));
        hashes.fold(self.requirement.clone(), |line, hash| line + &hash)
    }
}

fn stale(file: &str, why: &str, tool: &str) -> CliError {
    CliError::usage(
        format!("{file} is out of date; {why}"),
        format!("run `{tool} lock`"),
    )
}

/// The error for a project whose indexes cannot be expressed without a lock file.
fn needs_lock(file: &str, tool: &str) -> CliError {
    CliError::usage(
        format!(
            "the project has package sources of its own, but no {file} that says which package comes from which"
        ),
        format!("run `{tool} lock`"),
    )
}

/// The URL of a git dependency, in the form that installers accept.
fn git_url(repository: &str, revision: Option<&str>, subdirectory: Option<&str>) -> String {
    let repository = repository.trim_start_matches("git+");
    let mut url = match repository.split_once(':') {
        Some((host, path)) if !path.starts_with("//") => format!("git+ssh://{host}/{path}"),
        Some(_) => format!("git+{repository}"),
        None => format!("git+file://{repository}"),
    };
    url.extend(revision.map(|revision| format!("@{revision}")));
    url + &fragment(subdirectory)
}

fn fragment(subdirectory: Option<&str>) -> String {
    subdirectory.map_or_else(String::new, |dir| format!("#subdirectory={dir}"))
}

/// Joins markers with `and`.
fn all_of(markers: impl IntoIterator<Item = String>) -> String {
    let markers = markers.into_iter().filter(|marker| !marker.is_empty());
    Vec::from_iter(markers.map(|marker| format!("({marker})"))).join(" and ")
}

/// A requirement of PEP 508. `rest` is a range, or ` @ URL`.
fn requirement<'a>(
    name: &str,
    extras: impl IntoIterator<Item = &'a String>,
    rest: &str,
    marker: &str,
) -> String {
    let extras = Vec::from_iter(extras.into_iter().map(String::as_str)).join(",");
    let mut line = name.to_owned();
    line.extend((!extras.is_empty()).then(|| format!("[{extras}]")));
    line.push_str(rest);
    line.extend((!marker.is_empty()).then(|| format!(" ; {marker}")));
    line
}
