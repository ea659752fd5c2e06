//! Chooses the Python version, architecture and C library that wheels are installed for.
//!
//! The target comes from the containers that can run the agent. If there are none yet, it is derived from the name of the image.

use std::{collections::BTreeMap, fmt};

use super::{
    Wanted,
    version::{FACT, Range, Version},
};
use crate::{
    client::{
        ClientError,
        types::{ContainerView, PoolView},
    },
    model::{ContainerState, HostInfo, IMAGE_LABEL},
    terminal::error::CliError,
};

/// The minor versions of glibc for which uv has a platform, in ascending order.
const GLIBCS: [u32; 12] = [17, 28, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40];

/// The glibc of Debian 10 and RHEL 8. Nearly every project has wheels for it.
const PORTABLE_GLIBC: u32 = 28;

/// The containers and pools that a target is chosen from.
pub(crate) trait Inventory {
    /// All containers, once the ready ones have reported their interpreters or the wait for that has ended.
    async fn inspected_containers(&self) -> Result<Vec<ContainerView>, ClientError>;

    async fn all_pools(&self) -> Result<Vec<PoolView>, ClientError>;

    /// The architecture of the containers that the managers create, by Docker's name.
    async fn architecture(&self) -> Result<Option<String>, ClientError>;
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub python: Version,
    pub arch: String,
    pub libc: Libc,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Libc {
    Musl,
    /// With its minor version. A target has one of [`GLIBCS`].
    Glibc(u32),
}

impl Target {
    fn of_container(container: &ContainerView) -> Option<Self> {
        let info = container.assessment.as_ref()?;
        let minor = |version: &str| version.split('.').nth(1)?.parse().ok();
        let libc = match (
            info.fact("platform/glibc").and_then(minor),
            info.fact("platform/musl"),
        ) {
            (Some(found), _) => Libc::Glibc(
                GLIBCS
                    .into_iter()
                    .rfind(|one: &u32| *one <= found)
                    .unwrap_or(GLIBCS[0]),
            ),
            (None, Some(_)) => Libc::Musl,
            (None, None) => Libc::Glibc(PORTABLE_GLIBC),
        };
        Some(Self {
            python: Version::parse(info.fact(FACT)?)?,
            arch: arch_of(container)?.to_owned(),
            libc,
        })
    }

    /// The target that an image's name suggests, such as `python:3.12-alpine` or `uv:python3.12-bookworm`.
    pub(super) fn of_image(image: &str, setting: Option<Version>, arch: &str) -> Option<Self> {
        let last = image.split('@').next()?.rsplit('/').next()?;
        let (name, tag) = last.split_once(':').unwrap_or((last, ""));
        let mut words = tag.split('-');
        let version = match name {
            "python" => words.next(),
            _ => words.find_map(|word| word.strip_prefix("python")),
        };
        Some(Self {
            python: setting.or(version.and_then(Version::parse))?,
            arch: arch.to_owned(),
            libc: if last.contains("alpine") {
                Libc::Musl
            } else {
                Libc::Glibc(PORTABLE_GLIBC)
            },
        })
    }

    /// The same target with a glibc that most containers have.
    pub(super) fn portable(&self) -> Self {
        Self {
            libc: self.libc.min(Libc::Glibc(PORTABLE_GLIBC)),
            ..self.clone()
        }
    }

    /// Whether a wheel with these platform tags can be loaded.
    pub(super) fn runs(&self, platforms: &[String]) -> bool {
        let has_libc = |tag: &str| match self.libc {
            Libc::Musl => tag.starts_with("musllinux"),
            Libc::Glibc(minor) => glibc_of(tag).is_some_and(|needed| needed <= minor),
        };
        platforms
            .iter()
            .any(|tag| tag == "any" || tag.ends_with(&self.arch) && has_libc(tag))
    }

    /// The value of uv's `--python-platform`.
    pub(super) fn uv_platform(&self) -> String {
        match self.libc {
            Libc::Musl => format!("{}-unknown-linux-musl", self.arch),
            Libc::Glibc(minor) => format!("{}-manylinux_2_{minor}", self.arch),
        }
    }

