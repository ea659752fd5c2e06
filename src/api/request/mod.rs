//! Request handling that all endpoints share: read consistency, paging, writes, watches, quotas and error responses.

pub(super) mod cache_shapes;
pub(super) mod cached;
pub(super) mod context;
pub(super) mod freshness;
pub(super) mod headers;
mod hints;
pub(super) mod metrics;
pub(super) mod names;
pub(super) mod quotas;
pub(super) mod read;
pub(super) mod resource;
pub(super) mod serving;
pub(super) mod watch;
pub(super) mod write;
