//! The states and timers of keys and replicas, and the commit that changes them together with mailboxes.
//!
//! Guarantees:
//!
//! - A commit is applied completely or not at all.
//! - All messages to one key form one series in the agent's shared mailbox, and are delivered one at a time with the key's state.
//! - A firing and the timer's change are one step, so each firing is exactly one message.
//! - A version is a number of the hub, so none is used twice, even after a deletion or a recovery.
//!
//! A commit stores its state in memory. The leader later moves large states into packs (see `hub::packing`).

mod backlog;
mod commit;
pub(super) mod firings;
mod manage;
mod store;
mod timers;

use std::sync::Arc;

use imbl::OrdSet;

pub(super) use self::backlog::KeyBacklogs;
pub use self::store::{KeyStore, KeyUsage, PackUsage, Record};
use super::caller::listens;
use crate::{
    Index, State,
    cluster::quota::Shared,
    model::{
        Agent, AgentId, ObjectKind, Timestamp,
        hub::{HubError, HubErrorKind, KeyPolicy},
    },
};

/// The memory that the keys, states and timers of all agents may use.
pub const MAX_KEY_MEMORY: u64 = 2 << 30;

/// Commits of large states wait while so many bytes have yet to be packed.
const MAX_UNPACKED_BYTES: u64 = 96 << 20;

/// Derived from the stores of all agents.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct KeyIndex {
    usage: KeyUsage,
    /// The next timer of each agent that accepts messages.
    wakes: OrdSet<(Timestamp, AgentId)>,
}

impl State {
    /// The states and timers of an agent, once it has had any.
    pub fn key_store(&self, agent: AgentId) -> Option<&Arc<KeyStore>> {
        self.key_stores.get(&agent)
    }

    /// All agents that have had states or timers.
    pub fn key_stores(&self) -> impl Iterator<Item = (&Arc<Agent>, &Arc<KeyStore>)> {
        let stores = self.key_stores.iter();
        stores.filter_map(|(id, store)| Some((self.agents.get(id)?, store)))
    }

    /// The usage of all agents together.
    pub fn key_usage(&self) -> KeyUsage {
        self.index.hub.keys.usage
    }

    /// The numbers of commits and of timer messages since the cluster was created.
    pub fn key_counts(&self) -> (u64, u64) {
        (self.hub.commits, self.hub.firings)
    }

    /// Changes an agent's store, and updates the indexes and the references to blobs.
    fn change_store<T>(&mut self, agent: AgentId, change: impl FnOnce(&mut KeyStore) -> T) -> T {
        let is_listening = self.agents.get(&agent).is_some_and(|agent| listens(agent));
        let store = Arc::make_mut(self.key_stores.entry(agent).or_default());
        let (used, wake) = (store.usage(), store.wake());
        let changed = change(store);
        store.version = self.revision;
        let index = &mut self.index.hub.keys;
        index.usage = index.usage + store.usage() - used;
        if store.wake() != wake && is_listening {
            wake.and_then(|wake| index.wakes.remove(&(wake, agent)));
            index.wakes.extend(store.wake().map(|wake| (wake, agent)));
        }
        let (added, emptied) = store.take_pack_changes();
        let usage = store.usage();
        self.count_keys(agent, used, usage);
        added.iter().for_each(|pack| self.index.note_blob(*pack));
        emptied.iter().for_each(|pack| self.index.forget_blob(*pack));
        if !(added.is_empty() && emptied.is_empty()) {
            self.touch(ObjectKind::Checkpoint);
        }
        self.touch(ObjectKind::Message);
        changed
    }

    /// Suspends the timers of an agent that is stopped, and resumes them when it is started.
    pub(crate) fn follow_desired(&mut self, agent: &Agent) {
        let Some(wake) = self.key_store(agent.id).and_then(|store| store.wake()) else {
            return;
        };
        let wakes = &mut self.index.hub.keys.wakes;
        match listens(agent) {
            true => wakes.insert((wake, agent.id)),
            false => wakes.remove(&(wake, agent.id)),
        };
        self.touch(ObjectKind::Message);
    }

