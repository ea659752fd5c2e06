//! Reads what is needed from `uv.lock`: whether it is up to date, its indexes, and its versions for pip.
//!
//! `uv export --locked` is not used for the check, because it may resolve again and so look up `quorate` in an index.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    embedded,
    requirements::{name_of, normalized, parse_toml, read_text},
};
use crate::cli::CliError;

const PYPI: &str = "https://pypi.org/simple";

#[derive(Debug)]
pub(super) struct Lock {
    /// The project's directory, or the root of its workspace.
    pub dir: PathBuf,
    pub text: String,
    /// The project's name.
    pub project: String,
    packages: Vec<LockedPackage>,
}

#[derive(Deserialize)]
struct LockFile {
    #[serde(default)]
    package: Vec<LockedPackage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct LockedPackage {
    name: String,
    version: String,
    source: BTreeMap<String, String>,
    resolution_markers: Vec<String>,
    metadata: Metadata,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Metadata {
    requires_dist: Vec<LockedRequirement>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LockedRequirement {
    name: String,
    extras: BTreeSet<String>,
    specifier: String,
    marker: String,
}

impl Lock {
    /// Finds the lock file of the project in `root`, and checks it against the project's `dependencies`.
    pub(super) fn find(
        root: &Path,
        project: &str,
        dependencies: &[String],
    ) -> Result<Option<Self>, CliError> {
        let Some(dir) = root.ancestors().find(|dir| dir.join("uv.lock").is_file()) else {
            return Ok(None);
        };
        let path = dir.join("uv.lock");
        let text = read_text(&path)?;
        let packages = parse_toml::<LockFile>(&text, &path)?.package;
        let is_here = |package: &&LockedPackage| {
            package.name == project && package.source.values().any(|place| dir.join(place) == root)
        };
        let stale = match packages.iter().find(is_here) {
            Some(own) => own
                .metadata
                .first_difference(dependencies, &with_sources([root, dir])),
            None if dir == root => Some(project.to_owned()),
            // The lock file belongs to an unrelated project in a parent directory.
            None => return Ok(None),
        };
        if let Some(name) = stale {
            return Err(CliError::usage(
                format!(
                    "{} is out of date: it does not match pyproject.toml for `{name}`",
                    path.display()
                ),
                "run `uv lock`",
            ));
        }
        Ok(Some(Self {
            dir: dir.to_owned(),
            text,
            project: project.to_owned(),
            packages,
        }))
    }

    /// The indexes other than PyPI that packages come from: URLs, or directories relative to the lock file.
    pub(super) fn indexes(&self) -> BTreeSet<&str> {
        let all = self.packages.iter().filter_map(|one| one.source.get("registry"));
        all.map(String::as_str).filter(|index| *index != PYPI).collect()
    }

    /// The locked versions as lines of a constraints file; `None` if a package does not come from PyPI.
    pub(super) fn pins(&self) -> Option<Vec<String>> {
        let others = self.packages.iter();
        let others = others.filter(|one| one.name != self.project && one.name != embedded::NAME);
        let pin = |one: &LockedPackage| {
            one.source.get("registry").filter(|index| *index == PYPI)?;
            Some(match one.resolution_markers.join(") or (").as_str() {
                "" => format!("{}=={}", one.name, one.version),
                markers => format!("{}=={}; ({markers})", one.name, one.version),
            })
        };
        others.map(pin).collect()
    }
}

impl Metadata {
    /// The first package that was added, removed or given other extras or another version range since the project was locked.
    fn first_difference(&self, dependencies: &[String], with_sources: &BTreeSet<String>) -> Option<String> {
        let is_optional = |one: &&LockedRequirement| one.marker.contains("extra ==");
        let locked: Vec<_> = self
            .requires_dist
            .iter()
            .filter(|one| !is_optional(one))
            .collect();
        let named = dependencies.iter().filter_map(|one| Some((name_of(one)?, one)));
        let declared: Vec<_> = named.collect();
        let is_locked = |name: &str, requirement: &str| {
            let same_range = |one: &LockedRequirement| {
                if one.specifier.is_empty() {
                    // A package with an entry in `tool.uv.sources` may be locked without its range.
                    return range(requirement).is_none() || with_sources.contains(name);
                }
                let ranges = clauses(requirement).zip(clauses(&one.specifier));
                ranges.is_none_or(|(declared, locked)| declared == locked)
            };
            locked
                .iter()
                .any(|one| one.name == name && one.extras == extras(requirement) && same_range(one))
        };
        let changed = declared.iter().filter(|(name, one)| !is_locked(name, one));
        let removed = locked.iter().map(|one| &one.name);
        let removed = removed.filter(|locked| declared.iter().all(|(name, _)| name != *locked));
        let mut different = changed.map(|(name, _)| name).chain(removed);
        different.find(|name| *name != embedded::NAME).cloned()
    }
}

/// The packages in `tool.uv.sources` of a project and of its workspace.
fn with_sources(dirs: [&Path; 2]) -> BTreeSet<String> {
    let names = |dir: &Path| {
        let text = read_text(&dir.join("pyproject.toml")).ok()?;
        let manifest: toml::Table = toml::from_str(&text).ok()?;
        let sources = manifest.get("tool")?.get("uv")?.get("sources")?.as_table()?;
        Some(Vec::from_iter(sources.keys().map(|name| normalized(name))))
    };
    dirs.into_iter().filter_map(names).flatten().collect()
}

/// The normalised extras of a requirement.
fn extras(requirement: &str) -> BTreeSet<String> {
    let before_marker = requirement.split([';', '@']).next().unwrap_or_default();
    let listed = before_marker.split(['[', ']']).nth(1).unwrap_or_default();
    let names = listed.split(',').map(|extra| normalized(extra.trim()));
    names.filter(|name| !name.is_empty()).collect()
}

/// The version range of a requirement, if it has one.
fn range(requirement: &str) -> Option<&str> {
    let requirement = requirement.split([';', '@']).next()?;
    Some(&requirement[requirement.find(['<', '>', '=', '!', '~'])?..])
}

/// The clauses of a requirement's version range. `None` without a range, or if uv may have respelled it (`1.0-beta`, `2024.01`).
fn clauses(requirement: &str) -> Option<BTreeSet<String>> {
    let range = range(requirement)?.replace([' ', ')'], "");
    let is_padded = |number: &str| number.len() > 1 && number.starts_with('0');
    let is_plain =
        !range.contains(char::is_alphabetic) && !range.split(|c: char| !c.is_ascii_digit()).any(is_padded);
    let clauses = range.split(',').filter(|clause| !clause.is_empty());
    is_plain.then(|| clauses.map(str::to_owned).collect())
}
