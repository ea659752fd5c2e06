//! Reads the dependencies of Poetry 1 and 2, and selects the main group's packages from `poetry.lock`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    env,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    super::{
        embedded,
        indexes::{OwnIndexes, config_home, is_pypi, with_login},
        requirements::{extras_of, file_url, name_of, normalized, parse_toml, range_of, read_text},
        version::{Range, Release},
    },
    Environment, Pin, Pins, all_of, fragment, git_url, needs_lock, requirement, stale,
};
use crate::terminal::error::CliError;

pub(in super::super) const LOCK: &str = "poetry.lock";

/// The table `tool.poetry`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in super::super) struct Settings {
    pub name: String,
    pub version: Option<String>,
    pub scripts: toml::Table,
    dependencies: Dependencies,
    source: Vec<Index>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
struct Index {
    name: String,
    url: Option<String>,
    priority: Option<String>,
    secondary: bool,
}

type Dependencies = BTreeMap<String, Constraint>;

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Constraint {
    Range(String),
    Several(Vec<Details>),
    One(Box<Details>),
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
struct Details {
    version: String,
    extras: Vec<String>,
    optional: bool,
    markers: String,
    python: String,
    platform: Option<String>,
    git: Option<String>,
    #[serde(alias = "branch", alias = "tag")]
    rev: Option<String>,
    subdirectory: Option<String>,
    #[serde(alias = "file")]
    path: Option<PathBuf>,
    url: Option<String>,
}

/// An edge of the dependency graph.
#[derive(Debug, Clone)]
struct Dependency {
    name: String,
    range: Range,
    extras: BTreeSet<String>,
    marker: String,
    optional: bool,
    url: Option<String>,
}

#[derive(Debug)]
pub(in super::super) struct Lock {
    root: PathBuf,
    direct: Vec<Dependency>,
    indexes: Vec<Index>,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct LockFile {
    #[serde(default)]
    package: Vec<Package>,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    /// Where the hashes are before Poetry 1.3.
    #[serde(default)]
    files: BTreeMap<String, Vec<File>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Package {
    name: String,
    version: Release,
    #[serde(default)]
    python_versions: String,
    /// One marker, or one for each group.
    markers: Option<toml::Value>,
    #[serde(default)]
    files: Vec<File>,
    #[serde(default)]
    dependencies: Dependencies,
    #[serde(default)]
    extras: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    source: Origin,
}

#[derive(Debug, Deserialize)]
struct File {
    hash: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Origin {
    r#type: String,
    url: String,
    reference: String,
    resolved_reference: Option<String>,
    subdirectory: Option<String>,
}

impl Settings {
    /// Whether `tool.poetry.dependencies` names a package.
    pub(in super::super) fn has_dependencies(&self) -> bool {
        self.dependencies.keys().any(|name| name != "python")
    }

    pub(in super::super) fn python(&self) -> Option<&str> {
        match self.dependencies.get("python")? {
            Constraint::Range(text) => Some(text),
            _ => None,
        }
    }

    /// The required packages of `tool.poetry.dependencies` as requirements.
    pub(in super::super) fn requirements(&self, root: &Path) -> Vec<String> {
        let line = |one: Dependency| {
            let rest = one
                .url
                .map_or_else(|| one.range.specifiers(), |url| format!(" @ {url}"));
            requirement(&one.name, &one.extras, &rest, &one.marker)
        };
        self.required(root).map(line).collect()
    }

    fn required(&self, root: &Path) -> impl Iterator<Item = Dependency> + use<> {
        let all = edges(&self.dependencies, root).into_iter();
        all.filter(|one| !one.optional && one.name != "python")
    }

    /// Refuses a project without a lock file if a package might be taken from the wrong place. `has_standard` says whether it has
    /// `project.dependencies`, to which Poetry's table then only adds sources.
    pub(in super::super) fn check_unlocked(&self, root: &Path, has_standard: bool) -> Result<(), CliError> {
        let is_private = |index: &Index| index.url.as_deref().is_some_and(|url| !is_pypi(url));
        if self.source.iter().any(is_private)
            || has_standard && self.required(root).any(|one| one.url.is_some())
        {
            return Err(needs_lock(LOCK, "poetry"));
        }
        Ok(())
    }
}

fn edges(dependencies: &Dependencies, root: &Path) -> Vec<Dependency> {
    let mut edges = Vec::new();
    for (name, constraint) in dependencies {
        let all = match constraint {
            Constraint::Range(version) => vec![Details {
                version: version.clone(),
                ..Details::default()
            }],
            Constraint::One(one) => vec![(**one).clone()],
            Constraint::Several(several) => several.clone(),
        };
        edges.extend(all.into_iter().map(|one| one.edge(name, root)));
    }
    edges
}

impl Details {
    fn edge(self, name: &str, root: &Path) -> Dependency {
        let subdirectory = self.subdirectory.as_deref();
        let git = self
            .git
            .map(|git| git_url(&git, self.rev.as_deref(), subdirectory));
        let file = self.url.or(self.path.map(|path| file_url(&root.join(path))));
        let python = Range::parse(&self.python).and_then(|range| range.marker());
        let platform = self.platform.map(|name| format!("sys_platform == '{name}'"));
        Dependency {
            name: normalized(name),
            range: Range::parse(&self.version).unwrap_or_default(),
            extras: self.extras.iter().map(|extra| normalized(extra)).collect(),
            marker: all_of([self.markers].into_iter().chain(python).chain(platform)),
            optional: self.optional,
            url: git.or(file.map(|url| url + &fragment(subdirectory))),
        }
    }
}

impl Dependency {
    fn of_requirement(line: &str) -> Option<Self> {
        Some(Self {
            name: name_of(line)?,
            range: range_of(line).and_then(Range::parse).unwrap_or_default(),
            extras: extras_of(line),
            marker: line.split_once(';').unwrap_or_default().1.to_owned(),
            optional: false,
            url: None,
        })
    }
}

impl Lock {
    /// `standard` is `project.dependencies`, which takes precedence over Poetry's table.
    pub(in super::super) fn read(
        root: &Path,
        settings: &Settings,
        standard: &[String],
    ) -> Result<Self, CliError> {
        let path = root.join(LOCK);
        let mut file: LockFile = parse_toml(&read_text(&path)?, &path)?;
        for package in &mut file.package {
            let older = file.metadata.files.get(&package.name).into_iter().flatten();
            package.files.extend(older.map(|one| File {
                hash: one.hash.clone(),
            }));
            package.name = normalized(&package.name);
        }
        Ok(Self {
            root: root.to_owned(),
            direct: match standard {
                [] => settings.required(root).collect(),
                _ => Vec::from_iter(
                    standard
                        .iter()
                        .filter_map(|line| Dependency::of_requirement(line)),
                ),
            },
            indexes: settings.source.clone(),
            packages: file.package,
        })
    }

    /// A primary source replaces PyPI, also for the requirements of builds.
    pub(super) fn indexes(&self) -> OwnIndexes {
        let is_primary = |one: &&Index| {
            !one.secondary && matches!(one.priority.as_deref(), None | Some("primary" | "default"))
        };
        let has_pypi = self
            .indexes
            .iter()
            .any(|one| one.url.as_deref().is_none_or(is_pypi));
        let first = self.indexes.iter().find(is_primary).filter(|_| !has_pypi);
        OwnIndexes {
            default: first.and_then(|one| Some(authenticated(one.url.as_ref()?, &one.name))),
            is_pinned: !self.indexes.is_empty(),
            ..OwnIndexes::default()
        }
    }

    pub(super) fn pins(&self, environment: &Environment<'_>) -> Result<Pins, CliError> {
        // Before lock version 2.1, only the ranges of its dependants tell which of a package's versions applies.
        let mut candidates = Vec::new();
        for package in &self.packages {
            let has_rivals = self
                .packages
                .iter()
                .filter(|one| one.name == package.name)
                .count()
                > 1;
            if !has_rivals || package.applies(environment)? {
                candidates.push(package);
            }
        }
        candidates.sort_by(|a, b| b.version.cmp(&a.version));
        loop {
            if let Some(chosen) = self.walk(&mut candidates, environment)? {
                return Ok(Pins(chosen.iter().map(|one| one.pin(&self.root)).collect()));
            }
        }
    }

    /// The packages that the project needs. Returns `None` after removing a candidate that was chosen wrongly.
    fn walk<'a>(
        &self,
        candidates: &mut Vec<&'a Package>,
        environment: &Environment<'_>,
    ) -> Result<Option<Vec<&'a Package>>, CliError> {
        let mut queue = VecDeque::new();
        for one in self.direct.iter().filter(|one| one.name != embedded::NAME) {
            if environment.satisfies(&one.marker, &BTreeSet::new())? {
                if !candidates.iter().any(|package| package.satisfies(one)) {
                    let why = format!("it does not match pyproject.toml for `{}`", one.name);
                    return Err(stale(LOCK, &why, "poetry"));
                }
                queue.push_back(one.clone());
            }
        }
        let mut chosen: BTreeMap<String, (&Package, BTreeSet<String>)> = BTreeMap::new();
        while let Some(wanted) = queue.pop_front() {
            let fitting = candidates.iter().find(|one| one.satisfies(&wanted)).copied();
            let named = || candidates.iter().find(|one| one.name == wanted.name).copied();
            // Old lock files leave out pip and setuptools.
            let Some(found) = fitting.or_else(named).filter(|one| one.name != embedded::NAME) else {
                continue;
            };
            let is_new = !chosen.contains_key(&wanted.name);
            let (package, extras) = chosen
                .entry(wanted.name.clone())
                .or_insert((found, BTreeSet::new()));
            if fitting.is_some() && !package.satisfies(&wanted) {
                candidates.retain(|one| !std::ptr::eq(*one, *package));
                return Ok(None);
            }
            if is_new || !extras.is_superset(&wanted.extras) {
                extras.extend(wanted.extras);
                queue.extend(package.needs(extras, &self.root, environment)?);
            }
        }
        Ok(Some(chosen.into_values().map(|(package, _)| package).collect()))
    }
}

impl Package {
    fn satisfies(&self, wanted: &Dependency) -> bool {
        self.name == wanted.name && wanted.range.contains(&self.version)
    }

    fn applies(&self, environment: &Environment<'_>) -> Result<bool, CliError> {
        let markers = self.markers.as_ref();
        let marker = markers.and_then(|one| one.get("main").unwrap_or(one).as_str());
        let python = Range::parse(&self.python_versions).unwrap_or_default();
        Ok(python.contains(&environment.python)
            && environment.satisfies(marker.unwrap_or_default(), &BTreeSet::new())?)
    }

    fn needs(
        &self,
        extras: &BTreeSet<String>,
        root: &Path,
        environment: &Environment<'_>,
    ) -> Result<Vec<Dependency>, CliError> {
        let active = self
            .extras
            .iter()
            .filter(|(name, _)| extras.contains(&normalized(name)));
        let listed: Vec<_> = active
            .flat_map(|(_, lines)| lines)
            .filter_map(|line| name_of(line))
            .collect();
        let mut needed = Vec::new();
        for one in edges(&self.dependencies, root) {
            let is_wanted = !one.optional || one.marker.contains("extra") || listed.contains(&one.name);
            if is_wanted && environment.satisfies(&one.marker, extras)? {
                needed.push(one);
            }
        }
        Ok(needed)
    }

    fn pin(&self, root: &Path) -> Pin {
        let (name, source) = (&self.name, &self.source);
        let subdirectory = source.subdirectory.as_deref();
        let revision = source.resolved_reference.as_ref().unwrap_or(&source.reference);
        let url = match source.r#type.as_str() {
            "git" => Some(git_url(&source.url, Some(revision), subdirectory)),
            "directory" | "file" => Some(file_url(&root.join(&source.url)) + &fragment(subdirectory)),
            "url" => Some(source.url.clone() + &fragment(subdirectory)),
            _ => None,
        };
        let is_private = url.is_none() && !source.url.is_empty() && !is_pypi(&source.url);
        Pin {
            name: name.clone(),
            requirement: url.map_or_else(
                || format!("{name}=={}", self.version),
                |url| format!("{name} @ {url}"),
            ),
            index: is_private.then(|| authenticated(&source.url, &source.reference)),
            hashes: self.files.iter().map(|file| file.hash.clone()).collect(),
        }
    }
}

/// Adds the login that Poetry has for a source, from its variables or from `auth.toml`.
fn authenticated(url: &str, source: &str) -> String {
    let dir = env::var_os("POETRY_CONFIG_DIR").map(PathBuf::from);
    let dir = dir.or_else(|| Some(config_home()?.join("pypoetry")));
    let stored =
        dir.and_then(|dir| toml::from_str::<toml::Table>(&read_text(&dir.join("auth.toml")).ok()?).ok());
    let setting = |key: &str| {
        let variable = format!("POETRY_HTTP_BASIC_{source}_{key}").replace(['-', '.'], "_");
        let in_file = || {
            Some(
                stored
                    .as_ref()?
                    .get("http-basic")?
                    .get(source)?
                    .get(key)?
                    .as_str()?
                    .to_owned(),
            )
        };
        env::var(variable.to_uppercase()).ok().or_else(in_file)
    };
    with_login(url, setting("username"), setting("password"))
}