    /// The values of pip's `--platform`, best first. pip does not derive the older ones itself.
    pub(super) fn pip_platforms(&self) -> Vec<String> {
        let names: Vec<String> = match self.libc {
            Libc::Musl => vec!["musllinux_1_2".into(), "musllinux_1_1".into()],
            Libc::Glibc(minor) => {
                let numbered = (5..=minor).rev().map(|minor| format!("manylinux_2_{minor}"));
                numbered.chain(["manylinux2014".into(), "linux".into()]).collect()
            }
        };
        names.iter().map(|name| format!("{name}_{}", self.arch)).collect()
    }

    /// The constraints for the installed wheels, given the platform tags of each. Pure Python runs on any platform.
    pub(super) fn constraints(&self, wheels: &[Vec<String>]) -> Vec<String> {
        let mut terms = self.python.constraints();
        let is_native = |tags: &&Vec<String>| tags.iter().all(|tag| tag != "any");
        let native: Vec<_> = wheels.iter().filter(is_native).collect();
        if native.is_empty() {
            return terms;
        }
        terms.push(format!("platform/arch={}", self.arch));
        terms.push(match self.libc {
            Libc::Musl => "platform/musl".to_owned(),
            Libc::Glibc(target) => {
                let needed = |tags: &Vec<String>| {
                    tags.iter()
                        .filter_map(|tag| glibc_of(tag))
                        .min()
                        .unwrap_or(target)
                };
                format!(
                    "platform/glibc>=2.{}",
                    native.into_iter().map(needed).max().unwrap_or(target)
                )
            }
        });
        terms
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let libc = if self.libc == Libc::Musl { "musl" } else { "glibc" };
        write!(f, "Python {} on {} with {libc}", self.python, self.arch)
    }
}

/// The minor version of the oldest glibc that a platform tag allows (PEP 600).
fn glibc_of(tag: &str) -> Option<u32> {
    match tag.split('_').collect::<Vec<_>>()[..] {
        ["manylinux", "2", minor, ..] => minor.parse().ok(),
        ["manylinux2014", ..] => Some(17),
        ["manylinux2010", ..] => Some(12),
        ["manylinux1", ..] => Some(5),
        _ => None,
    }
}

/// A runner is not trusted, and its architecture becomes part of arguments and constraints.
fn arch_of(container: &ContainerView) -> Option<&str> {
    let arch = container.capabilities.platform.strip_prefix("linux/")?;
    HostInfo::is_capability(arch).then_some(arch)
}

/// Asks the cluster where the agent can run. The `preferred` version is chosen if a container or a pool has it.
pub(super) async fn choose(
    cluster: &impl Inventory,
    wanted: &Wanted<'_>,
    setting: Option<Version>,
    preferred: Option<Version>,
    range: &Range,
) -> Result<Target, CliError> {
    let containers = cluster.inspected_containers().await?;
    let usable = containers.iter().filter(|one| can_host(one, wanted));
    let found: Vec<_> = usable.filter_map(Target::of_container).collect();
    let suits =
        |target: &Target| range.allows(target.python) && setting.is_none_or(|one| one == target.python);
    let is_ideal = |target: &&Target| suits(target) && preferred.is_none_or(|one| one == target.python);
    if let Some(target) = most_common(found.iter().filter(is_ideal)) {
        return Ok(target);
    }
    let arch = match containers.iter().find_map(arch_of) {
        Some(arch) => arch,
        // A laptop often has another architecture than the cluster, so its own is the last resort.
        None => match cluster.architecture().await?.as_deref() {
            Some("amd64") => "x86_64",
            Some("arm64") => "aarch64",
            _ => std::env::consts::ARCH,
        },
    };
    let pools = match cluster.all_pools().await {
        // Pools only add candidates, so a token that may not list them can still deploy.
        Err(error) if error.status() == Some(403) => Vec::new(),
        listed => listed?,
    };
    let images: Vec<&str> = match wanted.image {
        Some(image) => vec![image],
        None => {
            let growing = pools.iter().filter(|pool| may_host(pool, wanted));
            growing.map(|pool| pool.spec.image.as_str()).collect()
        }
    };
    let named = images
        .iter()
        .filter_map(|image| Target::of_image(image, None, arch));
    let named: Vec<_> = named.collect();
    let others = || found.iter().chain(&named);
    // The setting cannot change the Python of an image whose version is known.
    let is_open = wanted.image.is_none() || others().next().is_none();
    let assumed = Target::of_image(wanted.image.unwrap_or_default(), setting, arch).filter(|_| is_open);
    let chosen = named.iter().find(is_ideal).cloned();
    chosen
        .or_else(|| most_common(found.iter().filter(|target| suits(target))))
        .or_else(|| named.iter().chain(&assumed).find(|target| suits(target)).cloned())
        .ok_or_else(|| no_target(wanted, setting, range, others().map(|one| one.python).collect()))
}

fn can_host(container: &ContainerView, wanted: &Wanted<'_>) -> bool {
    let fact = |key: &str| match key {
        "cap.cpu" => Some(container.resources.cpu_millis.to_string()),
        "cap.memory" => Some(container.resources.memory_bytes.to_string()),
        "cap.gpu" => Some(container.resources.gpus.to_string()),
        _ => {
            let label = container.labels.get(key).map(String::as_str);
            label
                .or_else(|| container.assessment.as_ref()?.fact(key))
                .map(str::to_owned)
        }
    };
    matches!(container.state, ContainerState::Ready | ContainerState::Suspect)
        && container.cordoned.is_none()
        && container.drain.is_none()
        && container.labels.get(IMAGE_LABEL).map(String::as_str) == wanted.image
        && wanted.constraints.failing(fact).is_none()
}

/// Whether a new container of the pool may match an agent without an image.
/// The facts that its runner will report are not known yet.
fn may_host(pool: &PoolView, wanted: &Wanted<'_>) -> bool {
    let failing = wanted.constraints.failing(|key| pool.spec.labels.get(key));
    pool.spec.max > 0
        && pool.spec.labels.get(IMAGE_LABEL).is_none()
        && failing.is_none_or(|term| HostInfo::decides(term) || term.starts_with("cap."))
}

/// The target of the largest group of compatible containers, with the oldest glibc among them. A tie goes to the newest Python.
pub(super) fn most_common<'a>(targets: impl Iterator<Item = &'a Target>) -> Option<Target> {
    let mut groups = BTreeMap::new();
    for target in targets {
        let key = (target.python, &target.arch, target.libc != Libc::Musl);
        let (count, oldest) = groups.entry(key).or_insert((0_usize, target));
        (*count, *oldest) = (*count + 1, target.min(*oldest));
    }
    let largest = groups.into_values().max_by_key(|(count, _)| *count);
    largest.map(|(_, target)| target.clone())
}

