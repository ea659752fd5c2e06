//! Request and response types for the dry run of several changes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{AgentSpec, Name};

/// The most entries in each list of a [`BatchDryRunRequest`].
pub const MAX_BATCH_CHANGES: usize = 4096;

/// Changes that are to be tried together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BatchDryRunRequest {
    /// The configs and secrets to store. They are tried before the agents.
    #[schema(max_items = 4096)]
    pub values: Vec<PlannedValue>,
    /// The specs to deploy. Each replaces the spec of the agent with its name, if there is one.
    #[schema(max_items = 4096)]
    pub agents: Vec<AgentSpec>,
    /// A job that runs, and is deleted, before the other changes are made.
    pub release_job: Option<AgentSpec>,
}

/// A config or a secret, without its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedValue {
    /// Whether it is a config or a secret.
    pub kind: ValueKind,
    /// Its name.
    pub name: Name,
    /// The size of its value. For a config, add the length of its content type.
    pub bytes: usize,
}

/// The kind of a [`PlannedValue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ValueKind {
    /// A config.
    Config,
    /// A secret.
    Secret,
}

/// An order in which every change would be accepted. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BatchDryRun {
    /// All indexes of the request's `values`, in the order in which to store them.
    pub values: Vec<usize>,
    /// All indexes of the request's `agents`, in the order in which to deploy them.
    pub agents: Vec<usize>,
}
