//! Reads that are limited to a scope.
//!
//! Each list has the order and the cursor of its unscoped form, and costs what the scope's namespaces hold. For the whole cluster it
//! is that unscoped list.

use std::{collections::BTreeSet, iter::successors, ops::Bound, sync::Arc};

use imbl::{OrdMap, Vector};

use super::{Holdings, owned};
use crate::{
    Mailbox, State,
    model::{
        Agent, AgentState, Config, Event, EventId, Migration, MigrationId, Name, Namespace, NamespaceName,
        NamespaceUsage, Scope, Secret,
        hub::{DeadLetter, MailboxId, TopicPattern},
    },
};

/// The objects of one kind that have a namespace's prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Captured {
    pub count: u64,
    /// The first names, in order.
    pub first: Vec<String>,
}

/// The objects that a namespace owns, or would own if it were created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Captures {
    pub agents: Captured,
    pub secrets: Captured,
    pub configs: Captured,
    pub inboxes: Captured,
    /// The patterns that have subscribers. A topic is not stored otherwise.
    pub topics: Captured,
}

impl Captured {
    fn of<'a>(names: impl Iterator<Item = &'a str>, listed: usize) -> Self {
        let mut captured = Self::default();
        for name in names {
            captured.count += 1;
            if captured.first.len() < listed {
                captured.first.push(name.to_owned());
            }
        }
        captured
    }
}

/// The values of a table that are in a scope, by name, after `after`.
fn in_scope<'a, V: Clone>(
    table: &'a OrdMap<Name, V>,
    scope: &'a Scope,
    after: Option<Name>,
) -> impl Iterator<Item = &'a V> {
    let from = after.clone().map_or(Bound::Unbounded, Bound::Excluded);
    let whole = scope.is_cluster().then(|| table.range((from, Bound::Unbounded)));
    let namespaces = scope.namespaces().iter();
    let parts = namespaces.flat_map(move |namespace| owned(table, namespace, after.clone()));
    whole.into_iter().flatten().chain(parts).map(|(_, value)| value)
}

impl State {
    /// A namespace by name.
    pub fn namespace(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.namespaces.get(name)
    }

