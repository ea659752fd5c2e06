//! What is in use in a container at a moment, as its runner measures it. Never in the log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Timestamp;

/// A container's resource usage. Values that its cgroup does not provide are measured for the whole machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sample {
    /// The CPU usage since the previous sample, in thousandths of a CPU.
    pub cpu_millis: u64,
    /// The memory in use, in bytes, excluding what the kernel would reclaim first.
    pub memory_bytes: u64,
    /// The bytes used on the disk that holds the runner's data directory.
    pub disk_used_bytes: u64,
    /// Disk reads, in bytes per second.
    pub disk_read_rate: u64,
    /// Disk writes, in bytes per second.
    pub disk_write_rate: u64,
    /// Network traffic received, in bytes per second.
    pub receive_rate: u64,
    /// Network traffic sent, in bytes per second.
    pub send_rate: u64,
}

/// What a manager holds of a container's samples from a moment on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleHistory {
    /// The samples, the oldest first.
    pub samples: Vec<Sampled>,
    /// Whether nobody else can have any: this manager has held the container's session all the time.
    pub whole: bool,
}

/// A sample, and when a manager took it in by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sampled {
    /// When.
    pub at: Timestamp,
    /// What.
    pub sample: Sample,
}
