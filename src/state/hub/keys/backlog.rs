//! The messages that wait for keys. Each key has its own limit, so that a stuck one cannot fill the agent's mailbox.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::KeyUsage;
use crate::{
    State, Usage,
    model::{
        Agent, AgentId, AgentSpec,
        hub::{
            Address, Delivery, HubError, HubErrorKind, Key, MailboxId, Message, OrderingKey, StateOwner,
            StateValue,
        },
    },
};

/// A key may use this fraction of its mailbox, or one message of any size.
const MAILBOX_SHARES: u64 = 4;

/// The usage of each key that has messages, by its series.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::hub) struct KeyBacklogs {
    usage: OrdMap<OrderingKey, Usage>,
    numbers: OrdSet<(OrderingKey, u64)>,
}

impl KeyBacklogs {
    pub(in crate::hub) fn add(&mut self, number: u64, message: &Message) {
        if message.post.to.key().is_some() {
            let usage = self.usage.entry(message.series).or_default();
            *usage = *usage + Usage::of(message);
            self.numbers.insert((message.series, number));
        }
    }

    pub(in crate::hub) fn remove(&mut self, number: u64, message: &Message) {
        if message.post.to.key().is_none() {
            return;
        }
        self.numbers.remove(&(message.series, number));
        let before = self.usage.remove(&message.series);
        let left = before.map(|before| before - Usage::of(message));
        let left = left.filter(|left| left.messages > 0);
        self.usage.extend(left.map(|left| (message.series, left)));
    }

    pub(in crate::hub) fn is_empty(&self) -> bool {
        self.usage.is_empty()
    }

    fn usage(&self, key: &Key) -> Usage {
        let usage = self.usage.get(&OrderingKey::of_key(key));
        usage.copied().unwrap_or_default()
    }

    /// The numbers of a key's messages, including the delayed ones.
    pub(in crate::hub) fn numbers(&self, key: &Key) -> impl Iterator<Item = u64> + use<'_> {
        let series = OrderingKey::of_key(key);
        let all = self.numbers.range((series, 0)..=(series, u64::MAX));
        all.map(|(_, number)| *number)
    }
}

impl State {
    /// The waiting messages and the dead letters of a key.
    pub fn key_backlog(&self, agent: AgentId, key: &Key) -> (Usage, Usage) {
        let id = MailboxId::Agent(agent);
        let waiting = self.mailbox(&id).map(|mailbox| mailbox.keys().usage(key));
        let dead = self.index.hub.dead_of_keys.get(&id).map(|dead| dead.usage(key));
        (waiting.unwrap_or_default(), dead.unwrap_or_default())
    }

    /// The messages that wait for a key, oldest first, with their deliveries so far.
    pub fn key_messages(&self, agent: AgentId, key: &Key) -> Vec<Delivery> {
        let Some(mailbox) = self.mailbox(&MailboxId::Agent(agent)) else {
            return Vec::new();
        };
        let letters = mailbox
            .keys()
            .numbers(key)
            .filter_map(|number| mailbox.letter(number));
        let deliveries = letters.map(|letter| Delivery {
            message: letter.message.clone(),
            deliveries: letter.deliveries,
            attempts: letter.attempts,
        });
        deliveries.collect()
    }

    /// Whether `spec` would turn `keyed` off while the agent has keys, or messages for keys.
    pub(crate) fn strands_keys(&self, agent: &Agent, spec: &AgentSpec) -> bool {
        let mailbox = self.mailbox(&MailboxId::Agent(agent.id));
        let has_keys = self
            .key_store(agent.id)
            .is_some_and(|store| store.usage().keys > 0)
            || mailbox.is_some_and(|mailbox| !mailbox.keys().is_empty());
        agent.spec.keyed && !spec.keyed && has_keys
    }

    /// Checks a message to a keyed agent against the limits on keys. Other messages pass.
    pub(in crate::hub) fn admit_to_key(&self, message: &Message) -> Result<(), HubError> {
        let (Address::Key(name, _) | Address::Agent(name)) = &message.post.to else {
            return Ok(());
        };
        match message.post.to.key() {
            Some(key) => {
                let agent = self.listener(name)?;
                self.room_for_key(agent, key)?;
                self.room_in_backlog(agent, key, message)
            }
            None if message.post.key.is_some() && self.listener(name)?.spec.keyed => {
                Err(HubErrorKind::Invalid.because(format!(
                    "agent `{name}` is keyed: address the message to `{name}@KEY` instead of setting `key`"
                )))
            }
            None => Ok(()),
        }
    }

    fn has_record(&self, agent: AgentId, owner: &StateOwner) -> bool {
        self.key_store(agent)
            .is_some_and(|store| store.record(owner).is_some())
    }

    fn room_for_key(&self, agent: &Agent, key: &Key) -> Result<(), HubError> {
        let owner = StateOwner::Key(key.clone());
        if self.has_record(agent.id, &owner) {
            return Ok(());
        }
        self.room_for_keys(
            agent,
            KeyUsage::default(),
            KeyUsage::of_state(&owner, &StateValue::Null),
        )
    }

    /// The number of messages that may wait for one key.
    pub(super) fn backlog_limit(&self, agent: &Agent) -> u64 {
        let share = u64::from(self.policy_of(&MailboxId::Agent(agent.id)).max_messages) / MAILBOX_SHARES;
        share.clamp(1, agent.spec.key_policy().max_backlog.max(1).into())
    }

    pub(super) fn room_in_backlog(
        &self,
        agent: &Agent,
        key: &Key,
        message: &Message,
    ) -> Result<(), HubError> {
        let (waiting, dead) = self.key_backlog(agent.id, key);
        let (used, mailbox) = (waiting + dead, self.policy_of(&MailboxId::Agent(agent.id)));
        let limit = self.backlog_limit(agent);
        let share = u64::from(mailbox.max_bytes) / MAILBOX_SHARES;
        if used.messages == 0 || used.messages < limit && used.bytes + message.post.weight() <= share {
            return Ok(());
        }
        Err(HubErrorKind::MailboxFull.because(format!(
            "this key of `{}` has {} waiting messages and {} dead letters ({} bytes); a key is limited to {limit} messages \
             and {share} bytes (`keys.max_backlog`, and a quarter of the mailbox): wait for its handler, purge its dead letters, or raise the limit",
            agent.spec.name, waiting.messages, dead.messages, used.bytes
        )))
    }

    /// Creates the key that an accepted message is addressed to, unless it exists.
    pub(in crate::hub) fn create_key(&mut self, mailbox: &MailboxId, to: &Address) {
        let (MailboxId::Agent(agent), Some(key)) = (mailbox, to.key()) else {
            return;
        };
        let (owner, now) = (StateOwner::Key(key.clone()), self.now);
        if !self.has_record(*agent, &owner) {
            self.change_store(*agent, |store| store.put(&owner, (0, now), &StateValue::Null));
        }
    }

    /// Adds the key's state to the delivery of a message to a key. Returns the size of that state.
    pub(in crate::hub) fn attach_state(&self, mailbox: &MailboxId, delivery: &mut Delivery) -> u64 {
        let (MailboxId::Agent(agent), Some(key)) = (mailbox, delivery.message.post.to.key()) else {
            return 0;
        };
        let owner = StateOwner::Key(key.clone());
        let state = self.key_store(*agent).map(|store| store.state(&owner));
        let state = state.unwrap_or_default();
        let bytes = state.value.bytes();
        Arc::make_mut(&mut delivery.message).state = Some(Box::new(state));
        bytes
    }
}