    /// All namespaces, by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        self.namespaces.values()
    }

    /// The usage of a namespace; zero if it does not exist.
    pub fn namespace_usage(&self, name: &str) -> NamespaceUsage {
        let held = self.index.namespaces.get(name);
        held.map(|held| self.usage_in(held)).unwrap_or_default()
    }

    /// The objects with a namespace's prefix, whether or not it exists, with at most `listed` names of each kind.
    pub fn captures(&self, name: &NamespaceName, listed: usize) -> Captures {
        let inboxes = self.inboxes_of(name).filter_map(|(id, _)| match id {
            MailboxId::Inbox(name) => Some(name.as_str()),
            _ => None,
        });
        let patterns = self.subscribed_patterns(name.as_str());
        let topics: BTreeSet<&str> = patterns.take_while(|pattern| name.owns(pattern)).collect();
        Captures {
            agents: Captured::of(
                owned(&self.index.agent_names, name, None).map(|(one, _)| one.as_str()),
                listed,
            ),
            secrets: Captured::of(
                owned(&self.secrets, name, None).map(|(one, _)| one.as_str()),
                listed,
            ),
            configs: Captured::of(
                owned(&self.configs, name, None).map(|(one, _)| one.as_str()),
                listed,
            ),
            inboxes: Captured::of(inboxes, listed),
            topics: Captured::of(topics.into_iter(), listed),
        }
    }

    /// Like [`Self::find_agent`], but an agent outside the scope is not found.
    pub fn find_agent_in(&self, scope: &Scope, name_or_id: &str) -> Option<&Arc<Agent>> {
        self.find_agent(name_or_id)
            .filter(|agent| scope.covers(&agent.spec.name))
    }

    /// Like [`Self::agents`], within a scope.
    pub fn agents_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Arc<Agent>> + use<'a> {
        in_scope(&self.index.agent_names, scope, after.cloned()).filter_map(move |id| self.agents.get(id))
    }

    /// Like [`Self::exposed_agents`], within a scope.
    pub fn exposed_agents_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Arc<Agent>> + use<'a> {
        in_scope(&self.index.exposed, scope, after.cloned()).filter_map(move |id| self.agents.get(id))
    }

    /// Like [`Self::configs`], within a scope.
    pub fn configs_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Arc<Config>> + use<'a> {
        in_scope(&self.configs, scope, after.cloned())
    }

    /// Like [`Self::secrets`], within a scope.
    pub fn secrets_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Arc<Secret>> + use<'a> {
        in_scope(&self.secrets, scope, after.cloned())
    }

    /// Like [`Self::mailboxes`], within a scope.
    pub fn mailboxes_in<'a>(
        &'a self,
        scope: &'a Scope,
        first: MailboxId,
    ) -> impl Iterator<Item = (&'a MailboxId, &'a Arc<Mailbox>)> {
        let mut own: Vec<(&'a MailboxId, &'a Arc<Mailbox>)> = Vec::new();
        for namespace in scope.namespaces() {
            for (_, agent) in owned(&self.index.agent_names, namespace, None) {
                own.extend(self.mailboxes_of(*agent));
            }
            own.extend(self.inboxes_of(namespace));
        }
        own.retain(|(id, _)| **id >= first);
        own.sort_unstable_by(|one, other| one.0.cmp(other.0));
        let whole = scope.is_cluster().then(|| self.mailboxes(first));
        whole.into_iter().flatten().chain(own)
    }

    /// Like [`Self::subscriptions`], but only those of the scope's agents and inboxes.
    pub fn subscriptions_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&TopicPattern>,
    ) -> impl Iterator<Item = (&'a str, &'a MailboxId)> + use<'a> {
        let mut own: BTreeSet<(&'a str, &'a MailboxId)> = BTreeSet::new();
        if !scope.is_cluster() {
            for (id, mailbox) in self.mailboxes_in(scope, MailboxId::FIRST) {
                let later = mailbox
                    .subscriptions()
                    .filter(|one| after.is_none_or(|after| *one > after));
                own.extend(later.map(|one| (one.as_str(), id)));
            }
        }
        let whole = scope.is_cluster().then(|| self.subscriptions(after));
        whole.into_iter().flatten().chain(own)
    }

    fn holdings_in<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Holdings> {
        let names = scope.namespaces().iter();
        names.filter_map(move |name| self.index.namespaces.get(name))
    }

    /// Like [`Self::dead_letters`], within a scope.
    pub fn dead_letters_in<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<u64>,
    ) -> impl Iterator<Item = &'a Arc<DeadLetter>> {
        let next = move |after: Option<u64>| -> Option<u64> {
            let from = after.map_or(Some(0), |number| number.checked_add(1))?;
            let all = self.holdings_in(scope);
            all.filter_map(|held| held.dead_letters.get_next(&from).copied())
                .min()
        };
        let own = successors(next(after), move |number| next(Some(*number)));
        let whole = scope.is_cluster().then(|| self.dead_letters(after));
        let own = own.filter_map(move |number| self.dead_letter(number));
        whole.into_iter().flatten().chain(own)
    }

    /// The number of dead letters in a scope's namespaces.
    pub fn count_dead_letters_in(&self, scope: &Scope) -> u64 {
        let all = self.holdings_in(scope);
        all.map(|held| held.dead_letters.len() as u64).sum()
    }

    /// Like [`Self::events`], but only those of the scope's agents and inboxes.
    pub fn events_in(&self, scope: &Scope, after: Option<EventId>) -> Result<Vector<Arc<Event>>, EventId> {
        if scope.is_cluster() {
            return self.events(after);
        }
        let mut parts = Vec::new();
        for held in self.holdings_in(scope) {
            parts.push(self.events_after(&held.events, after)?);
        }
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let mut merged: Vec<Arc<Event>> = parts.into_iter().flatten().collect();
        merged.sort_by_key(|event| event.id);
        Ok(Vector::from(merged))
    }

    /// Like [`Self::migrations`], within a scope.
    pub fn migrations_in<'a>(
        &'a self,
        scope: &'a Scope,
        before: Option<MigrationId>,
    ) -> impl Iterator<Item = &'a Arc<Migration>> {
        let next = move |before: Option<MigrationId>| -> Option<MigrationId> {
            let until = MigrationId(before.map_or(Some(u64::MAX), |id| id.0.checked_sub(1))?);
            let all = self.holdings_in(scope);
            all.filter_map(|held| held.migrations.get_prev(&until).copied())
                .max()
        };
        let own = successors(next(before), move |id| next(Some(*id)));
        let whole = scope.is_cluster().then(|| self.migrations(before));
        let own = own.filter_map(move |id| self.migration(id));
        whole.into_iter().flatten().chain(own)
    }

    /// The number of a scope's replicas in each state, in the order of [`AgentState::ALL`].
    pub fn replicas_by_state_in(&self, scope: &Scope) -> [(AgentState, usize); AgentState::ALL.len()] {
        if scope.is_cluster() {
            return AgentState::ALL.map(|state| (state, self.by_state().replicas(state)));
        }
        let mut counts = AgentState::ALL.map(|state| (state, 0));
        for agent in self.agents_in(scope, None) {
            for replica in self.replicas(agent) {
                counts[replica.state as usize].1 += 1;
            }
        }
        counts
    }
}
