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
    /// When it was created.
    pub created_at: Timestamp,
    /// The revision of its last change.
    #[schema(value_type = u64)]
    pub version: Revision,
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
