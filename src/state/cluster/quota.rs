//! Bounds of the whole cluster: what a client can make it hold.

#[cfg(doc)]
use crate::model::{AgentSpec, Container};
use crate::{
    State,
    command::Rejection,
    model::{
        Config, MAX_REPLICAS, ObjectKind, Secret,
        text::{byte_size, sanitize},
    },
};

/// Agents in all, and replicas in all.
pub const MAX_AGENTS: usize = 2_000_000;
/// Containers in all.
pub const MAX_CONTAINERS: usize = 100_000;
/// Containers whose runners joined with the same join token, above which it lets nobody in who needs a new record: as many
/// as one manager holds sessions.
pub const MAX_JOINED: usize = 20_000;
/// Engines in all.
pub const MAX_ENGINES: usize = 1_000;
/// Pools in all.
pub const MAX_POOLS: usize = 100;
/// API tokens in all, and join tokens in all.
pub const MAX_TOKENS: usize = 10_000;
/// Secrets in all: 256 MiB if each is as large as it may be.
pub const MAX_SECRETS: usize = 4_096;
/// Names and values of all configs together, in bytes.
pub const MAX_CONFIG_TOTAL_BYTES: u64 = 1 << 30;
/// The specs of all agents together, in bytes of [`AgentSpec::bytes`].
pub const MAX_SPEC_TOTAL_BYTES: u64 = 1 << 30;
/// The records of all containers together, in bytes of [`Container::bytes`], above which there are no new ones. Those
/// that are there have bounds of their own, and no runner is kept out of its record for what others hold.
pub const MAX_CONTAINER_TOTAL_BYTES: u64 = 1 << 30;

/// The most inboxes.
pub(crate) const MAX_INBOXES: usize = 10_000;
/// Above this many subscriptions in the cluster, no call adds one. Those of specs are bounded by the size of specs.
pub(crate) const MAX_SUBSCRIPTIONS_IN_ALL: usize = 100_000;
/// The most agents with `container` settings. Each needs a pool, and a second one during an update.
pub(crate) const MAX_SERVICES: usize = 200;

/// A limit of the whole cluster, of which a namespace may take only a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shared {
    Agents,
    Replicas,
    SpecBytes,
    Images,
    Services,
    Bundles,
    ConfigBytes,
    Secrets,
    Inboxes,
    Subscriptions,
    KeyMemory,
}

/// The bytes that a config counts towards limits.
pub(crate) fn config_size(config: &Config) -> u64 {
    (config.name.len() + config.content_type.len() + config.value.len()) as u64
}

/// The bytes that a secret counts towards its namespace's quota.
pub(crate) fn secret_size(secret: &Secret) -> u64 {
    (secret.name.len() + secret.sealed.bytes.len()) as u64
}

/// Refuses one more when there are `limit` already.
pub(crate) fn room(count: usize, limit: usize, kind: ObjectKind) -> Result<(), Rejection> {
    if count < limit {
        return Ok(());
    }
    Err(Rejection::Quota(format!(
        "the cluster has reached its limit of {count} {}: remove some first",
        kind.plural()
    )))
}

/// Texts that runners and engines choose are kept up to this many characters.
const MAX_TEXT: usize = 512;

/// A text that others chose, shortened so that it can't fill the state, and without what a terminal would act on.
pub(crate) fn bounded(text: &str) -> String {
    sanitize(text, MAX_TEXT)
}

/// The id that a runner says its container has on its engine, if it can be one: it is shown, and others are found by it.
pub(crate) fn engine_id(told: Option<&String>) -> Option<&str> {
    let part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    told.map(String::as_str)
        .filter(|id| (1..=128).contains(&id.len()) && id.bytes().all(part))
}

/// Formats a usage and the limit that it exceeds, so that rounding does not make them look equal.
pub(crate) fn sizes_with_units(total: u64, limit: u64) -> (String, String) {
    let (used, allowed) = (byte_size(total), byte_size(limit));
    if total > limit && used == allowed {
        return (format!("more than {used}"), allowed);
    }
    (used, allowed)
}

impl State {
    /// Like [`sizes_with_units`]. Rejections are stored with idempotency keys, so older cluster versions keep their wording.
    pub(crate) fn quota_sizes(&self, total: u64, limit: u64) -> (String, String) {
        match self.is_v3() {
            true => sizes_with_units(total, limit),
            false => (format!("{total} bytes"), limit.to_string()),
        }
    }

    /// About how many bytes what it holds for others takes: all that has a bound in bytes.
    pub fn bytes(&self) -> u64 {
        self.config_bytes
            + self.index.spec_bytes
            + self.index.container_bytes
            + self.hub_totals().bytes
            + self.key_usage().memory
            + self.inline_delta_bytes()
    }

    /// Refuses one more container when there are as many as there may be, or their records hold as much.
    pub(crate) fn room_for_container(&self) -> Result<(), Rejection> {
        room(self.containers.len(), MAX_CONTAINERS, ObjectKind::Container)?;
        let total = self.index.container_bytes;
        if total < MAX_CONTAINER_TOTAL_BYTES {
            return Ok(());
        }
        let (total, limit) = self.quota_sizes(total, MAX_CONTAINER_TOTAL_BYTES);
        Err(Rejection::Quota(format!(
            "container records use {total} in total, over the limit of {limit}: \
             remove some containers first, or give them fewer labels"
        )))
    }

    /// Refuses a number of replicas for an agent that has `old` now.
    pub(crate) fn room_for_replicas(&self, old: usize, new: u32) -> Result<(), Rejection> {
        let total = self.index.replicas - old + new as usize;
        Err(Rejection::Quota(if !(1..=MAX_REPLICAS).contains(&new) {
            format!("an agent must have 1 to {MAX_REPLICAS} replicas, not {new}")
        } else if total > MAX_AGENTS {
            format!(
                "the cluster would have {total} replicas, over the limit of {MAX_AGENTS}: scale some agents down first"
            )
        } else {
            return Ok(());
        }))
    }

    /// Refuses specs that would be over the bound together, after one changes from `old` to `new` bytes.
    pub(crate) fn room_for_spec(&self, old: u64, new: u64) -> Result<(), Rejection> {
        let total = self.index.spec_bytes - old + new;
        if total <= MAX_SPEC_TOTAL_BYTES {
            return Ok(());
        }
        let (total, limit) = self.quota_sizes(total, MAX_SPEC_TOTAL_BYTES);
        Err(Rejection::Quota(format!(
            "agent specs would use {total} in total, over the limit of {limit}: \
             delete agents first, or make specs smaller"
        )))
    }

    /// The bytes of all configs after one changes from `old` to `new` bytes.
    pub(crate) fn config_bytes_after(&self, old: u64, new: u64) -> Result<u64, Rejection> {
        let total = self.config_bytes - old + new;
        if total <= MAX_CONFIG_TOTAL_BYTES {
            return Ok(total);
        }
        let (total, limit) = self.quota_sizes(total, MAX_CONFIG_TOTAL_BYTES);
        Err(Rejection::Quota(format!(
            "configs would use {total} in total, over the limit of {limit}: delete some first"
        )))
    }
}
