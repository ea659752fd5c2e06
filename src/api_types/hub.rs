//! Inboxes, mailboxes, topics and dead letters. The shapes of messages are in `model::hub`, for the local API has them, too.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    model::{
        Millis, Name,
        hub::{
            Address, DeadLetter, DeadReason, Delivery, LetterCounts, MailboxId, MailboxPolicy, MessageView,
            TopicPattern,
        },
    },
    state::{MAX_HUB_BYTES, Mailbox, State},
};

/// What an inbox is to be. What is left out gets its default, also where the inbox had something else.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InboxRequest {
    /// The topics whose messages it gets.
    #[schema(max_items = 256)]
    pub subscribe: Vec<TopicPattern>,
    /// How it behaves.
    pub mailbox: MailboxPolicy,
}

/// What waits in one mailbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MailboxView {
    /// The address that stands for it alone: `x`, `x/2` or `inbox:x`.
    pub address: Address,
    /// The messages that are not acknowledged yet.
    pub waiting: u64,
    /// Those of them that a receiver holds.
    pub in_flight: u64,
    /// What they and its dead letters take of `max_bytes`.
    pub bytes: u64,
    /// Its dead letters.
    pub dead_letters: u64,
    /// When the oldest message that waits was accepted; null when none waits.
    pub oldest_at: Option<Millis>,
    /// Seconds since then.
    pub oldest_age_seconds: Option<u64>,
    /// The topics whose messages it gets.
    pub subscriptions: Vec<TopicPattern>,
    /// How it behaves.
    pub policy: MailboxPolicy,
    /// What has become of its messages so far.
    pub counts: LetterCounts,
}

impl MailboxView {
    /// A mailbox as it is `now`. One that keeps replies has no address, and is not shown.
    pub fn new(id: &MailboxId, mailbox: &Mailbox, state: &State, now: Millis) -> Option<Self> {
        let (usage, dead) = (mailbox.usage(), state.dead_letters_of(id));
        let oldest_at = mailbox.messages().next().map(|oldest| oldest.at);
        Some(Self {
            address: state.address_of(id)?,
            waiting: usage.messages,
            in_flight: mailbox.taken(),
            bytes: usage.bytes + dead.bytes,
            dead_letters: dead.messages,
            oldest_at,
            oldest_age_seconds: oldest_at.map(|at| age(at, now)),
            subscriptions: mailbox.subscriptions().cloned().collect(),
            policy: mailbox.policy,
            counts: mailbox.counts,
        })
    }
}

fn age(at: Millis, now: Millis) -> u64 {
    now.since(at).as_secs()
}

/// What the hub of the whole cluster holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HubStats {
    /// The messages in mailboxes that are not acknowledged yet.
    pub waiting: u64,
    /// The dead letters.
    pub dead_letters: u64,
    /// What these take together, with the replies that are kept.
    pub bytes: u64,
    /// What they may take.
    pub max_bytes: u64,
    /// How many subscriptions there are.
    pub subscriptions: u64,
    /// How many inboxes there are.
    pub inboxes: u64,
    /// What has become of durable messages so far. A message to many counts once for each mailbox.
    pub counts: LetterCounts,
}

impl From<&State> for HubStats {
    fn from(state: &State) -> Self {
        let totals = state.hub_totals();
        Self {
            waiting: totals.waiting.messages,
            dead_letters: totals.dead.messages,
            bytes: totals.bytes,
            max_bytes: MAX_HUB_BYTES,
            subscriptions: totals.subscriptions as u64,
            inboxes: totals.inboxes as u64,
            counts: totals.counts,
        }
    }
}

/// Some topics, and who subscribes to them in these words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicView {
    /// The topics.
    pub pattern: TopicPattern,
    /// How many agents and inboxes subscribe to them.
    pub count: u64,
    /// The first 100 of these.
    pub subscribers: Vec<Address>,
}

/// A message that was not delivered.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterView {
    /// Its own number, by which it is sent again or purged. A message to many may be dead in several mailboxes.
    pub number: u64,
    /// The mailbox that it was in. It is sent there again.
    pub mailbox: Address,
    /// Why it is dead.
    pub reason: DeadReason,
    /// How its last attempt has failed; empty when none has.
    pub detail: String,
    /// When it died.
    pub died_at: Millis,
    /// Seconds since then.
    pub age_seconds: u64,
    /// How many attempts have failed.
    pub attempts: u32,
    /// Whether the payload is left out because it is lost. Lists show this only for the reason `payload_lost`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payload_lost: bool,
    /// The message.
    pub message: MessageView,
}

impl DeadLetterView {
    /// A dead letter as it is `now`.
    pub fn new(dead: &DeadLetter, now: Millis) -> Self {
        let last = Delivery {
            message: dead.message.clone(),
            deliveries: dead.deliveries,
            attempts: dead.attempts.saturating_sub(1),
        };
        Self {
            number: dead.number,
            mailbox: dead.address.clone(),
            reason: dead.reason,
            detail: dead.detail.to_string(),
            died_at: dead.at,
            age_seconds: age(dead.at, now),
            attempts: dead.attempts,
            payload_lost: dead.reason == DeadReason::PayloadLost,
            message: MessageView::from(&last),
        }
    }
}

/// Which dead letters are meant: give `numbers` or `all`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeadLettersRequest {
    /// Their numbers. Those that are not there are passed over.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
    /// All that are dead now.
    pub all: bool,
    /// With `all`: only those of the agent or the inbox with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
}

impl DeadLettersRequest {
    /// Those with these numbers.
    pub fn numbers(numbers: Vec<u64>) -> Self {
        Self {
            numbers,
            ..Self::default()
        }
    }

    /// All, or all of one agent or inbox.
    pub fn all(name: Option<Name>) -> Self {
        Self {
            numbers: Vec::new(),
            all: true,
            name,
        }
    }
}

/// What came of sending dead letters again, or of purging them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLettersChanged {
    /// How many it were.
    pub count: u64,
}

/// The mailbox to purge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeMailboxRequest {
    /// `x` for an agent and all its replicas, `x/2` for one replica, or `inbox:x`. If there is no agent `x`, `x` means the inbox.
    pub address: Address,
}

/// The result of purging a mailbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MailboxPurged {
    /// The number of messages that were dropped.
    pub count: u64,
}
