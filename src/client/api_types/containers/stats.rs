//! The resource usage of containers and agents.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{ContainerId, ManagerId, Name, Sample, Sampled, Timestamp};

/// The recent resource usage of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerStats {
    /// The container's id.
    pub container: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The start of the requested time range.
    pub since: Timestamp,
    /// The samples from the last hour, oldest first. Each has `at`, `cpu_millis`, `memory_bytes`, `disk_used_bytes` and, in bytes
    /// per second, `disk_read_rate`, `disk_write_rate`, `receive_rate` and `send_rate`.
    pub samples: Vec<SampleView>,
    /// The managers that provided samples. Each stores the samples from the time when the container's runner was connected to it.
    #[schema(value_type = Vec<u64>)]
    pub managers: Vec<ManagerId>,
    /// The managers that did not respond in time; their samples are missing. If the runner was connected to its current manager
    /// for the whole time range, no other manager is queried.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
}

/// A container's resource usage at one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SampleView {
    /// When a manager received the sample.
    pub at: Timestamp,
    /// The measurements.
    #[serde(flatten)]
    pub sample: Sample,
}

impl From<Sampled> for SampleView {
    fn from(Sampled { at, sample }: Sampled) -> Self {
        Self { at, sample }
    }
}

/// The current resource usage of an agent.
#[derive(Debug, Serialize, ToSchema)]
pub struct AgentUsage {
    /// The replicas that were measured.
    pub replicas: Vec<ReplicaUsage>,
}

/// The resource usage of all processes of one replica.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReplicaUsage {
    /// The replica's number, from 1.
    pub ordinal: u32,
    /// When the responding manager received the measurement.
    pub at: Timestamp,
    /// The CPU time since the replica's process started, in milliseconds.
    pub cpu_time_millis: u64,
    /// The resident memory without mapped files, in bytes. Pages that processes share are counted for each of them.
    pub memory_bytes: u64,
}
