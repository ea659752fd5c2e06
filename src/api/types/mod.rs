//! The JSON request and response types of the API, shared by the server and the client.
//!
//! Times are milliseconds since the Unix epoch. Versions and revisions are Raft log indexes.

mod agent;
mod audit;
mod cluster;
mod config;
mod deprecated;
mod discovery;
mod echo;
mod event;
mod hub;
mod liveness;
mod moving;
mod network;
mod pool;
mod registry;
mod secret;
mod stats;
mod token;
mod topology;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use agent::*;
pub use audit::*;
pub use cluster::*;
pub use config::*;
pub use deprecated::*;
pub use discovery::*;
pub use echo::*;
pub use event::*;
pub use hub::*;
pub use liveness::*;
pub use moving::*;
pub use network::*;
pub use pool::*;
pub use registry::*;
pub use secret::*;
pub use stats::*;
pub use token::*;
pub use topology::*;

use crate::model::{Name, Revision};
pub use crate::{blobs::BlobCounts, model::unknown_field};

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
