//! The index of what each namespace holds.
//!
//! It has an entry for each namespace that exists, so the hooks in this file do nothing for other names. A new namespace counts the
//! existing objects once, in the same way as a snapshot that is loaded.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use super::{Upload, owned};
use crate::{
    KeyUsage, Mailbox, State,
    bundles::pinned_by,
    cluster::quota::{config_size, secret_size},
    model::{
        Agent, AgentId, AgentSpec, Bundle, BundleId, Config, Desired, Event, Migration, MigrationId, Name,
        NamespaceName, NamespaceUsage, ReplicaId, Secret,
        hub::{DeadLetter, MailboxId},
        name_prefix,
    },
};

/// The usage and the indexed objects of one namespace.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Holdings {
    /// With the finished jobs, and without configs, secrets and timers in `blob_bytes`. [`State::usage_in`] returns what counts towards the quotas.
    pub(super) usage: NamespaceUsage,
    /// The part of `usage` that belongs to finished jobs.
    finished: NamespaceUsage,
    pub(super) config_bytes: u64,
    pub(super) secrets: u64,
    secret_bytes: u64,
    pub(super) spec_bytes: u64,
    pub(super) key_memory: u64,
    /// The bundles that count against its quota: those of its agents' generations, and its uploads that await a deploy.
    pub(super) bundles: OrdMap<BundleId, HeldBundle>,
    pub(super) dead_letters: OrdSet<u64>,
    pub(super) migrations: OrdSet<MigrationId>,
    /// The retained events of its agents and inboxes, oldest first.
    pub(super) events: Vector<Arc<Event>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct HeldBundle {
    /// How often the generations of the namespace's agents name it.
    pub(super) pins: u64,
    /// The size that is counted.
    pub(super) bytes: u64,
}

/// Adds to a total or subtracts from it. It wraps around, so that a subtraction always undoes an addition.
type Step = fn(u64, u64) -> u64;

/// The tables that decide whether a bundle counts, and with which size.
type BundleTables<'a> = (
    &'a OrdMap<BundleId, Arc<Bundle>>,
    &'a OrdMap<BundleId, Arc<Upload>>,
);

/// The usage of one agent, without its data.
pub(super) fn usage_of(spec: &AgentSpec) -> NamespaceUsage {
    let replicas = u64::from(spec.replicas);
    NamespaceUsage {
        agents: 1,
        replicas,
        cpu_millis: spec.resources.cpu_millis.saturating_mul(replicas),
        memory_bytes: spec.resources.memory_bytes.saturating_mul(replicas),
        ..NamespaceUsage::default()
    }
}

fn count_usage(total: &mut NamespaceUsage, own: NamespaceUsage, step: Step) {
    total.agents = step(total.agents, own.agents);
    total.replicas = step(total.replicas, own.replicas);
    total.cpu_millis = step(total.cpu_millis, own.cpu_millis);
    total.memory_bytes = step(total.memory_bytes, own.memory_bytes);
}

/// Whether a spec is that of a job without a schedule. A scheduled job keeps its part of the quota, so that its runs can start.
pub(super) fn is_one_off(spec: &AgentSpec) -> bool {
    spec.is_job() && spec.schedule.is_none()
}

fn is_stopped(agent: &Agent) -> bool {
    matches!(agent.desired, Desired::Stopped | Desired::Removed)
}

/// The ordinals of the wanted replicas that have not ended.
fn unfinished(agent: &Agent) -> impl Iterator<Item = u32> {
    let replicas = (1..=agent.spec.replicas).zip(agent.replicas.iter());
    replicas.filter_map(|(ordinal, replica)| replica.ended.is_none().then_some(ordinal))
}

/// Whether an agent is a job that runs again only on request.
pub(super) fn is_finished(agent: &Agent) -> bool {
    is_one_off(&agent.spec) && (is_stopped(agent) || unfinished(agent).next().is_none())
}

