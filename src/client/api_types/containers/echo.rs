//! The way to a container, measured.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{ContainerId, Name};

/// The most bytes that one call sends.
pub const MAX_ECHO_BYTES: u64 = 1 << 30;

/// A request to measure the connection to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EchoRequest {
    /// The number of bytes to send, at most 1 GiB.
    #[schema(maximum = 1_073_741_824)]
    pub bytes: u64,
}

/// The result of measuring the connection to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EchoView {
    /// The container's id.
    pub container: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The number of bytes that were sent and returned unchanged.
    pub bytes: u64,
    /// The time until the runner accepted the stream, in microseconds. For the first stream, this includes opening a connection.
    pub opened_micros: u64,
    /// The time from then until all bytes had returned, in microseconds.
    pub took_micros: u64,
}
