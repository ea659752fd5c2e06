//! Pools.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{ImagePolicy, Name, PoolId, PoolSpec, ProjectHome, Revision, Timestamp};

/// The state of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolState {
    /// All of the pool's containers have a runner.
    Steady,
    /// Containers are being created.
    Growing,
    /// Containers are being drained or removed.
    Shrinking,
    /// The pool's most recent container did not become ready. The pool retries with increasing delays.
    Failing,
    /// The pool is removing its containers, and will then be deleted.
    Deleting,
}

/// A pool and its current status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    /// The pool's id. Its containers carry it in the label `quorate.pool`.
    pub id: PoolId,
    /// The pool's name.
    pub name: Name,
    /// The revision of the pool's last change; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The pool's state. It is derived from the containers, so it may change without a new version.
    pub state: PoolState,
    /// The reason why the pool is failing or, otherwise, why it last grew or shrank.
    pub reason: String,
    /// The number of containers, including those being created or removed.
    pub size: usize,
    /// The number of containers that are ready.
    pub ready: usize,
    /// The digest of the image that the containers are created from; null until an engine has reported it.
    pub digest: Option<String>,
    /// When the pool was created.
    pub created_at: Timestamp,
    /// The pool's spec. The values in `env` are `(hidden)` unless the caller may change pools.
    pub spec: Arc<PoolSpec>,
}

/// The cluster's image policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImagePolicyView {
    /// The revision of the policy's last change, or 0; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The policy. It is null until an admin sets one, and no image is allowed until then.
    pub policy: Option<ImagePolicy>,
    /// The architecture that images must have, such as `amd64`: that of the binary which the managers install in containers. Absent
    /// while adoption is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
}

/// The projects that have containers or volumes on an engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectList {
    /// The engine of each project, by the project's name. There are at most 1,000.
    pub projects: std::collections::BTreeMap<String, ProjectHome>,
}

/// A request to move a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProjectMove {
    /// The project's new engine. With null, the cluster forgets the engine of a project that has no containers.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    pub engine: Option<Name>,
}
