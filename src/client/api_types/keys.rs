//! Request and response types for the keys and states of agents.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::model::{
    Timestamp,
    hub::{Address, Key, MessageView, TimerView},
};

/// A key of a keyed agent, without its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyView {
    /// The key.
    pub key: Key,
    /// The state's version; 0 before the first commit.
    pub version: u64,
    /// The size of the state, in bytes.
    pub bytes: u64,
    /// The time of the last commit, or else of the first message.
    pub updated_at: Timestamp,
    /// The number of timers.
    pub timers: usize,
    /// The number of unacknowledged messages.
    pub waiting: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// Whether no manager has an intact copy of the state.
    pub lost: bool,
}

/// The state, the timers and the waiting messages of a key or a replica.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StateDetails {
    /// The address of the key or the replica.
    pub address: Address,
    /// The state's version, which is also the ETag; 0 before the first commit.
    pub version: u64,
    /// The time of the last commit, or else of the first message.
    pub updated_at: Timestamp,
    /// The state; null if there is none, or if it is lost.
    #[schema(value_type = serde_json::Value)]
    pub state: Box<RawValue>,
    /// Whether no manager has an intact copy of the state.
    pub lost: bool,
    /// The timers, ordered by name.
    pub timers: Vec<TimerView>,
    /// The number of unacknowledged messages.
    pub waiting: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// The first 20 unacknowledged messages. Payloads over 64 KiB are omitted.
    pub messages: Vec<MessageView>,
}

/// A request to replace a state.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StateRequest {
    /// Any JSON value of at most 1 MiB.
    #[schema(value_type = serde_json::Value)]
    pub state: Box<RawValue>,
}

/// The result of replacing a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatePut {
    /// The state's new version, which is also the ETag.
    pub version: u64,
    /// Whether the key, or the replica's state, did not exist before.
    pub created: bool,
}
