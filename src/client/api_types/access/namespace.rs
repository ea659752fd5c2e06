//! Namespaces.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{NamespaceName, NamespaceSpec, NamespaceUsage, Revision, Timestamp};

/// A namespace with its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceView {
    /// The name prefix that it owns.
    pub name: NamespaceName,
    /// Its settings.
    pub spec: NamespaceSpec,
    /// Its use of each resource that a quota can limit.
    pub usage: NamespaceUsage,
    /// The objects that it owns. Lists leave this out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captures: Option<NamespaceCaptures>,
    /// The values of its agents and inboxes that its settings do not allow. Lists leave this out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exceeded: Option<ExceededSettings>,
    /// When it was created.
    pub created_at: Timestamp,
    /// The revision of its last change.
    #[schema(value_type = u64)]
    pub version: Revision,
}

/// The values of a namespace's agents and inboxes that its settings do not allow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExceededSettings {
    /// The number of values.
    pub count: u64,
    /// The first 1,000. Those that are in effect come first.
    pub first: Vec<ExceededSetting>,
}

/// A value of an agent or an inbox that its namespace's settings do not allow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExceededSetting {
    /// The agent's name, or `inbox:NAME`.
    pub object: String,
    /// The namespace's setting: `reach`, `hosts`, `users`, `max_priority` or `containers`.
    pub setting: String,
    /// The prefix, host, user or priority in the spec, or the container that has a replica.
    pub value: String,
    /// False if an admin has withdrawn it. A value that the namespace never had, such as one that an admin deployed, is in effect.
    pub in_effect: bool,
}

/// The objects that have a namespace's prefix, by kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceCaptures {
    /// The agents.
    pub agents: CapturedNames,
    /// The secrets.
    pub secrets: CapturedNames,
    /// The configs.
    pub configs: CapturedNames,
    /// The inboxes.
    pub inboxes: CapturedNames,
    /// The topic patterns that have subscribers.
    pub topics: CapturedNames,
}

/// The objects of one kind that have a namespace's prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapturedNames {
    /// The number of objects.
    pub count: u64,
    /// The first 20 names, sorted.
    pub first: Vec<String>,
}
