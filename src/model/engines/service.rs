//! Agents that have containers of their own, such as the services of a Compose file: host names, volumes and published ports.
//!
//! Each [`ContainerSpec`] of such an agent has its own image pool, which [`SERVICE_LABEL`] identifies. A change of the spec
//! therefore replaces the containers, as a change of the image does.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::pool::is_zero;
use crate::{
    AgentKind, AgentSpec, BundleId, Container, Grant, Handover, Mount, Name, NetworkName, PoolSpec,
    SpecError,
    agents::spec::validation::{bounded, line, mount_target, rule, within},
    encoding::named::named,
};

/// The label of a service's pool and containers. Its value is the agent's name, `:` and a hash of the [`ContainerSpec`].
pub const SERVICE_LABEL: &str = "quorate.service";

/// The directory in a service's container to which the links of [`ContainerSpec::secrets`] point.
pub const SECRETS_LINK: &str = "/dev/shm/quorate-secrets";

/// The most entries of each list in a [`ContainerSpec`].
pub const MAX_CONTAINER_ENTRIES: usize = 64;

/// Settings for containers that belong to one agent. Each replica gets its own container.
// The JSON form is hashed and must stay the same in every version, so a new field must be skipped when it has its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct ContainerSpec {
    /// The project whose network and volumes the agent shares. The name must not contain a dot.
    pub project: Name,
    /// The agent's host names on the project's network. Agents with host names or volumes run on their project's engine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub aliases: Vec<String>,
    /// The container's own host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Entries for `/etc/hosts`, as `NAME:ADDRESS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub extra_hosts: Vec<String>,
    /// Existing networks to connect to, in addition to the project's. Needs the grant `external`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub networks: Vec<NetworkName>,
    /// The ports that are published on the engine's machine. Needs the grant `publish`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub publish: Vec<PublishedPort>,
    /// The volumes and other file systems that are mounted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub mounts: Vec<Mount>,
    /// Give each `VOLUME` of the image that `mounts` does not cover a volume of the project, so that its data outlives the container.
    /// Such a volume ties the project to its engine, and limits the agent to one replica. Paths such as `/tmp` and `node_modules` are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_image_volumes: bool,
    /// A tar archive, plain or compressed with gzip, that is unpacked at `/` before the container starts. Needs the grant
    /// `image-user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<BundleId>,
    /// Further files and directories of the container whose changes `files.image` keeps, such as the writable parts of `files`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub kept_paths: Vec<String>,
    /// For each path, the secret that all users of the container can read there. It must also be in the agent's `secrets`. A path
    /// outside `/run/secrets` needs the grant `image-user`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, Name>,
    /// Run as the image's user with all of its privileges. Needs the grant `image-user`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_image_user: bool,
    /// With `as_image_user`, the `USER[:GROUP]` that replaces the image's user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Run a privileged container. Needs the grant `privileges`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Linux capabilities to add, such as `NET_ADMIN`. Needs the grant `privileges`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub cap_add: Vec<String>,
    /// The size of `/dev/shm`, in bytes. Zero means the image policy's.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shm_bytes: u64,
}

named!(ContainerSpec, omit & []);

/// A port that is published on the engine's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct PublishedPort {
    /// The port in the container.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The port on the machine. With 0, the engine chooses one. Any other value limits the agent to one replica.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub host_port: u16,
    /// The machine's address to listen on. Defaults to all addresses.
    #[serde(default)]
    pub host_ip: Option<String>,
    /// Whether it is a UDP port.
    #[serde(default)]
    pub udp: bool,
}

named!(PublishedPort, omit & []);

/// Whether a text can be resolved by Docker's DNS server.
pub fn is_container_host_name(text: &str) -> bool {
    text.parse::<NetworkName>().is_ok()
}

/// Whether a secret may be linked at this path without [`Grant::ImageUser`].
pub fn is_default_secret_path(path: &str) -> bool {
    path.starts_with("/run/secrets/")
}

impl ContainerSpec {
    /// A spec that asks for nothing but containers of its own.
    pub fn of_project(project: Name) -> Self {
        Self {
            project,
            aliases: Vec::new(),
            hostname: None,
            extra_hosts: Vec::new(),
            networks: Vec::new(),
            publish: Vec::new(),
            mounts: Vec::new(),
            keeps_image_volumes: false,
            files: None,
            kept_paths: Vec::new(),
            secrets: BTreeMap::new(),
            as_image_user: false,
            user: None,
            privileged: false,
            cap_add: Vec::new(),
            shm_bytes: 0,
        }
    }

