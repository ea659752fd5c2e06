//! Namespaces: name prefixes with their own tokens and quotas.
//!
//! The namespace `shop` owns the agents, secrets, configs, inboxes and topics that are named `shop`, `shop-*` or `shop.*`. An
//! object does not record its namespace, so creating or deleting a namespace changes no name, route or address.

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use utoipa::ToSchema;

use crate::{
    Constraints, HostPattern, Name, Revision, SpecError, Timestamp,
    agents::spec::validation::{bounded, rule},
    encoding::{named::named, schema::text_schema},
    hub::{Address, CLUSTER_TOKEN},
};

/// The maximum number of namespaces in a cluster.
pub const MAX_NAMESPACES: usize = 1_000;
/// The maximum length of each list in a [`NamespaceSpec`].
const MAX_LISTED: usize = 64;
/// The prefix of agents' ids, which are accepted in place of names.
const AGENT_ID_PREFIX: &str = "a";
/// The longest name of a namespace. It leaves room for the names of its objects.
const MAX_NAME: usize = 32;
/// The maximum number of namespaces of one token.
const MAX_PER_TOKEN: usize = 32;

/// Returns a name up to its first `-` or `.`, which is the name of the namespace that owns it.
pub fn name_prefix(name: &str) -> &str {
    name.split_once(['-', '.']).map_or(name, |(prefix, _)| prefix)
}

/// An invalid name or list of namespaces.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NamespaceError {
    /// The text is not the name of a namespace.
    #[error(
        "`{0}` is not a namespace name: use 1 to {MAX_NAME} characters of a-z, 0-9 and `_`, starting and ending with a letter or digit"
    )]
    Name(String),
    /// The list is too long.
    #[error("a token can have at most {MAX_PER_TOKEN} namespaces")]
    TooMany,
    /// The prefix belongs to the cluster.
    #[error("`{name}` cannot be a namespace, because it is the prefix of {of}: choose another name")]
    Reserved {
        /// The name.
        name: String,
        /// The objects that use the prefix.
        of: &'static str,
    },
}

/// The name of a namespace: a [`Name`] without `-` and `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "SmolStr")]
pub struct NamespaceName(Name);

impl NamespaceName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name as the name of an object.
    pub fn as_name(&self) -> &Name {
        &self.0
    }

    /// Whether an agent, secret, config, inbox or topic with this name belongs to the namespace.
    pub fn owns(&self, name: &str) -> bool {
        name_prefix(name) == self.as_str()
    }

    /// Checks that a namespace may have this name.
    pub fn check_unreserved(&self) -> Result<(), NamespaceError> {
        let of = match self.as_str() {
            CLUSTER_TOKEN => "the cluster's own topics",
            AGENT_ID_PREFIX => "all agent ids",
            "quorate" => "the networks and volumes that Quorate creates",
            _ => return Ok(()),
        };
        let name = self.to_string();
        Err(NamespaceError::Reserved { name, of })
    }

    /// Whether it may be listed in [`NamespaceSpec::reach`].
    pub fn is_reachable(&self) -> bool {
        self.as_str() != AGENT_ID_PREFIX
    }
}

impl FromStr for NamespaceName {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, NamespaceError> {
        let name = text
            .parse()
            .ok()
            .filter(|_| text.len() <= MAX_NAME && name_prefix(text) == text);
        name.map(Self)
            .ok_or_else(|| NamespaceError::Name(text.chars().take(80).collect()))
    }
}

impl TryFrom<SmolStr> for NamespaceName {
    type Error = NamespaceError;

    fn try_from(text: SmolStr) -> Result<Self, NamespaceError> {
        text.parse()
    }
}

impl std::borrow::Borrow<str> for NamespaceName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NamespaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

text_schema!(
    NamespaceName,
    "The name of a namespace: 1 to 32 characters of a-z, 0-9 and `_`, starting and ending with a letter or digit.",
    "^[a-z0-9]([a-z0-9_]*[a-z0-9])?$",
    MAX_NAME
);

/// The namespaces that a token is limited to, sorted. The default, an empty list, covers the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<NamespaceName>", into = "Vec<NamespaceName>")]
pub struct Scope(Option<Arc<[NamespaceName]>>);

impl Scope {
    /// Whether it covers the whole cluster.
    pub fn is_cluster(&self) -> bool {
        self.0.is_none()
    }

    /// Its namespaces; none for the whole cluster.
    pub fn namespaces(&self) -> &[NamespaceName] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Whether it covers the agent, secret, config, inbox or topic with this name.
    pub fn covers(&self, name: &str) -> bool {
        self.is_cluster() || self.namespaces().iter().any(|one| one.owns(name))
    }

    /// Whether it covers the agent, inbox or topic at an address. Only the whole cluster covers other addresses.
    pub fn covers_address(&self, address: &Address) -> bool {
        self.is_cluster() || address.owner().is_some_and(|name| self.covers(name))
    }

    /// Whether it covers everything that another scope covers.
    pub fn includes(&self, other: &Self) -> bool {
        let has_all = other
            .namespaces()
            .iter()
            .all(|one| self.namespaces().contains(one));
        self.is_cluster() || has_all && !other.is_cluster()
    }
}

