//! A message in a mailbox, and the changes that it goes through.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::model::{
    Timestamp,
    hub::{DeadReason, LetterCounts, Message},
};

/// The expiry of a held firing whose timer has changed. If its handler gives it back, it is dropped without a dead letter.
pub(super) const WITHDRAWN: Timestamp = Timestamp(0);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// It is due at this time, and holds up no other message until then.
    Delayed(Timestamp),
    Queued,
    Taken,
}

/// A message and its delivery state in one mailbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MailboxEntry {
    pub message: Arc<Message>,
    pub stage: Stage,
    pub expires: Timestamp,
    pub deliveries: u32,
    pub attempts: u32,
    /// The ordinal of the replica that last received the message; zero in an inbox.
    pub taker: u32,
    /// The reason why the last attempt failed.
    pub failure: SmolStr,
}

impl MailboxEntry {
    pub(super) fn timer(&self) -> Option<Timestamp> {
        match self.stage {
            Stage::Delayed(due) => Some(due),
            Stage::Queued => Some(self.expires),
            Stage::Taken => None,
        }
    }
}

/// A change to a mailbox entry, which the mailbox's counters record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryEvent {
    Accepted,
    Resent,
    Delivered,
    Acknowledged,
    Dead(DeadReason),
}

impl EntryEvent {
    pub(super) fn count(self, letter: &MailboxEntry, counts: &mut LetterCounts) {
        match self {
            Self::Accepted => counts.accepted += 1,
            Self::Resent => counts.resent += 1,
            Self::Delivered => counts.redelivered += u64::from(letter.deliveries > 1),
            Self::Acknowledged => counts.acknowledged += 1,
            Self::Dead(_) => counts.dead_lettered += 1,
        }
    }
}

pub(super) type EntryEvents = Vec<(EntryEvent, MailboxEntry)>;
