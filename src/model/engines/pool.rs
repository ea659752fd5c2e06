//! Pools: containers that Quorate makes from an image, and removes again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    ContainerSpec, EngineId, HostInfo, Labels, Name, NetworkName, Resources, Revision, Timestamp,
    encoding::named::named, primitives::id::typed_id,
};

typed_id!(
    /// A pool's id. The pool's containers are labelled with it on their engines.
    PoolId,
    "o",
    "a pool"
);

/// The label with the id of the pool that has made a container. Other clusters leave such a container alone.
pub const POOL_LABEL: &str = "quorate.pool";

/// Containers of one pool, at most.
pub const MAX_POOL_SIZE: u32 = 1_000;

/// The spec of a pool: which containers it creates, and how many.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct PoolSpec {
    /// The pool's name, which must be unique among pools.
    pub name: Name,
    /// The engines on which containers are created, in round-robin order. A request must name at least one. The list is empty
    /// in the pools of an image policy that uses all engines.
    #[schema(max_items = 32)]
    pub engines: Vec<Name>,
    /// The container image. A tag is resolved once, and all containers are created from the resulting digest.
    #[schema(min_length = 1, max_length = 256, pattern = "^[A-Za-z0-9][A-Za-z0-9._/:@-]*$")]
    pub image: String,
    /// The command that keeps a container running, such as `sleep infinity`. If empty, the image's default command is used.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub command: Vec<String>,
    /// The minimum number of containers, retained even when idle.
    #[serde(default)]
    #[schema(maximum = 1000)]
    pub min: u32,
    /// The maximum number of containers.
    #[schema(maximum = 1000)]
    pub max: u32,
    /// The labels of the pool's containers.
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
    /// The environment variables of the containers.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The secret that holds `USER:PASSWORD` for the image's registry.
    #[serde(default)]
    pub registry_secret: Option<Name>,
    /// The volumes that are mounted in each container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 32)]
    pub volumes: Vec<Volume>,
    /// The size of `/dev/shm` in each container, in bytes. Zero means the engine's default, usually 64 MiB.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shm_bytes: u64,
}

pub(super) fn is_zero(bytes: &u64) -> bool {
    *bytes == 0
}

/// A volume or a directory that is mounted in a pool's containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Volume {
    /// The name of a volume, which is created if necessary, or an existing absolute path on the engine's machine. Without one,
    /// each container gets its own volume, which is removed with it.
    #[serde(default)]
    #[schema(min_length = 1, max_length = 8192)]
    pub source: Option<String>,
    /// The absolute path in the container.
    #[schema(min_length = 2, max_length = 8192)]
    pub target: String,
    /// Whether it is mounted read-only.
    #[serde(default)]
    pub read_only: bool,
}

named!(Volume, omit & ["source", "read_only"]);

impl Volume {
    /// Whether its source is a path on the engine's machine.
    pub fn is_bind(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.starts_with('/'))
    }
}

named!(
    PoolSpec,
    omit & [
        "command",
        "min",
        "labels",
        "resources",
        "network",
        "env",
        "registry_secret",
        "volumes",
        "shm_bytes"
    ]
);

impl PoolSpec {
    /// One with the defaults, and without an engine, an image or room to grow.
    pub fn named(name: Name) -> Self {
        Self {
            name,
            engines: Vec::new(),
            image: String::new(),
            command: Vec::new(),
            min: 0,
            max: 0,
            labels: Labels::default(),
            resources: Resources::default(),
            idle_seconds: default_idle(),
            network: None,
            env: BTreeMap::new(),
            registry_secret: None,
            volumes: Vec::new(),
            shm_bytes: 0,
        }
    }

    /// Whether a container of the other spec is also one of this spec, if its engine is still listed.
    pub fn has_same_containers(&self, other: &Self) -> bool {
        // A field that is not named here needs new containers, and so does one that is added later.
        let but_for_policies = Self {
            engines: self.engines.clone(),
            min: self.min,
            max: self.max,
            idle_seconds: self.idle_seconds,
            registry_secret: self.registry_secret.clone(),
            ..other.clone()
        };
        *self == but_for_policies
    }
}

fn default_idle() -> u32 {
    600
}

