//! Reads `Pipfile`, and selects the default category's packages from `Pipfile.lock`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    super::{
        embedded,
        indexes::{OwnIndexes, expand, is_pypi},
        requirements::{file_url, normalized, parse_toml, read_text, unparsable},
        version::{Range, Release},
    },
    Environment, Pin, Pins, all_of, fragment, git_url, needs_lock, requirement, stale,
};
use crate::terminal::error::CliError;

pub(in super::super) const FILE: &str = "Pipfile";
pub(in super::super) const LOCK: &str = "Pipfile.lock";

/// The markers that an entry can have as keys, as in `sys_platform = "== 'win32'"`.
const MARKER_KEYS: [&str; 8] = [
    "os_name",
    "sys_platform",
    "platform_machine",
    "platform_system",
    "platform_python_implementation",
    "implementation_name",
    "python_version",
    "python_full_version",
];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in super::super) struct Pipfile {
    source: Vec<Index>,
    packages: BTreeMap<String, Declared>,
    requires: BTreeMap<String, String>,
    pipenv: Options,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Options {
    install_search_all_sources: bool,
}

#[derive(Debug, Deserialize)]
struct Index {
    #[serde(default)]
    name: String,
    url: String,
    verify_ssl: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Declared {
    Range(String),
    Entry(Box<Entry>),
}

/// A package in either file.
#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
struct Entry {
    version: String,
    extras: Vec<String>,
    markers: String,
    index: Option<String>,
    hashes: Vec<String>,
    git: Option<String>,
    r#ref: Option<String>,
    subdirectory: Option<String>,
    path: Option<String>,
    file: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, serde_json::Value>,
}

#[derive(Debug)]
pub(in super::super) struct Lock {
    root: PathBuf,
    pipfile: Pipfile,
    packages: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct LockFile {
    default: BTreeMap<String, Entry>,
}

impl Pipfile {
    pub(in super::super) fn read(root: &Path) -> Result<Self, CliError> {
        let path = root.join(FILE);
        parse_toml(&read_text(&path)?, &path)
    }

    pub(in super::super) fn python(&self) -> Option<&String> {
        let version = self.requires.get("python_version");
        version.or(self.requires.get("python_full_version"))
    }

    fn entries(&self) -> impl Iterator<Item = (String, Entry)> {
        self.packages.iter().map(|(name, declared)| {
            let entry = match declared {
                Declared::Entry(entry) => (**entry).clone(),
                Declared::Range(version) => Entry {
                    version: version.clone(),
                    ..Entry::default()
                },
            };
            (normalized(name), entry)
        })
    }

    pub(in super::super) fn requirements(&self, root: &Path) -> Vec<String> {
        let line = |(name, entry): (String, Entry)| {
            let rest = entry
                .url(root)
                .map_or_else(|| entry.range().specifiers(), |url| format!(" @ {url}"));
            requirement(&name, &entry.extras, &rest, &entry.marker())
        };
        self.entries().map(line).collect()
    }

    /// The indexes for an installation without a lock file, which cannot tie a package to one of several.
    pub(in super::super) fn unlocked_indexes(&self) -> Result<OwnIndexes, CliError> {
        if self.source.len() > 1 {
            return Err(needs_lock(LOCK, "pipenv"));
        }
        Ok(self.indexes())
    }

    fn indexes(&self) -> OwnIndexes {
        let private = self.source.iter().filter(|one| !is_pypi(&one.url));
        let urls: Vec<_> = private.map(|one| expand(&one.url)).collect();
        let unverified = self.source.iter().filter(|one| one.verify_ssl == Some(false));
        let host = |one: &Index| {
            Some(
                reqwest::Url::parse(&expand(&one.url))
                    .ok()?
                    .host_str()?
                    .to_owned(),
            )
        };
        OwnIndexes {
            default: urls.first().filter(|_| urls.len() == self.source.len()).cloned(),
            is_pinned: !urls.is_empty(),
            extra: if self.pipenv.install_search_all_sources {
                urls
            } else {
                Vec::new()
            },
            trusted: unverified.filter_map(host).collect(),
        }
    }
}

impl Entry {
    fn range(&self) -> Range {
        Range::parse(&self.version).unwrap_or_default()
    }

    fn marker(&self) -> String {
        let keyed = |key: &&str| Some(format!("{key} {}", self.others.get(*key)?.as_str()?));
        all_of(MARKER_KEYS.iter().filter_map(keyed).chain([self.markers.clone()]))
    }

    fn url(&self, root: &Path) -> Option<String> {
        let subdirectory = self.subdirectory.as_deref();
        if let Some(git) = &self.git {
            return Some(git_url(&expand(git), self.r#ref.as_deref(), subdirectory));
        }
        let place = expand(self.path.as_ref().or(self.file.as_ref())?);
        let url = if place.contains("://") {
            place
        } else {
            file_url(&root.join(place.trim_start_matches("file:")))
        };
        Some(url + &fragment(subdirectory))
    }
}

impl Lock {
    pub(in super::super) fn read(root: &Path, pipfile: Pipfile) -> Result<Self, CliError> {
        let path = root.join(LOCK);
        let file: LockFile =
            serde_json::from_str(&read_text(&path)?).map_err(|error| unparsable(&path, &error))?;
        let packages = file.default.into_iter();
        Ok(Self {
            root: root.to_owned(),
            pipfile,
            packages: packages.map(|(name, entry)| (normalized(&name), entry)).collect(),
        })
    }

    pub(super) fn indexes(&self) -> OwnIndexes {
        self.pipfile.indexes()
    }

    pub(super) fn pins(&self, environment: &Environment<'_>) -> Result<Pins, CliError> {
        let applies = |name: &str, entry: &Entry| -> Result<bool, CliError> {
            Ok(name != embedded::NAME && environment.satisfies(&entry.marker(), &BTreeSet::new())?)
        };
        for (name, declared) in self.pipfile.entries() {
            let is_locked = self.packages.get(&name).is_some_and(|locked| {
                let version = locked.version.trim_start_matches('=').parse::<Release>();
                version
                    .ok()
                    .is_none_or(|version| declared.range().contains(&version))
                    && (declared.index.is_none() || locked.index.is_none() || declared.index == locked.index)
            });
            if !is_locked && applies(&name, &declared)? {
                return Err(mismatch(&name));
            }
        }
        let mut pins = Vec::new();
        for (name, entry) in &self.packages {
            if applies(name, entry)? {
                pins.push(self.pin(name, entry)?);
            }
        }
        Ok(Pins(pins))
    }

    fn pin(&self, name: &str, entry: &Entry) -> Result<Pin, CliError> {
        let (sources, url) = (&self.pipfile.source, entry.url(&self.root));
        let index = match &entry.index {
            Some(_) if sources.is_empty() => None,
            Some(named) => Some(
                sources
                    .iter()
                    .find(|one| one.name == *named)
                    .ok_or_else(|| mismatch(name))?,
            ),
            None => sources
                .first()
                .filter(|_| !self.pipfile.pipenv.install_search_all_sources),
        };
        let private = index.filter(|one| url.is_none() && !is_pypi(&one.url));
        Ok(Pin {
            name: name.to_owned(),
            requirement: url.map_or_else(
                || format!("{name}{}", entry.range().specifiers()),
                |url| format!("{name} @ {url}"),
            ),
            index: private.map(|one| expand(&one.url)),
            hashes: entry.hashes.clone(),
        })
    }
}

fn mismatch(name: &str) -> CliError {
    stale(LOCK, &format!("it does not match {FILE} for `{name}`"), "pipenv")
}
