//! Mailboxes by their ids, what is counted of them, and dead letters.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{Address, Message, MessageKind, Sender};
use crate::{AgentId, Name, ReplicaId, Timestamp, encoding::named::named};

/// A healthy leader commits the end of a deadline at once. One that is committed this much later has passed during an outage.
pub const OUTAGE_DELAY: Duration = Duration::from_secs(2);

/// Which mailbox.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MailboxId {
    /// The one that an agent's replicas share.
    Agent(AgentId),
    /// That of one replica.
    Replica(ReplicaId),
    /// That of an operator's program.
    Inbox(Name),
    /// Where the replies to a sender's requests are kept for a moment, by the numbers of these.
    Replies(Sender),
}

impl MailboxId {
    /// The least of all ids.
    pub const FIRST: Self = Self::Agent(AgentId(0));
}

/// Cumulative message counts, by outcome. `accepted` plus `resent` equals the waiting messages plus `acknowledged` plus
/// `dead_lettered`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default)]
pub struct LetterCounts {
    /// Messages that were added to a mailbox.
    pub accepted: u64,
    /// Messages that were rejected because the mailbox was full.
    pub refused: u64,
    /// Deliveries of a message after its first one.
    pub redelivered: u64,
    /// Messages that their receivers acknowledged.
    pub acknowledged: u64,
    /// Messages that became dead letters, or were purged from their mailbox.
    pub dead_lettered: u64,
    /// Dead letters that were resent.
    pub resent: u64,
    /// Dead letters that an operator removed, failed requests that expired after 14 days, and messages that were purged from their mailbox.
    pub purged: u64,
}

named!(LetterCounts, omit & []);

/// The reason why a message became a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeadReason {
    /// The message's time to live expired.
    Expired,
    /// The message reached its mailbox's limit of failed attempts.
    Attempts,
    /// The receiver rejected the message permanently.
    Rejected,
    /// The receiving agent or inbox was deleted.
    MailboxRemoved,
    /// No manager has an intact copy of the payload.
    PayloadLost,
    /// The mailbox was full, and missed this broadcast and possibly later ones. The payload was not stored.
    MailboxFull,
}

/// A letter that was not delivered, and waits for an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DeadLetter {
    /// Its own number. A message may be dead in several mailboxes.
    pub number: u64,
    /// The mailbox that it was in.
    pub mailbox: MailboxId,
    /// The address of that mailbox. It is sent there again.
    pub address: Address,
    /// Why it is dead.
    pub reason: DeadReason,
    /// How its last attempt has failed.
    pub detail: SmolStr,
    /// Log time at which it died.
    pub at: Timestamp,
    /// How often it was handed out.
    pub deliveries: u32,
    /// How many attempts have failed.
    pub attempts: u32,
    /// The message.
    pub message: Arc<Message>,
}

named!(DeadLetter, omit & []);

impl DeadLetter {
    /// Whether its sender may believe that it was handled. Such a letter fails health, and never expires.
    ///
    /// The caller of a request got an error instead of a reply. The gateway is the exception: it may have answered 202.
    pub fn is_loss(&self) -> bool {
        self.message.post.kind != MessageKind::Request || matches!(self.message.sender, Sender::Webhook(_))
    }
}