/// A container that a pool has, or is about to make or to remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PoolMember {
    /// Where.
    pub engine: EngineId,
    /// Whether it is to be removed.
    #[serde(default)]
    pub leaving: bool,
    /// Whether it was created from an earlier spec, and is to be replaced.
    #[serde(default)]
    pub outdated: bool,
    /// Whether it died with unsaved state directories, so that it is renamed instead of removed.
    #[serde(default)]
    pub has_unsaved: bool,
    /// Whether it was created but not started, because an earlier container of its agent had its published port or its address.
    #[serde(default)]
    pub is_prepared: bool,
    /// The number of its fixed address on its project's network, or 0.
    #[serde(default)]
    pub address: u8,
}

named!(
    PoolMember,
    omit & ["leaving", "outdated", "has_unsaved", "is_prepared", "address"]
);

/// A pool in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Pool {
    /// Its id.
    pub id: PoolId,
    /// What it is to keep.
    pub spec: Arc<PoolSpec>,
    /// Its containers by number. One is noted here before it is made, and until it is known to be removed.
    pub members: BTreeMap<u64, PoolMember>,
    /// The number of its next container. None is given twice.
    pub next: u64,
    /// The digest that its image had when it was first used.
    pub digest: Option<String>,
    /// What the runner of the last container that it gave up had found. It tells an empty pool what the next one will have.
    pub found: Option<Arc<HostInfo>>,
    /// Why it last grew or shrank.
    pub reason: String,
    /// Why its last container did not get ready, until one does.
    pub trouble: Option<String>,
    /// Whether it is forgotten once its containers are removed.
    #[serde(default)]
    pub deleted: bool,
    /// The revision of its last change.
    pub version: Revision,
    /// Log time of its creation.
    pub created_at: Timestamp,
    /// The container that was added to replace an outdated one, until that one is retired. It may exceed `max`.
    #[serde(default)]
    pub successor: Option<u64>,
    /// The settings of the agent that has this image pool to itself.
    #[serde(default)]
    pub container: Option<Arc<ContainerSpec>>,
    /// Whether its image was found to have a `VOLUME` that `container` keeps.
    #[serde(default)]
    pub has_image_volumes: bool,
    /// Former containers with unsaved state directories whose engine was removed. They are renamed and kept if they reappear.
    #[serde(default)]
    pub left_unsaved: BTreeSet<u64>,
}

named!(
    Pool,
    omit & [
        "digest",
        "found",
        "trouble",
        "deleted",
        "successor",
        "container",
        "has_image_volumes",
        "left_unsaved"
    ]
);

impl Pool {
    /// The name of one of its containers, on its engine and here. It fits the rule for names, and no other pool has it.
    pub fn member_name(&self, number: u64) -> String {
        let (name, id) = (self.spec.name.as_str(), self.id.to_string());
        format!("{name:.28}-{:.8}-{number}", id.trim_start_matches("o-"))
    }

    /// The number of the container with this name, if it is one that the pool has ever given.
    pub fn number_of(&self, name: &str) -> Option<u64> {
        let number = name.rsplit_once('-')?.1.parse().ok()?;
        (number < self.next && self.member_name(number) == name).then_some(number)
    }

    /// The numbers of the containers that it means to keep.
    pub fn staying(&self) -> impl DoubleEndedIterator<Item = u64> {
        let staying = self.members.iter().filter(|(_, member)| !member.leaving);
        staying.map(|(number, _)| *number)
    }

    /// The numbers of the staying containers that are to be replaced.
    pub fn outdated(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.staying().filter(|number| self.is_outdated(*number))
    }

    /// Whether a container was created from an earlier spec.
    pub fn is_outdated(&self, number: u64) -> bool {
        self.members.get(&number).is_some_and(|member| member.outdated)
    }

    /// How many containers it may keep: `max`, and one more during a replacement.
    pub fn ceiling(&self) -> usize {
        let is_replacing =
            self.successor.is_some() || (self.spec.max > 0 && self.outdated().next().is_some());
        self.spec.max as usize + usize::from(is_replacing)
    }

    /// Whether it exceeds `max` by one without having a successor, as it does when a second update has outdated the successor.
    pub fn has_extra(&self) -> bool {
        self.successor.is_none() && self.staying().count() == self.spec.max as usize + 1
    }

    /// How many containers it may add. Those that an engine does not let go count, too, up to as many again.
    pub fn room(&self) -> usize {
        let most = if self.deleted { 0 } else { self.spec.max as usize };
        let of_staying = most.saturating_sub(self.staying().count());
        of_staying.min((2 * most).saturating_sub(self.members.len()))
    }
}
