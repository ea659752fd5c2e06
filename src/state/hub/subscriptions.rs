//! Subscriptions and inboxes, and how mailboxes follow their agents. A subscription belongs to a mailbox, never to a connection.

use std::{collections::BTreeSet, sync::Arc};

use smol_str::SmolStr;

use super::{Mailbox, ResolvedCaller};
use crate::{
    Decision, State,
    cluster::quota::{MAX_INBOXES, MAX_SUBSCRIPTIONS_IN_ALL, Shared, room},
    command::{Outcome, Rejection},
    model::{
        Agent, AgentId, Name, ObjectKind, ReplicaId,
        hub::{HubError, HubErrorKind, MAX_SUBSCRIPTIONS, MailboxId, MailboxPolicy, Topic, TopicPattern},
    },
};

type Patterns = Arc<[TopicPattern]>;

impl State {
    /// The mailboxes that subscribe to a topic, but no more than about `enough`.
    pub(super) fn subscribers(&self, topic: &Topic, enough: usize) -> Vec<MailboxId> {
        let subscribers = &self.index.hub.subscribers;
        let from = |text: &str| (SmolStr::from(text), MailboxId::FIRST);
        let is_begun = |start: &String| {
            subscribers
                .get_next(&from(start))
                .is_some_and(|(next, _)| next.starts_with(start))
        };
        // The patterns that match, token by token. Only beginnings that some subscription has are followed.
        let (mut patterns, mut starts) = (Vec::new(), vec![String::new()]);
        let mut tokens = topic.as_str().split('.').peekable();
        while let Some(token) = tokens.next() {
            let dot = if tokens.peek().is_some() { "." } else { "" };
            patterns.extend(starts.iter().map(|start| [start, ">"].concat()));
            let longer = starts
                .iter()
                .flat_map(|start| [token, "*"].map(|next| [start, next, dot].concat()));
            starts = longer.filter(is_begun).collect();
        }
        let mut found = BTreeSet::new();
        for pattern in patterns.iter().chain(&starts) {
            let same = subscribers
                .range(from(pattern)..)
                .take_while(|(other, _)| other == pattern);
            found.extend(same.map(|(_, id)| id).take(enough));
            if found.len() >= enough {
                break;
            }
        }
        found.into_iter().cloned().collect()
    }

