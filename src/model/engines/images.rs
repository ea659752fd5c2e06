//! Agents that name an `image`: the admin's policy for them, and the files that Quorate puts into their containers.
//!
//! Each image in use has one pool, which the leader creates from the policy and deletes when no agent needs it. Such an *image
//! pool* and its containers have the label [`IMAGE_LABEL`], which no pool spec from the API may have.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::pool::is_zero;
use crate::{
    Container, ContainerSpec, Grant, IMAGE_DIGEST_LABEL, Labels, Name, NetworkName, POOL_LABEL, PoolId,
    PoolSpec, ProjectHome, Resources, Revision, SERVICE_LABEL, SpecError, UploadPolicy,
    encoding::named::named, is_upload_key, registry_of, service_of_key, split_image_key,
};

/// The label whose value is the image that a pool and its containers are reserved for.
pub const IMAGE_LABEL: &str = "quorate.image";

/// The maximum number of patterns in [`ImagePolicy::allow`].
pub const MAX_IMAGE_PATTERNS: usize = 64;

/// The maximum number of entries in [`ImagePolicy::registry_logins`].
const MAX_REGISTRY_LOGINS: usize = 64;

/// The maximum number of different images in the current specs of all agents that have no `container` settings.
pub const MAX_IMAGES: usize = 50;

/// The subcommand of `quorate` that is the first process of an image pool's container, and keeps it running.
pub const HOLD_SUBCOMMAND: &str = "hold-container";

/// The file that holds the [`EntryPoint`], as JSON, in an image pool's container.
pub const ENTRY_POINT_FILE: &str = "/.quorate/entry-point.json";

/// Which images agents may name, and where their containers are created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct ImagePolicy {
    /// The engines on which containers are created, in round-robin order. An empty list means all engines, including those that
    /// are added later; replicas are then spread over them.
    #[schema(max_items = 32)]
    pub engines: Vec<Name>,
    /// The maximum number of containers, for all images together.
    #[schema(maximum = 1000)]
    pub max: u32,
    /// Patterns of the allowed images, compared with `image` as it is written. `*` matches any characters except `/`. As the whole
    /// last component, it also matches `/`. An empty list allows no image.
    #[schema(max_items = 64)]
    pub allow: Vec<String>,
    /// The labels of the containers.
    #[serde(default)]
    pub labels: Labels,
    /// The resource limits of each container. Zero means no limit.
    #[serde(default)]
    pub resources: Resources,
    /// Seconds after which a container without agents is removed.
    #[serde(default = "default_idle")]
    #[schema(default = default_idle, maximum = 31536000)]
    pub idle_seconds: u32,
    /// The network that the containers are connected to. Defaults to `quorate.isolated`, on which they cannot reach each other.
    #[serde(default)]
    pub network: Option<NetworkName>,
    /// The secret that holds `USER:PASSWORD`. It is sent to the registry of every allowed image that has no entry in
    /// `registry_logins`.
    #[serde(default)]
    pub registry_secret: Option<Name>,
    /// Run agents as the image's user with all of its privileges, as `docker run` does. They are then not isolated from the runner,
    /// or from other agents in the same container.
    #[serde(default)]
    pub as_image_user: bool,
    /// Whether agents may run images that `quorate deploy` builds from a Dockerfile and uploads. `allow` does not apply to them.
    #[serde(default, skip_serializing_if = "UploadPolicy::is_none")]
    pub uploads: UploadPolicy,
    /// For each registry, such as `ghcr.io` or `docker.io`, the secret that holds its `USER:PASSWORD`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_logins: BTreeMap<String, Name>,
    /// The size of `/dev/shm` in each container, in bytes. Zero means the engine's default, usually 64 MiB.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shm_bytes: u64,
    /// What the `container` settings of agents, and so Compose files, may ask for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub grants: BTreeSet<Grant>,
}

named!(
    ImagePolicy,
    omit & [
        "labels",
        "resources",
        "network",
        "registry_secret",
        "as_image_user",
        "uploads",
        "registry_logins",
        "shm_bytes",
        "grants"
    ]
);

fn default_idle() -> u32 {
    60
}

