//! Checks `uv.lock`, and converts it for the installer.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
};

use pep440_rs::VersionSpecifiers;
use serde::Deserialize;

use super::{
    super::{
        embedded,
        requirements::{extras_of, name_of, normalized, parse_toml, range_of, read_text},
        tools::{self, Tools},
    },
    stale,
};
use crate::terminal::error::CliError;

pub(in super::super) const LOCK: &str = "uv.lock";

const PYPI: &str = "https://pypi.org/simple";

#[derive(Debug)]
pub(in super::super) struct Lock {
    /// The project's directory, or the root of its workspace.
    pub dir: PathBuf,
    pub text: String,
    /// The project's name.
    pub project: String,
    packages: Vec<LockedPackage>,
    /// A direct dependency that the lock file does not match.
    pub differs: Option<String>,
    has_quorate: bool,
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
    /// Finds the lock file of the project in `root`, and compares it with the project's `dependencies` unless they are dynamic.
    pub(in super::super) fn find(
        root: &Path,
        project: &str,
        dependencies: Option<&[String]>,
    ) -> Result<Option<Self>, CliError> {
        let Some(dir) = root.ancestors().find(|dir| dir.join(LOCK).is_file()) else {
            return Ok(None);
        };
        let path = dir.join(LOCK);
        let text = read_text(&path)?;
        let packages = parse_toml::<LockFile>(&text, &path)?.package;
        let is_here = |package: &&LockedPackage| {
            package.name == project && package.source.values().any(|place| dir.join(place) == root)
        };
        let differs = match packages.iter().find(is_here) {
            Some(own) => {
                dependencies.and_then(|all| own.metadata.first_difference(all, &with_sources([root, dir])))
            }
            None if dir == root => Some(project.to_owned()),
            // The lock file belongs to an unrelated project in a parent directory.
            None => return Ok(None),
        };
        let declared = dependencies.into_iter().flatten().filter_map(|one| name_of(one));
        let mut names = declared.chain(packages.iter().map(|one| one.name.clone()));
        Ok(Some(Self {
            dir: dir.to_owned(),
            has_quorate: names.any(|name| name == embedded::NAME),
            text,
            project: project.to_owned(),
            packages,
            differs,
        }))
    }

    /// Fails if the lock file is out of date. uv decides if it can, and the comparison of the direct dependencies otherwise.
    pub(in super::super) async fn check(&self, tools: &Tools) -> Result<(), CliError> {
        if env::var("UV_FROZEN").is_ok_and(|value| ["1", "true"].contains(&value.as_str())) {
            return Ok(());
        }
        let file = self.dir.join(LOCK).display().to_string();
        // uv may resolve the project again, and would then look up `quorate` in an index.
        if let Some(uv) = tools.uv.as_ref().filter(|_| !self.has_quorate) {
            let mut command = tools::command(uv);
            command.args([
                "lock",
                "--locked",
                "--quiet",
                "--no-python-downloads",
                "--directory",
            ]);
            command.arg(&self.dir).env_remove("UV_FROZEN");
            if let Some(python) = &tools.matching {
                command.arg("--python").arg(python);
            }
            match tools::run(&mut command).await {
                Ok(_) => return Ok(()),
                Err(output) if output.contains("needs to be updated") => {
                    return Err(stale(&file, &format!("uv reported:\n  {output}"), "uv"));
                }
                // uv may have no suitable interpreter, or no network.
                Err(_) => {}
            }
        }
        self.differs.as_ref().map_or(Ok(()), |name| {
            Err(stale(
                &file,
                &format!("it does not match pyproject.toml for `{name}`"),
                "uv",
            ))
        })
    }

    /// The project's packages as a `pylock.toml` (PEP 751). It has the URL of each file, so no index is asked for a name.
    pub(in super::super) async fn export(&self, uv: &Path) -> Result<String, CliError> {
        let mut command = tools::command(uv);
        command.args([
            "export",
            "--frozen",
            "--format",
            "pylock.toml",
            "--no-default-groups",
            "--no-editable",
        ]);
        command.args(["--package", &self.project, "--no-emit-package", &self.project]);
        command.args(["--no-emit-package", embedded::NAME]);
        command.env_remove("UV_LOCKED").arg("--directory").arg(&self.dir);
        let exported = tools::run(&mut command).await.map_err(|output| {
            CliError::local(
                format!("uv could not export uv.lock:\n  {output}"),
                "run `uv lock`, or upgrade uv to version 0.7 or later",
            )
        })?;
        let mut table: toml::Table = parse_toml(&exported, &self.dir.join(LOCK))?;
        // uv would compare it with the local interpreter. The target was chosen to satisfy it.
        table.remove("requires-python");
        if let Some(packages) = table.get_mut("packages") {
            anchor_paths(packages, &self.dir);
        }
        Ok(table.to_string())
    }

    /// The locked versions as lines of a constraints file; `None` if a package does not come from PyPI.
    pub(in super::super) fn pins(&self) -> Option<Vec<String>> {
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
                // A package with an entry in `tool.uv.sources` may be locked without its range.
                let declared = clauses(range_of(requirement).unwrap_or_default());
                one.specifier.is_empty() && with_sources.contains(name)
                    || declared.zip(clauses(&one.specifier)).is_none_or(|(a, b)| a == b)
            };
            locked
                .iter()
                .any(|one| one.name == name && one.extras == extras_of(requirement) && same_range(one))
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

/// The clauses of a version range, in a form that does not depend on their spelling or order.
fn clauses(range: &str) -> Option<BTreeSet<String>> {
    let specifiers: VersionSpecifiers = range.replace(')', "").trim().parse().ok()?;
    Some(specifiers.iter().map(ToString::to_string).collect())
}

/// Makes the paths in an export absolute, because it is written to another directory.
fn anchor_paths(value: &mut toml::Value, dir: &Path) {
    match value {
        toml::Value::Array(items) => items.iter_mut().for_each(|item| anchor_paths(item, dir)),
        toml::Value::Table(table) => {
            for (key, value) in table.iter_mut() {
                match value {
                    toml::Value::String(path) if key == "path" => {
                        *path = dir.join(&*path).display().to_string()
                    }
                    _ => anchor_paths(value, dir),
                }
            }
        }
        _ => {}
    }
}