impl Holdings {
    fn count_agent(&mut self, agent: &Agent, step: Step, tables: BundleTables<'_>) {
        count_usage(&mut self.usage, usage_of(&agent.spec), step);
        if is_finished(agent) {
            count_usage(&mut self.finished, usage_of(&agent.spec), step);
        }
        self.spec_bytes = step(self.spec_bytes, agent.spec_bytes());
        for id in pinned_by(agent) {
            self.count_bundle(name_prefix(&agent.spec.name), id, |pins| step(pins, 1), tables);
        }
    }

    /// Changes the number of a bundle's pins, and counts the bundle again.
    fn count_bundle(
        &mut self,
        namespace: &str,
        id: BundleId,
        change: impl FnOnce(u64) -> u64,
        (bundles, uploads): BundleTables<'_>,
    ) {
        let old = self.bundles.remove(&id).unwrap_or_default();
        self.usage.blob_bytes -= old.bytes;
        let payer = uploads.get(&id).and_then(|upload| upload.payer.as_ref());
        let pins = change(old.pins);
        if pins > 0 || payer.is_some_and(|payer| payer.as_str() == namespace) {
            let bytes = bundles.get(&id).map_or(0, |bundle| bundle.bytes);
            self.usage.blob_bytes += bytes;
            self.bundles.insert(id, HeldBundle { pins, bytes });
        }
    }

    fn count_keys(&mut self, keys: KeyUsage, step: Step) {
        self.key_memory = step(self.key_memory, keys.memory);
        self.usage.blob_bytes = step(self.usage.blob_bytes, keys.bytes);
        self.usage.timers = step(self.usage.timers, keys.timers);
        self.usage.timer_bytes = step(self.usage.timer_bytes, keys.timer_bytes);
    }

    fn count_secret(&mut self, secret: &Secret, step: Step) {
        self.secrets = step(self.secrets, 1);
        self.secret_bytes = step(self.secret_bytes, secret_size(secret));
    }

    fn add_dead_letter(&mut self, dead: &DeadLetter) {
        self.usage.mailbox_bytes += dead.message.post.weight();
        self.dead_letters.insert(dead.number);
    }
}

/// The holdings of the namespace that owns a name.
fn entry<'a>(all: &'a mut OrdMap<NamespaceName, Holdings>, name: &str) -> Option<&'a mut Holdings> {
    // `get_mut` copies shared nodes even if the key is absent.
    if all.is_empty() || !all.contains_key(name_prefix(name)) {
        return None;
    }
    all.get_mut(name_prefix(name))
}

fn add_event(all: &mut OrdMap<NamespaceName, Holdings>, event: &Arc<Event>) {
    if let Some(name) = event.owner()
        && let Some(held) = entry(all, name)
    {
        held.events.push_back(event.clone());
    }
}

impl State {
    /// The holdings of the namespace that owns a name.
    pub(super) fn holdings(&self, name: &str) -> Option<&Holdings> {
        self.index.namespaces.get(name_prefix(name))
    }

    /// The usage that counts towards the quotas. The index is the same at every cluster version, so the difference is made here.
    pub(super) fn usage_in(&self, held: &Holdings) -> NamespaceUsage {
        let mut usage = held.usage;
        if self.is_v4() {
            count_usage(&mut usage, held.finished, u64::wrapping_sub);
            usage.blob_bytes += held.config_bytes + held.secret_bytes;
        }
        if self.is_v5() {
            usage.blob_bytes += usage.timer_bytes;
        }
        usage
    }

    /// The size of the messages of the namespace that owns a name, or zero if there is none.
    pub(crate) fn namespace_mailbox_bytes(&self, name: &str) -> u64 {
        self.holdings(name).map_or(0, |held| held.usage.mailbox_bytes)
    }

    pub(crate) fn count_agent(&mut self, agent: &Agent) {
        if let Some(held) = entry(&mut self.index.namespaces, &agent.spec.name) {
            held.count_agent(agent, u64::wrapping_add, (&self.bundles, &self.uploads));
        }
    }

    pub(crate) fn uncount_agent(&mut self, agent: &Agent) {
        if let Some(held) = entry(&mut self.index.namespaces, &agent.spec.name) {
            held.count_agent(agent, u64::wrapping_sub, (&self.bundles, &self.uploads));
        }
    }

