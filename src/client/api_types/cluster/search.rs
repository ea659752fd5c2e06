//! The results of a search for objects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::Revision;

/// The best matches of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchResults {
    /// The revision that was searched.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The number of matches, including those beyond the limit.
    pub total: usize,
    /// The matches, best first.
    pub items: Vec<SearchMatch>,
}

/// An object that matches a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchMatch {
    /// The kind of object.
    pub kind: SearchKind,
    /// The object's name. A manager is named like `manager 2`, and a migration after its replica, like `web/2`.
    pub name: String,
    /// The object's id; null for configs, secrets and inboxes.
    pub id: Option<String>,
    /// The state of an agent, a container, an engine or a pool, or the step of a migration; otherwise null.
    pub state: Option<String>,
}

/// A kind of object that a search can find.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchKind {
    /// An agent.
    Agent,
    /// A container.
    Container,
    /// An engine.
    Engine,
    /// A pool.
    Pool,
    /// A config.
    Config,
    /// A secret.
    Secret,
    /// An inbox.
    Inbox,
    /// A manager.
    Manager,
    /// An API token. Only admins find tokens.
    Token,
    /// A migration.
    Migration,
}
