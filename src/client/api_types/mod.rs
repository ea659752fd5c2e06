//! The JSON request and response types of the API, shared by the server and the client.
//!
//! Times are milliseconds since the Unix epoch. Versions and revisions are Raft log indexes.

mod access;
mod agents;
mod bundles;
mod cluster;
mod configs;
mod containers;
mod dangers;
mod dry_run;
mod emergency;
mod engines;
mod gateway;
mod hub;
mod keys;
mod liveness;
mod migrations;
mod project;
mod saves;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use access::audit::*;
pub use access::hints::mark_admin_advice;
pub use access::namespace::*;
pub use access::sign_in::*;
pub use access::sso::*;
pub use access::token::*;
pub use agents::*;
pub use bundles::*;
pub use cluster::activity::*;
pub use cluster::backups::*;
pub use cluster::event::*;
pub use cluster::groups::*;
pub use cluster::search::*;
pub use cluster::settings::*;
pub use cluster::status::*;
pub use cluster::summary::*;
pub use cluster::tables::*;
pub use cluster::topology::*;
pub use configs::config::*;
pub use configs::secret::*;
pub use containers::echo::*;
pub use containers::registry::*;
pub use containers::stats::*;
pub use dangers::*;
pub use dry_run::*;
pub use emergency::*;
pub use engines::discovery::*;
pub use engines::network::*;
pub use engines::pool::*;
pub use gateway::*;
pub use hub::*;
pub use keys::*;
pub use liveness::*;
pub use migrations::*;
pub use project::*;
pub use saves::*;

pub use crate::model::{BlobCounts, unknown_field};
use crate::model::{Name, Revision};

/// One page of a list.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct List<T> {
    /// The objects on this page.
    pub items: Vec<T>,
    /// Pass this as `?continue=` to get the next page; null on the last page. A page may have fewer items than the limit, or
    /// none, and still not be the last.
    #[serde(rename = "continue")]
    pub next: Option<String>,
    /// The revision at which this page was read. It can differ between pages.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// The response to a change that has no other result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Changed {
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// A newly created object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Created {
    /// The object's id.
    pub id: String,
    /// The object's name.
    pub name: Name,
    /// The object's version.
    #[schema(value_type = u64)]
    pub version: Revision,
}