    /// Counts a job as finished, or as running again, after one of its replicas has ended or has been revived.
    pub(crate) fn count_ended_replica(&mut self, id: ReplicaId, has_ended: bool) {
        if let Some(agent) = self.agents.get(&id.agent)
            && is_one_off(&agent.spec)
            && !is_stopped(agent)
            && id.ordinal <= agent.spec.replicas
            && let Some(held) = entry(&mut self.index.namespaces, &agent.spec.name)
            && unfinished(agent).all(|ordinal| ordinal == id.ordinal)
        {
            let step: Step = if has_ended {
                u64::wrapping_add
            } else {
                u64::wrapping_sub
            };
            count_usage(&mut held.finished, usage_of(&agent.spec), step);
        }
    }

    /// Counts the creation, replacement or deletion of a config.
    pub(crate) fn count_config(&mut self, name: &str, old: Option<&Config>, new: Option<&Config>) {
        if let Some(held) = entry(&mut self.index.namespaces, name) {
            held.config_bytes = held.config_bytes + new.map_or(0, config_size) - old.map_or(0, config_size);
        }
    }

    /// Counts the creation, replacement or deletion of a secret.
    pub(crate) fn count_secret(&mut self, name: &str, old: Option<&Secret>, new: Option<&Secret>) {
        if let Some(held) = entry(&mut self.index.namespaces, name) {
            old.into_iter()
                .for_each(|old| held.count_secret(old, u64::wrapping_sub));
            new.into_iter()
                .for_each(|new| held.count_secret(new, u64::wrapping_add));
        }
    }

    /// Counts a change of an agent's keys, states and timers.
    pub(crate) fn count_keys(&mut self, agent: AgentId, before: KeyUsage, after: KeyUsage) {
        if before != after
            && !self.namespaces.is_empty()
            && let Some(agent) = self.agents.get(&agent)
            && let Some(held) = entry(&mut self.index.namespaces, &agent.spec.name)
        {
            held.count_keys(after, u64::wrapping_add);
            held.count_keys(before, u64::wrapping_sub);
        }
    }

    /// Counts a change in the size of an agent's checkpoints. It does nothing once the agent is deleted.
    pub(crate) fn count_data(&mut self, agent: AgentId, before: u64, after: u64) {
        if before != after
            && !self.namespaces.is_empty()
            && let Some(agent) = self.agents.get(&agent)
            && let Some(held) = entry(&mut self.index.namespaces, &agent.spec.name)
        {
            held.usage.blob_bytes = held.usage.blob_bytes + after - before;
        }
    }

    /// Counts a change in the size of a mailbox.
    pub(crate) fn count_mailbox(&mut self, id: &MailboxId, before: u64, after: u64) {
        if before != after
            && let Some(name) = self.namespace_of_mailbox(id).map(|one| one.name.clone())
            && let Some(held) = self.index.namespaces.get_mut(&name)
        {
            held.usage.mailbox_bytes = held.usage.mailbox_bytes + after - before;
        }
    }

    pub(crate) fn count_dead_letter(&mut self, dead: &DeadLetter) {
        if let Some(name) = dead.address.owner()
            && let Some(held) = entry(&mut self.index.namespaces, name)
        {
            held.add_dead_letter(dead);
        }
    }

    pub(crate) fn uncount_dead_letter(&mut self, dead: &DeadLetter) {
        if let Some(name) = dead.address.owner()
            && let Some(held) = entry(&mut self.index.namespaces, name)
        {
            held.usage.mailbox_bytes -= dead.message.post.weight();
            held.dead_letters.remove(&dead.number);
        }
    }

    pub(crate) fn count_migration(&mut self, migration: &Migration) {
        if let Some(held) = entry(&mut self.index.namespaces, &migration.agent) {
            held.migrations.insert(migration.id);
        }
    }

    pub(crate) fn uncount_migration(&mut self, migration: &Migration) {
        if let Some(held) = entry(&mut self.index.namespaces, &migration.agent) {
            held.migrations.remove(&migration.id);
        }
    }

