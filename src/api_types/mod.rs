//! What the API says and takes, as JSON. The client reads the same types back.
//!
//! Times are milliseconds since the Unix epoch, versions and revisions are log indexes.

mod access;
mod agents;
mod cluster;
mod configs;
mod containers;
mod deprecated;
mod engines;
mod hub;
mod liveness;
mod migrations;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use access::audit::*;
pub use access::token::*;
pub use agents::*;
pub use cluster::event::*;
pub use cluster::status::*;
pub use cluster::topology::*;
pub use configs::config::*;
pub use configs::secret::*;
pub use containers::echo::*;
pub use containers::registry::*;
pub use containers::stats::*;
pub use deprecated::*;
pub use engines::discovery::*;
pub use engines::network::*;
pub use engines::pool::*;
pub use hub::*;
pub use liveness::*;
pub use migrations::*;

use crate::model::{Name, Revision};
pub use crate::{blobs::BlobCounts, model::unknown_field};

/// A page of a list.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct List<T> {
    /// The objects of this page.
    pub items: Vec<T>,
    /// Give it as `?continue=` to get the next page; null on the last one. A page may hold fewer
    /// items than the limit, also none, and still not be the last.
    #[serde(rename = "continue")]
    pub next: Option<String>,
    /// The revision this page shows. Each page shows its own.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// The answer to a change that leaves nothing else to say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Changed {
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// A new object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Created {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: Name,
    /// Its version.
    #[schema(value_type = u64)]
    pub version: Revision,
}
