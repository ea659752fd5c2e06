//! An agent's limits on keys, state and timers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AgentSpec, SpecError, agents::spec::validation::within, encoding::named::named};

/// The limits on an agent's keys, state and timers. Lowering a limit removes nothing, but prevents further growth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct KeyPolicy {
    /// The maximum number of keys.
    #[schema(minimum = 1, maximum = 10000000, default = 1000000)]
    pub max_keys: u32,
    /// The maximum total size of the states of all keys and replicas, in bytes.
    #[schema(minimum = 1, maximum = 1099511627776_u64, default = 2147483648_u64)]
    pub max_bytes: u64,
    /// The maximum number of timers of all keys and replicas.
    #[schema(minimum = 1, maximum = 10000000, default = 1000000)]
    pub max_timers: u32,
    /// The maximum number of messages that wait for one key, including its dead letters.
    #[schema(minimum = 1, maximum = 10000, default = 1000)]
    pub max_backlog: u32,
    /// A key without timers or waiting messages is deleted this many seconds after its last commit. 0 keeps keys forever.
    #[schema(maximum = 316224000)]
    pub expire_seconds: u32,
}

named!(KeyPolicy, omit & []);

impl Default for KeyPolicy {
    fn default() -> Self {
        Self {
            max_keys: 1_000_000,
            max_bytes: 2 << 30,
            max_timers: 1_000_000,
            max_backlog: 1000,
            expire_seconds: 0,
        }
    }
}

impl AgentSpec {
    /// The limits in `keys`, or their defaults.
    pub fn key_policy(&self) -> KeyPolicy {
        self.keys.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn check_keys(&self) -> Result<(), SpecError> {
        let policy = self.key_policy();
        within("keys.max_keys", policy.max_keys, 1..=10_000_000)?;
        within("keys.max_bytes", policy.max_bytes, 1..=1 << 40)?;
        within("keys.max_timers", policy.max_timers, 1..=10_000_000)?;
        within("keys.max_backlog", policy.max_backlog, 1..=10_000)?;
        within("keys.expire_seconds", policy.expire_seconds, 0..=316_224_000)
    }
}
