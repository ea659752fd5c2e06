//! What the API says and takes, as JSON. The client reads the same types back.
//!
//! Times are milliseconds since the Unix epoch, versions and revisions are log indexes.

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