    /// Each subscription with its mailbox, in the order of the patterns, from behind `after` on.
    pub fn subscriptions<'a>(
        &'a self,
        after: Option<&TopicPattern>,
    ) -> impl Iterator<Item = (&'a str, &'a MailboxId)> + use<'a> {
        // No text comes between one and the same with a zero at its end.
        let first = after
            .map(|after| SmolStr::from(format!("{after}\0")))
            .unwrap_or_default();
        let all = self.index.hub.subscribers.range((first, MailboxId::FIRST)..);
        all.map(|(pattern, id)| (pattern.as_str(), id))
    }

    /// The pattern of each subscription, in order, from `first` on.
    pub(crate) fn subscribed_patterns<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let all = self
            .index
            .hub
            .subscribers
            .range((SmolStr::from(first), MailboxId::FIRST)..);
        all.map(|(pattern, _)| pattern.as_str())
    }

    /// What the agent of a caller subscribes to, or its inbox.
    pub fn subscriptions_of(&self, who: &ResolvedCaller) -> Vec<TopicPattern> {
        let mailbox = who.mailboxes.last().and_then(|id| self.mailbox(id));
        let all: BTreeSet<_> = mailbox.iter().flat_map(|one| one.subscriptions()).collect();
        all.into_iter().cloned().collect()
    }

    pub(super) fn subscribe(
        &mut self,
        who: &ResolvedCaller,
        add: &[TopicPattern],
        remove: &[TopicPattern],
    ) -> Result<Vec<TopicPattern>, HubError> {
        let (Some(id), Some(spec)) = (who.mailboxes.last(), &who.spec) else {
            return Err(
                HubErrorKind::Invalid.because("the subscriptions of an inbox can only be set with `PUT`")
            );
        };
        // A program subscribes again at each start, which must not fail because a stranger has taken its prefix since.
        let held = self.subscriptions_of(who);
        let is_allowed =
            |topics| self.may_subscribe(spec, topics) || spec.may_read(topics) && held.contains(topics);
        if let Some(topics) = add.iter().find(|topics| !is_allowed(topics)) {
            let remedy = who.lost_reach(topics.as_str());
            let remedy = remedy
                .as_deref()
                .unwrap_or("add the pattern to `allow.read` in its spec");
            return Err(HubErrorKind::Forbidden.because(format!(
                "agent `{}` may not subscribe to `{topics}`: {remedy}",
                spec.name
            )));
        }
        if let Some(topics) = remove.iter().find(|topics| spec.subscribe.contains(topics)) {
            return Err(HubErrorKind::Invalid.because(format!(
                "the subscription to `{topics}` is set in the agent's spec: remove it there"
            )));
        }
        let before = self.mailbox(id).map(|one| one.chosen.clone()).unwrap_or_default();
        let added = add.iter().filter(|topics| !spec.subscribe.contains(topics));
        let chosen: BTreeSet<_> = before
            .iter()
            .chain(added)
            .filter(|topics| !remove.contains(topics))
            .collect();
        let declared = spec.subscribe.len();
        let room = self.room_for_subscriptions(declared + before.len(), declared + chosen.len());
        room.map_err(|why| HubErrorKind::Quota.because(why))?;
        let more = chosen.len().saturating_sub(before.len()) as u64;
        self.check_share(&spec.name, Shared::Subscriptions, more)
            .map_err(|why| HubErrorKind::Quota.because(why.to_string()))?;
        self.set_subscriptions(
            id,
            spec.subscribe.as_slice().into(),
            chosen.into_iter().cloned().collect(),
        );
        Ok(self.subscriptions_of(who))
    }

    fn room_for_subscriptions(&self, before: usize, after: usize) -> Result<(), String> {
        let more = after.saturating_sub(before);
        if more > 0 && after > MAX_SUBSCRIPTIONS {
            return Err(format!(
                "a mailbox can have at most {MAX_SUBSCRIPTIONS} subscriptions: use wildcards"
            ));
        }
        if more > 0 && self.index.hub.subscribers.len() + more > MAX_SUBSCRIPTIONS_IN_ALL {
            return Err(format!(
                "the cluster can have at most {MAX_SUBSCRIPTIONS_IN_ALL} subscriptions: use wildcards"
            ));
        }
        Ok(())
    }

    pub(super) fn set_subscriptions(&mut self, id: &MailboxId, declared: Patterns, chosen: Patterns) {
        let entries = |mailbox: &Mailbox| -> Vec<_> {
            let all = mailbox.subscriptions();
            all.map(|one| (SmolStr::from(one.as_str()), id.clone())).collect()
        };
        let (before, after) = self.change_mailbox(id, |mailbox, _| {
            let before = entries(mailbox);
            (mailbox.declared, mailbox.chosen) = (declared, chosen);
            (before, entries(mailbox))
        });
        for entry in &before {
            self.index.hub.subscribers.remove(entry);
        }
        self.index.hub.subscribers.extend(after);
    }

    pub(super) fn put_inbox(
        &mut self,
        name: &Name,
        subscribe: &[TopicPattern],
        policy: MailboxPolicy,
    ) -> Decision {
        let id = MailboxId::Inbox(name.clone());
        let before = self.mailbox(&id).map(|inbox| inbox.chosen.len());
        let (created, chosen) = (before.is_none(), BTreeSet::from_iter(subscribe));
        if created {
            room(self.index.hub.inboxes, MAX_INBOXES, ObjectKind::Mailbox)?;
        }
        let room = self.room_for_subscriptions(before.unwrap_or(0), chosen.len());
        room.map_err(Rejection::Quota)?;
        let more = chosen.len().saturating_sub(before.unwrap_or(0)) as u64;
        self.check_share(name, Shared::Inboxes, created.into())?;
        self.check_share(name, Shared::Subscriptions, more)?;
        self.index.hub.inboxes += usize::from(created);
        self.set_subscriptions(&id, Arc::default(), chosen.into_iter().cloned().collect());
        self.change_mailbox(&id, |inbox, _| inbox.policy = policy);
        Ok(Outcome::InboxPut { created })
    }

    /// Removes the subscriptions of an inbox that `ends` selects.
    pub(crate) fn end_subscriptions(&mut self, id: &MailboxId, ends: impl Fn(&TopicPattern) -> bool) {
        let before = self.mailbox(id).map(|one| one.chosen.clone()).unwrap_or_default();
        let kept: Patterns = before.iter().filter(|topics| !ends(topics)).cloned().collect();
        if kept.len() < before.len() {
            self.set_subscriptions(id, Arc::default(), kept);
        }
    }

    pub(super) fn delete_inbox(&mut self, name: &Name) -> Decision {
        let id = MailboxId::Inbox(name.clone());
        self.mailbox(&id).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Mailbox,
            name: format!("inbox:{name}"),
        })?;
        self.remove_mailbox(&id, &mut self.work_for_removal());
        self.index.hub.inboxes -= 1;
        Ok(Outcome::Done)
    }

    /// The mailboxes that an agent and its replicas have.
    pub fn mailboxes_of(&self, agent: AgentId) -> impl Iterator<Item = (&MailboxId, &Arc<Mailbox>)> {
        let of = |ordinal| MailboxId::Replica(ReplicaId { agent, ordinal });
        let shared = self.mailboxes.get_key_value(&MailboxId::Agent(agent));
        shared
            .into_iter()
            .chain(self.mailboxes.range(of(0)..=of(u32::MAX)))
    }

    /// Has an agent's mailboxes follow its spec. What it has subscribed to, and may not read any more, ends.
    pub(crate) fn follow_spec(&mut self, agent: &Agent) {
        if self.mailboxes.is_empty() && agent.spec.subscribe.is_empty() {
            return;
        }
        let (id, spec) = (&agent.id, self.granted_spec(agent));
        let policy = spec.mailbox.as_deref().copied().unwrap_or_default();
        let outdated = self
            .mailboxes_of(*id)
            .filter(|(_, mailbox)| mailbox.policy != policy);
        for id in outdated.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.change_mailbox(&id, |mailbox, _| mailbox.policy = policy);
        }
        let id = MailboxId::Agent(*id);
        let known = self
            .mailbox(&id)
            .map(|one| (one.declared.clone(), one.chosen.clone()));
        let (declared, chosen) = known.unwrap_or_default();
        let allowed: Patterns = chosen
            .iter()
            .filter(|topics| spec.may_read(topics))
            .cloned()
            .collect();
        if *declared != *spec.subscribe || allowed != chosen {
            self.set_subscriptions(&id, spec.subscribe.as_slice().into(), allowed);
        }
    }
}