    /// Whether `mounts` has persistent data. Only the engine knows whether the image has volumes too.
    pub fn has_volumes(&self) -> bool {
        self.mounts.iter().any(Mount::is_persistent)
    }

    /// Whether `mounts` has a volume or another mount at this path.
    pub fn has_mount_at(&self, path: &str) -> bool {
        let path = std::path::Path::new(path);
        self.mounts
            .iter()
            .any(|one| path == std::path::Path::new(&one.target))
    }

    /// The project's volumes for the `VOLUME` paths of an agent's image.
    pub fn image_volumes(&self, agent: &str, paths: impl IntoIterator<Item = String>) -> Vec<Mount> {
        BTreeSet::from_iter(paths)
            .iter()
            .filter(|path| {
                self.keeps_image_volumes && !self.has_mount_at(path) && !Mount::is_disposable(path)
            })
            .take(MAX_CONTAINER_ENTRIES)
            .map(|path| Mount::unnamed_volume(agent, path))
            .collect()
    }

    pub fn has_exclusive_mount(&self) -> bool {
        self.mounts.iter().any(|one| one.exclusive)
    }

    /// The archives that are unpacked in its containers.
    pub(crate) fn archives(&self) -> impl Iterator<Item = BundleId> {
        self.mounts.iter().filter_map(|one| one.seed).chain(self.files)
    }

    /// Whether it must run on its project's engine.
    pub fn needs_home(&self) -> bool {
        !self.aliases.is_empty() || self.has_volumes()
    }

    /// The ports of the machine that only one container can have, each with whether it is a UDP port.
    pub fn host_ports(&self) -> impl Iterator<Item = (u16, bool)> {
        let fixed = self.publish.iter().filter(|one| one.host_port > 0);
        fixed.map(|one| (one.host_port, one.udp))
    }

    pub fn needed_grants(&self) -> BTreeSet<Grant> {
        let replaces_files =
            self.files.is_some() || !self.secrets.keys().all(|path| is_default_secret_path(path));
        let own = [
            (self.as_image_user || replaces_files, Grant::ImageUser),
            (!self.publish.is_empty(), Grant::Publish),
            (!self.networks.is_empty(), Grant::External),
            (self.privileged || !self.cap_add.is_empty(), Grant::Privileges),
        ];
        let own = own.into_iter().filter_map(|(is, grant)| is.then_some(grant));
        own.chain(self.mounts.iter().flat_map(Mount::needed_grants))
            .collect()
    }

    /// Its canonical form, for its size and its hash.
    pub(crate) fn json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn check(&self, spec: &AgentSpec) -> Result<(), SpecError> {
        for (field, count) in [
            ("container.aliases", self.aliases.len()),
            ("container.extra_hosts", self.extra_hosts.len()),
            ("container.networks", self.networks.len()),
            ("container.publish", self.publish.len()),
            ("container.mounts", self.mounts.len()),
            ("container.kept_paths", self.kept_paths.len()),
            ("container.secrets", self.secrets.len()),
            ("container.cap_add", self.cap_add.len()),
        ] {
            bounded(field, count, MAX_CONTAINER_ENTRIES)?;
        }
        within("container.shm_bytes", self.shm_bytes, 0..=1 << 40)?;
        let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
        let is_entry = |entry: &String| {
            entry.split_once(':').is_some_and(|(name, address)| {
                is_container_host_name(name) && (is_address(address) || address == "host-gateway")
            })
        };
        let is_port = |one: &PublishedPort| one.port > 0 && one.host_ip.as_deref().is_none_or(is_address);
        let is_passed = |name: &Name| {
            spec.secrets
                .iter()
                .any(|one| one.name == *name && one.env.is_none())
        };
        for (holds, text) in [
            (spec.image.is_some(), "`container` needs an `image`"),
            (
                !self.project.contains('.'),
                "`container.project` must not contain a dot",
            ),
            (
                self.aliases
                    .iter()
                    .chain(&self.hostname)
                    .all(|name| is_container_host_name(name)),
                "`container.aliases` and `container.hostname` take names of up to 128 letters, digits, `.`, `_` and `-`",
            ),
            (
                self.extra_hosts.iter().all(is_entry),
                "`container.extra_hosts` takes entries such as `db:192.0.2.1` or `host:host-gateway`",
            ),
            (
                self.publish.iter().all(is_port),
                "`container.publish` needs a `port` above 0, and a `host_ip` must be an IP address",
            ),
            (spec.replicas == 1 || !spec.has_host_port(), ONE_REPLICA),
            (spec.replicas == 1 || !self.has_exclusive_mount(), ONE_WRITER),
            (
                self.secrets.values().all(is_passed),
                "each secret in `container.secrets` must be listed in `secrets`, without `env`",
            ),
            (
                self.user.is_none() || self.as_image_user,
                "`container.user` needs `container.as_image_user`",
            ),
        ] {
            rule(holds, text)?;
        }
        let mut texts = self.cap_add.iter().chain(&self.user);
        texts.try_for_each(|text| line("container", text))?;
        self.mounts.iter().try_for_each(Mount::check)?;
        for path in &self.kept_paths {
            mount_target(path, &mut BTreeSet::new())?;
        }
        let mut seen = BTreeSet::new();
        let mut targets = self
            .mounts
            .iter()
            .map(|mount| &mount.target)
            .chain(self.secrets.keys());
        targets.try_for_each(|target| mount_target(target, &mut seen))
    }
}