    /// Removes the states and timers of an agent that is being deleted.
    pub(crate) fn drop_key_store(&mut self, agent: AgentId) {
        let Some(store) = self.key_stores.remove(&agent) else {
            return;
        };
        self.count_keys(agent, store.usage(), KeyUsage::default());
        let index = &mut self.index.hub.keys;
        index.usage = index.usage - store.usage();
        store.wake().and_then(|wake| index.wakes.remove(&(wake, agent)));
        for pack in store.packs() {
            self.index.forget_blob(pack.blob);
            self.touch(ObjectKind::Checkpoint);
        }
    }

    pub(super) fn index_keys(&self, index: &mut Index) {
        for (agent, store) in self.key_stores() {
            let keys = &mut index.hub.keys;
            keys.usage = keys.usage + store.usage();
            let wake = store.wake().filter(|_| listens(agent));
            keys.wakes.extend(wake.map(|wake| (wake, agent.id)));
            store.packs().for_each(|pack| index.note_blob(pack.blob));
        }
    }

    pub(super) fn key_violation(&self) -> Option<String> {
        let mut stores = self.key_stores.iter();
        let (agent, _) = stores.find(|(id, store)| !self.agents.contains_key(*id) || !store.is_sound())?;
        Some(format!(
            "the keys of {agent} have outlived it, or are inconsistent"
        ))
    }

    /// Checks the limits for a change that replaces `old` by `new`. A change that uses less is always allowed.
    fn room_for_keys(&self, agent: &Agent, old: KeyUsage, new: KeyUsage) -> Result<(), HubError> {
        let KeyPolicy {
            max_keys,
            max_bytes,
            max_timers,
            ..
        } = agent.spec.key_policy();
        let own = self.key_store(agent.id).map(|store| store.usage());
        let (own, all) = (own.unwrap_or_default() + new - old, self.key_usage() + new - old);
        let limits = [
            (new.keys > old.keys, own.keys, max_keys.into(), "keys", "max_keys"),
            (
                new.bytes > old.bytes,
                own.bytes,
                max_bytes,
                "bytes of state",
                "max_bytes",
            ),
            (
                new.timers > old.timers,
                own.timers,
                max_timers.into(),
                "timers",
                "max_timers",
            ),
        ];
        for (grows, total, limit, unit, field) in limits {
            if grows && total > limit {
                return Err(HubErrorKind::Quota.because(format!(
                    "agent `{}` would have {total} {unit}, over its limit of {limit}: delete some, or raise `keys.{field}` in its spec",
                    agent.spec.name
                )));
            }
        }
        let (name, memory) = (&agent.spec.name, new.memory.saturating_sub(old.memory));
        let counted = |usage: KeyUsage| usage.bytes + if self.is_v5() { usage.timer_bytes } else { 0 };
        self.check_blob_quota(name, counted(old), counted(new))
            .and_then(|()| self.check_share(name, Shared::KeyMemory, memory))
            .map_err(|why| HubErrorKind::Quota.because(why.to_string()))?;
        if new.memory > old.memory && all.memory > MAX_KEY_MEMORY {
            let (limit, _) = self.quota_sizes(MAX_KEY_MEMORY, MAX_KEY_MEMORY);
            return Err(HubErrorKind::Quota.because(format!(
                "the keys and timers of all agents are limited to {limit} of memory: delete some, or set `keys.expire_seconds`"
            )));
        }
        if new.unpacked > old.unpacked && all.unpacked > MAX_UNPACKED_BYTES {
            return Err(HubErrorKind::Unavailable.because(
                "large states arrive faster than the managers move them to disk: try again; if this persists, check their free disk space and `blobs.quota`",
            ));
        }
        Ok(())
    }
}