impl fmt::Display for Scope {
    /// The namespaces, separated by commas; nothing for the whole cluster.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.namespaces().iter().map(NamespaceName::as_str).collect();
        f.write_str(&names.join(", "))
    }
}

impl TryFrom<Vec<NamespaceName>> for Scope {
    type Error = NamespaceError;

    fn try_from(mut names: Vec<NamespaceName>) -> Result<Self, NamespaceError> {
        names.sort();
        names.dedup();
        if names.len() > MAX_PER_TOKEN {
            return Err(NamespaceError::TooMany);
        }
        Ok(Self((!names.is_empty()).then(|| names.into())))
    }
}

impl From<NamespaceName> for Scope {
    fn from(name: NamespaceName) -> Self {
        Self(Some(Arc::from([name])))
    }
}

impl From<Scope> for Vec<NamespaceName> {
    fn from(scope: Scope) -> Self {
        scope.namespaces().to_vec()
    }
}

/// The limits of a namespace. A limit that is left out does not apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct NamespaceQuota {
    /// The number of agents, without finished jobs.
    pub agents: Option<u64>,
    /// The number of replicas that the agents' specs ask for.
    pub replicas: Option<u64>,
    /// The CPU that all replicas reserve, in thousandths of a core.
    pub cpu_millis: Option<u64>,
    /// The memory that all replicas reserve, in bytes.
    pub memory_bytes: Option<u64>,
    /// The size of bundles, checkpoints, saves, the states of keys, timers, configs and secrets, in bytes.
    pub blob_bytes: Option<u64>,
    /// The size of the messages in mailboxes and inboxes, in bytes.
    pub mailbox_bytes: Option<u64>,
}

named!(
    NamespaceQuota,
    omit & [
        "agents",
        "replicas",
        "cpu_millis",
        "memory_bytes",
        "blob_bytes",
        "mailbox_bytes"
    ]
);

/// A namespace's use of each resource that its quota can limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceUsage {
    /// The number of agents, without finished jobs.
    pub agents: u64,
    /// The number of replicas that the agents' specs ask for.
    pub replicas: u64,
    /// The CPU that all replicas reserve, in thousandths of a core.
    pub cpu_millis: u64,
    /// The memory that all replicas reserve, in bytes.
    pub memory_bytes: u64,
    /// The size of bundles, checkpoints, saves, the states of keys, timers, configs and secrets, in bytes.
    pub blob_bytes: u64,
    /// The size of the messages in mailboxes and inboxes, in bytes.
    pub mailbox_bytes: u64,
    /// The number of timers.
    #[serde(default)]
    pub timers: u64,
    /// The size of the timers, in bytes. It is part of `blob_bytes`.
    #[serde(default)]
    pub timer_bytes: u64,
}

/// The settings of a namespace, which an admin chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct NamespaceSpec {
    /// The limits. They apply to every token, and to the namespace's agents.
    pub quota: NamespaceQuota,
    /// A label selector for the containers in which its agents may be placed, such as `quorate.team=shop`. It also applies to
    /// the containers of pools; for those of images, only its terms about the machine do. Replicas that are placed already do not move.
    pub containers: Constraints,
    /// The host names that its tokens may put into `expose.hosts`.
    #[schema(max_items = 64)]
    pub hosts: Vec<HostPattern>,
    /// The users that its tokens may name in `user`.
    #[schema(max_items = 64)]
    pub users: Vec<Name>,
    /// The highest `priority` that its tokens may give an agent.
    #[schema(maximum = 65535)]
    pub max_priority: u16,
    /// The other name prefixes that its tokens may name in an agent's `allow`, `subscribe` and `depends_on`. With `cluster`, its
    /// agents and inboxes can subscribe to the events of the whole cluster.
    #[schema(max_items = 64)]
    pub reach: Vec<NamespaceName>,
}

named!(
    NamespaceSpec,
    omit & ["containers", "hosts", "users", "max_priority", "reach"]
);

impl NamespaceSpec {
    /// Checks the lists.
    pub fn check(&self) -> Result<(), SpecError> {
        bounded("hosts", self.hosts.len(), MAX_LISTED)?;
        bounded("users", self.users.len(), MAX_LISTED)?;
        bounded("reach", self.reach.len(), MAX_LISTED)?;
        rule(
            self.reach.iter().all(NamespaceName::is_reachable),
            "`reach` cannot include `a`, because that is the prefix of all agent ids",
        )
    }
}

/// A namespace as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Namespace {
    /// The prefix that it owns.
    pub name: NamespaceName,
    /// Its settings.
    pub spec: NamespaceSpec,
    /// The log time of its creation.
    pub created_at: Timestamp,
    /// The revision of its last change.
    pub version: Revision,
}

named!(Namespace, omit & []);

impl Namespace {
    /// Whether a name, or every name that matches a pattern, has its own prefix or one in `reach`.
    pub fn reaches(&self, name: &str) -> bool {
        self.name.owns(name) || self.spec.reach.iter().any(|other| other.owns(name))
    }
}