/// Why an agent with a fixed host port cannot be scaled.
pub const ONE_REPLICA: &str = "an agent that publishes a fixed `host_port` can have only one replica: remove the port, and expose the agent on the gateway";

/// Why an agent with an unnamed volume cannot be scaled.
pub const ONE_WRITER: &str = "an agent with an unnamed volume, such as a `VOLUME` of its image, can have only one replica: mount a named volume there if replicas can share the files, or a tmpfs if they need not be kept";

impl AgentSpec {
    /// The value of [`SERVICE_LABEL`] on its containers.
    pub fn service_id(&self) -> Option<String> {
        // FNV-1a. A collision could only confuse two specs of the same agent.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        self.has_own_containers().then_some(())?;
        // A runner chooses the directories that it keeps once, while its container is unused.
        let kept = self.keeps_image_changes().then(|| {
            format!(
                "image:{}:{}",
                self.bundles.is_some(),
                self.working_dir.as_deref().unwrap_or_default()
            )
        });
        let hash = self
            .container
            .iter()
            .flat_map(|one| one.json())
            // An earlier container may have a runner that cannot save volumes.
            .chain(self.keeps_files().then_some(1))
            // It may also lack the rules that send connections through its runner.
            .chain(self.holds_direct_connections().then_some(2))
            .chain(kept.unwrap_or_default().into_bytes())
            .fold(0xcbf2_9ce4_8422_2325, step);
        Some(format!("{}:{hash:016x}", self.name))
    }

    /// Whether its old and new containers cannot run at the same time.
    pub fn has_host_port(&self) -> bool {
        self.container
            .as_ref()
            .is_some_and(|one| one.host_ports().next().is_some())
    }

    /// Whether each of its containers takes over the address of the one before. Proxies such as nginx resolve a name only once.
    pub fn keeps_address(&self) -> bool {
        self.container.as_ref().is_some_and(|one| !one.aliases.is_empty())
            && (self.replicas, self.kind, self.handover) == (1, AgentKind::Service, Handover::Cold)
            && !self.serves_beside_successor()
    }

    pub(crate) fn check_container(&self) -> Result<(), SpecError> {
        self.container
            .as_ref()
            .map_or(Ok(()), |container| container.check(self))
    }
}

impl PoolSpec {
    /// The name of the agent that has this image pool to itself.
    pub fn service_agent(&self) -> Option<&str> {
        Some(self.labels.get(SERVICE_LABEL)?.split_once(':')?.0)
    }
}

impl Container {
    /// The service that goes with [`Self::reserved_image`].
    pub fn reserved_service(&self) -> Option<&str> {
        self.reserved_image()?;
        self.labels.engine.get(SERVICE_LABEL)
    }
}

#[cfg(test)]
#[path = "service_tests.rs"]
mod tests;
