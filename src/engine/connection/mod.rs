//! The connection to a Docker Engine: transports, timeouts, concurrency limits and decoding of responses.

pub(super) mod access;
mod call_limits;
pub(super) mod calls;
pub(super) mod error;
mod query;
pub(super) mod responses;
mod streaming;
pub(super) mod timeouts;
pub(super) mod transport;