fn no_target(
    wanted: &Wanted<'_>,
    setting: Option<Version>,
    range: &Range,
    mut found: Vec<Version>,
) -> CliError {
    found.sort();
    found.dedup();
    let found = found
        .iter()
        .map(Version::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    let needed = setting.map_or_else(|| range.to_string(), |version| version.to_string());
    let (what, next) = match (setting, wanted.image) {
        (Some(version), _) if !range.allows(version) => (
            format!("the `python` setting is {version}, but the project requires Python {range}"),
            "change the setting or `requires-python`",
        ),
        (_, Some(image)) if found.is_empty() => (
            format!("cannot tell which Python version the image {image:?} has, and the dependencies must be installed for it"),
            "use a tag with the version, such as `python:3.12-slim`, or add a setting such as `python = \"3.12\"`",
        ),
        (_, None) if found.is_empty() => (
            "no container that matches the agent has `python3`, so there is no version to install the dependencies for".to_owned(),
            "add a setting such as `image = \"python:3.12-slim\"`, or `python = \"3.12\"` for containers that join later",
        ),
        _ => (
            format!("the project requires Python {needed}, but the containers for this agent have {found}"),
            "choose an `image` with that version, or change `requires-python` or the `python` setting",
        ),
    };
    CliError::usage(what, next)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster without containers or pools.
    struct Empty(&'static str);

    impl Inventory for Empty {
        async fn inspected_containers(&self) -> Result<Vec<ContainerView>, ClientError> {
            Ok(Vec::new())
        }

        async fn all_pools(&self) -> Result<Vec<PoolView>, ClientError> {
            Ok(Vec::new())
        }

        async fn architecture(&self) -> Result<Option<String>, ClientError> {
            Ok(Some(self.0.into()))
        }
    }

    #[tokio::test]
    async fn the_first_deployment_gets_the_clusters_architecture_and_not_the_laptops() {
        let wanted = Wanted {
            constraints: &Default::default(),
            image: Some("python:3.12"),
            python: None,
        };
        for (reported, expected) in [("amd64", "x86_64"), ("arm64", "aarch64")] {
            let target = choose(&Empty(reported), &wanted, None, None, &Range::default()).await;
            assert_eq!(target.unwrap().arch, expected);
        }
    }
}