impl Default for ImagePolicy {
    /// Uses all engines, and allows nothing.
    fn default() -> Self {
        Self {
            engines: Vec::new(),
            max: 0,
            allow: Vec::new(),
            labels: Labels::default(),
            resources: Resources::default(),
            idle_seconds: default_idle(),
            network: None,
            registry_secret: None,
            as_image_user: false,
            uploads: UploadPolicy::None,
            registry_logins: BTreeMap::new(),
            shm_bytes: 0,
            grants: BTreeSet::new(),
        }
    }
}

impl ImagePolicy {
    /// Whether one of its patterns matches an image reference.
    pub fn allows(&self, image: &str) -> bool {
        self.allow.iter().any(|pattern| matches_reference(pattern, image))
    }

    /// The secret with the login for an image's registry.
    pub fn secret_for(&self, image: &str) -> Option<&Name> {
        let own = self.registry_logins.get(registry_of(image));
        own.or(self.registry_secret.as_ref())
    }

    pub fn has_grant(&self, grant: Grant) -> bool {
        self.grants.contains(&grant) || (grant == Grant::ImageUser && self.as_image_user)
    }

    pub(crate) fn check_logins(&self) -> Result<(), SpecError> {
        let is_registry = |host: &String| {
            let is_plain = host
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".:-".contains(c));
            is_plain && host.len() <= 255 && registry_of(&format!("{host}/app")) == host
        };
        if self.registry_logins.len() <= MAX_REGISTRY_LOGINS && self.registry_logins.keys().all(is_registry) {
            return Ok(());
        }
        Err(SpecError::Rule(
            "`registry_logins` takes up to 64 registries, each a host without a scheme or a path, such as `ghcr.io`, \
             `docker.io` or `localhost:5000`",
        ))
    }

    /// The spec of an image's pool. `image` may be followed by `#` and the digest that its agents record.
    pub fn pool_spec(&self, name: Name, image: &str) -> PoolSpec {
        self.pool_spec_with(name, image, None)
    }

    /// The spec of the pool with this image key, whose agent may have `container` settings.
    pub fn pool_spec_with(&self, name: Name, key: &str, container: Option<&ContainerSpec>) -> PoolSpec {
        let (is_upload, (image, digest)) = (is_upload_key(key), split_image_key(key));
        let labels = self.labels.iter().chain([(IMAGE_LABEL, image)]);
        let labels = labels.chain(digest.map(|digest| (IMAGE_DIGEST_LABEL, digest)));
        let labels = labels.chain(service_of_key(key).map(|service| (SERVICE_LABEL, service)));
        let as_image_user = self.as_image_user
            || (is_upload && self.uploads == UploadPolicy::AsImageUser)
            || container.is_some_and(|container| container.as_image_user);
        // Always set, because the runner would otherwise inherit it from the image's `ENV`.
        let separation = if as_image_user { "none" } else { "users" };
        PoolSpec {
            engines: self.engines.clone(),
            image: image.to_owned(),
            max: self.max,
            labels: Labels::lenient(labels.map(|(key, value)| (key.into(), value.into()))).0,
            resources: self.resources,
            idle_seconds: self.idle_seconds,
            network: self.network.clone(),
            env: BTreeMap::from([("QUORATE_AGENTS_SEPARATION".to_owned(), separation.to_owned())]),
            registry_secret: self.secret_for(image).filter(|_| !is_upload).cloned(),
            shm_bytes: self.shm_bytes,
            ..PoolSpec::named(name)
        }
    }
}

/// Compares component by component, so that `python:*` does not match `python:5000/app`, an image of another registry.
fn matches_reference(pattern: &str, image: &str) -> bool {
    let (mut patterns, mut components) = (pattern.split('/').peekable(), image.split('/'));
    while let Some(pattern) = patterns.next() {
        if !components
            .next()
            .is_some_and(|one| matches_component(pattern, one))
        {
            return false;
        }
        if pattern == "*" && patterns.peek().is_none() {
            return true;
        }
    }
    components.next().is_none()
}

fn matches_component(pattern: &str, text: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, suffix) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let inner = text
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let rest = inner.and_then(|inner| {
        middle
            .split('*')
            .try_fold(inner, |rest, literal| Some(rest.split_once(literal)?.1))
    });
    rest.is_some()
}

/// The cluster's image policy, as the state keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ImageSettings {
    /// `None` until an admin sets one.
    pub policy: Option<Arc<ImagePolicy>>,
    /// The revision of its last change.
    pub version: Revision,
    /// The engines of the projects that have containers or volumes.
    #[serde(default)]
    pub projects: Arc<BTreeMap<Name, ProjectHome>>,
}