    pub(crate) fn count_event(&mut self, event: &Arc<Event>) {
        add_event(&mut self.index.namespaces, event);
    }

    /// Forgets the cluster's oldest event.
    pub(crate) fn uncount_event(&mut self, event: &Event) {
        if let Some(name) = event.owner()
            && let Some(held) = entry(&mut self.index.namespaces, name)
        {
            held.events.pop_front();
        }
    }

    /// Counts a bundle again after its size, its payer or its existence has changed.
    pub(crate) fn recount_bundle(&mut self, id: BundleId) {
        let all = self.index.namespaces.iter();
        let holders = all.filter(|(_, held)| held.bundles.contains_key(&id));
        let mut names: Vec<NamespaceName> = holders.map(|(name, _)| name.clone()).collect();
        names.extend(self.uploads.get(&id).and_then(|upload| upload.payer.clone()));
        for name in names {
            if let Some(held) = self.index.namespaces.get_mut(&name) {
                held.count_bundle(name.as_str(), id, |pins| pins, (&self.bundles, &self.uploads));
            }
        }
    }

    /// Counts what some namespaces hold, from the tables. `agents` is the index of names, which the state lacks while it is loaded.
    pub(crate) fn count_holdings<'a>(
        &self,
        names: impl IntoIterator<Item = &'a NamespaceName>,
        agents: &OrdMap<Name, AgentId>,
    ) -> OrdMap<NamespaceName, Holdings> {
        let mut all = OrdMap::new();
        for name in names {
            all.insert(name.clone(), self.count_named_objects(name, agents));
        }
        if all.is_empty() {
            return all;
        }
        for dead in self.dead_letters.values() {
            if let Some(name) = dead.address.owner()
                && let Some(held) = entry(&mut all, name)
            {
                held.add_dead_letter(dead);
            }
        }
        for migration in self.migrations.values() {
            if let Some(held) = entry(&mut all, &migration.agent) {
                held.migrations.insert(migration.id);
            }
        }
        for event in &self.events(None).unwrap_or_default() {
            add_event(&mut all, event);
        }
        for (id, upload) in &self.uploads {
            if let Some(payer) = &upload.payer
                && let Some(held) = entry(&mut all, payer.as_str())
            {
                held.count_bundle(payer.as_str(), *id, |pins| pins, (&self.bundles, &self.uploads));
            }
        }
        all
    }

    fn count_named_objects(&self, name: &NamespaceName, agents: &OrdMap<Name, AgentId>) -> Holdings {
        let mut held = Holdings::default();
        for agent in owned(agents, name, None).filter_map(|(_, id)| self.agents.get(id)) {
            held.count_agent(agent, u64::wrapping_add, (&self.bundles, &self.uploads));
            let keys = self
                .key_store(agent.id)
                .map(|store| store.usage())
                .unwrap_or_default();
            held.count_keys(keys, u64::wrapping_add);
            held.usage.blob_bytes += self.checkpoint_bytes(agent.id);
            for (_, mailbox) in self.mailboxes_of(agent.id) {
                held.usage.mailbox_bytes += mailbox.usage().bytes;
            }
        }
        for (_, inbox) in self.inboxes_of(name) {
            held.usage.mailbox_bytes += inbox.usage().bytes;
        }
        for (_, config) in owned(&self.configs, name, None) {
            held.config_bytes += config_size(config);
        }
        for (_, secret) in owned(&self.secrets, name, None) {
            held.count_secret(secret, u64::wrapping_add);
        }
        held
    }

    /// The inboxes with a namespace's prefix, by name.
    pub(super) fn inboxes_of<'a>(
        &'a self,
        namespace: &'a NamespaceName,
    ) -> impl Iterator<Item = (&'a MailboxId, &'a Arc<Mailbox>)> {
        let rest = self.mailboxes(MailboxId::Inbox(namespace.as_name().clone()));
        rest.take_while(move |(id, _)| matches!(id, MailboxId::Inbox(name) if namespace.owns(name)))
    }
}
