//! Inboxes, mailboxes, topics and dead letters. The shapes of messages are in `model::hub`, for the local API has them, too.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    Name, Timestamp,
    hub::{
        Address, DeadLetter, DeadReason, Delivery, LetterCounts, MailboxPolicy, MessageView, TopicPattern,
    },
};

/// The settings of an inbox. Omitted fields are reset to their defaults, even if the inbox had other values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InboxRequest {
    /// The topics that the inbox subscribes to.
    #[schema(max_items = 256)]
    pub subscribe: Vec<TopicPattern>,
    /// The limits and retry settings of the inbox.
    pub mailbox: MailboxPolicy,
}

/// The status of one mailbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MailboxView {
    /// The address of exactly this mailbox: `x`, `x/2` or `inbox:x`.
    pub address: Address,
    /// The number of unacknowledged messages.
    pub waiting: u64,
    /// The number of unacknowledged messages that a receiver currently holds.
    pub in_flight: u64,
    /// The bytes that unacknowledged messages and dead letters count against `max_bytes`.
    pub bytes: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// When the oldest waiting message was accepted; null if no message is waiting.
    pub oldest_at: Option<Timestamp>,
    /// The age of the oldest waiting message, in seconds.
    pub oldest_age_seconds: Option<u64>,
    /// The topics that the mailbox subscribes to.
    pub subscriptions: Vec<TopicPattern>,
    /// The limits and retry settings of the mailbox.
    pub policy: MailboxPolicy,
    /// Cumulative message counts, by outcome.
    pub counts: LetterCounts,
}

fn age(at: Timestamp, now: Timestamp) -> u64 {
    now.since(at).as_secs()
}

/// Cluster-wide statistics of the hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HubStats {
    /// The number of unacknowledged messages in all mailboxes.
    pub waiting: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// The bytes used by unacknowledged messages, dead letters and retained replies.
    pub bytes: u64,
    /// The limit for `bytes`.
    pub max_bytes: u64,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of inboxes.
    pub inboxes: u64,
    /// Cumulative counts of durable messages, by outcome. A message with several recipients counts once for each mailbox.
    pub counts: LetterCounts,
}

/// A topic pattern, and the subscribers that use exactly this pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicView {
    /// The topic pattern.
    pub pattern: TopicPattern,
    /// The number of agents and inboxes that subscribe to the pattern.
    pub count: u64,
    /// The first 100 subscribers.
    pub subscribers: Vec<Address>,
}

/// A dead letter: a message that could not be delivered.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterView {
    /// The dead letter's own number, used to resend or purge it. A message with several recipients can become a dead letter in
    /// several mailboxes.
    pub number: u64,
    /// The mailbox that the message was in, and to which it is resent.
    pub mailbox: Address,
    /// The reason why the message became a dead letter.
    pub reason: DeadReason,
    /// The error of the last delivery attempt; empty if no attempt failed.
    pub detail: String,
    /// When the message became a dead letter.
    pub died_at: Timestamp,
    /// The time since `died_at`, in seconds.
    pub age_seconds: u64,
    /// The number of failed delivery attempts.
    pub attempts: u32,
    /// Whether the payload is omitted because it is lost. Lists set this only if the reason is `payload_lost` or `mailbox_full`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payload_lost: bool,
    /// The message.
    pub message: MessageView,
}

impl DeadLetterView {
    /// A dead letter as it is `now`.
    pub fn new(dead: &DeadLetter, now: Timestamp) -> Self {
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
            payload_lost: matches!(dead.reason, DeadReason::PayloadLost | DeadReason::MailboxFull),
            message: MessageView::from(&last),
        }
    }
}

/// A selection of dead letters. Set either `numbers` or `all`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeadLettersRequest {
    /// The numbers of the dead letters. Numbers that do not exist are ignored.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
    /// Select all current dead letters.
    pub all: bool,
    /// With `all`: select only the dead letters of the agent or inbox with this name.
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

/// The result of resending or purging dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLettersChanged {
    /// The number of dead letters affected.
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