named!(ImageSettings, omit & ["policy", "projects"]);

impl PoolSpec {
    /// Whether Quorate manages this pool for the agents that name its image.
    pub fn is_for_image(&self) -> bool {
        self.labels.get(IMAGE_LABEL).is_some()
    }
}

/// The name of an image's pool, such as `python-ab3d`. The id keeps it apart from a predecessor that is still being deleted.
pub fn image_pool_name(id: PoolId, image: &str) -> Option<Name> {
    let last = image.rsplit('/').next().unwrap_or_default().chars();
    let letters = last.take_while(|c| !":@".contains(*c)).take(20);
    let plain: String = letters
        .map(|c| {
            if c.is_ascii_alphanumeric() {
                c.to_ascii_lowercase()
            } else {
                '-'
            }
        })
        .collect();
    // The names of its containers already have the start of the id.
    let id = id.to_string();
    let suffix = id.get(id.len().saturating_sub(4)..)?;
    let named = |stem: &str| format!("{stem}-{suffix}").parse().ok();
    named(plain.trim_matches('-')).or_else(|| named("image"))
}

impl Container {
    /// The image whose agents this container is reserved for. Only its engine's labels count, so that no runner can claim one.
    pub fn reserved_image(&self) -> Option<&str> {
        let labels = &self.labels.engine;
        labels
            .get(IMAGE_LABEL)
            .filter(|_| labels.get(POOL_LABEL).is_some())
    }
}

/// The default command of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EntryPoint {
    /// Its `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// Its `CMD`.
    pub cmd: Vec<String>,
}

impl EntryPoint {
    /// The program and its arguments. As with `docker run`, `args` replace `CMD` unless they are empty.
    pub fn command(&self, args: &[String]) -> Vec<String> {
        let args = if args.is_empty() { &self.cmd } else { args };
        [self.entrypoint.as_slice(), args].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_crosses_slashes_only_as_the_last_component() {
        for (pattern, image, matches) in [
            ("*", "registry.example:5000/team/app:1", true),
            ("python", "python:3", false),
            ("python:*", "python:3-slim", true),
            ("python:*", "python:5000/app", false),
            ("python*", "python.example/app", false),
            ("python:3.*-s*m", "python:3.13-slim", true),
            ("python:3.*-s*m", "python:3.13m", false),
            ("ab*ba", "aba", false),
            ("registry.example/*", "registry.example/team/app:1", true),
            ("registry.example/*", "registry.example", false),
            ("registry.example/*", "registry.example.org/app", false),
            ("*/app:1", "one/two/app:1", false),
        ] {
            assert_eq!(matches_reference(pattern, image), matches, "{pattern} {image}");
        }
    }

    #[test]
    fn the_policy_always_sets_the_isolation_level() {
        for (as_image_user, level) in [(false, "users"), (true, "none")] {
            let policy = ImagePolicy {
                as_image_user,
                ..ImagePolicy::default()
            };
            let spec = policy.pool_spec("p".parse().unwrap(), "app");
            assert_eq!(spec.env["QUORATE_AGENTS_SEPARATION"], level);
        }
    }

    #[test]
    fn each_registry_gets_only_its_own_login() {
        let with = |host: &str| ImagePolicy {
            registry_logins: [(host.into(), "own".parse().unwrap())].into(),
            ..ImagePolicy::default()
        };
        for (host, image, is_sent) in [
            ("ghcr.io", "ghcr.io/team/app:1", true),
            ("ghcr.io", "ghcr.io.example/app", false),
            ("ghcr.io", "team/ghcr.io", false),
            ("docker.io", "team/app", true),
            ("localhost:5000", "localhost:5001/app", false),
        ] {
            with(host).check_logins().unwrap();
            let spec = with(host).pool_spec("p".parse().unwrap(), image);
            assert_eq!(spec.registry_secret.is_some(), is_sent, "{host} {image}");
        }
        for host in ["https://ghcr.io", "ghcr.io/team", "ghcr", ""] {
            with(host).check_logins().unwrap_err();
        }
    }

    #[test]
    fn every_image_has_a_valid_pool_name() {
        for image in [
            "python:3-slim",
            "a/",
            "a/__",
            "9",
            "r.example/A.b_c@sha256:00",
            &"x".repeat(256),
        ] {
            assert!(image_pool_name(PoolId(7), image).is_some(), "{image}");
        }
    }
}
