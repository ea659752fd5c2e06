//! Admission control: checks that a mailbox and the hub have capacity for a message.
//!
//! The last quarter of the hub is reserved for nearly empty mailboxes. A mailbox may use only a fraction of the reserve that is
//! still free, so any number of unread mailboxes leave capacity for one that is read.
//!
//! For a mailbox outside all namespaces, the unused part of each quota `mailbox_bytes` counts as used. A message within such a quota
//! may use all of the hub.
//!
//! A broadcast is rejected unless it fits all recipients in its own namespace. A full mailbox of another namespace is skipped, and
//! gets a dead letter, so that no team can block the topics of another.

use std::ops::{Add, Sub};

use super::{HubTotals, MAX_HUB_BYTES};
use crate::{
    State,
    model::{
        hub::{
            Address, HubError, HubErrorKind, MailboxId, MailboxPolicy, Message, MessageKind, OutgoingMessage,
            Sender,
        },
        name_prefix,
    },
};

const KEPT_FOR_SMALL: u64 = MAX_HUB_BYTES / 4;
const SMALL_MAILBOX_BYTES: u64 = 1 << 20;

/// The free part of the reserve is divided into one share for each recipient of a message, and this many more.
const SPARE_SHARES: u64 = 7;

/// So many messages, which take so many bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// How many.
    pub messages: u64,
    /// What they take together.
    pub bytes: u64,
}

impl Usage {
    pub(super) fn of(message: &Message) -> Self {
        let bytes = message.post.weight();
        Self { messages: 1, bytes }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let (messages, bytes) = (self.messages + other.messages, self.bytes + other.bytes);
        Self { messages, bytes }
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let (messages, bytes) = (self.messages - other.messages, self.bytes - other.bytes);
        Self { messages, bytes }
    }
}

/// The number of mailboxes that one message goes to.
#[derive(Debug, Clone, Copy)]
pub(super) struct FanOut {
    all: u64,
    /// An empty mailbox competes only with these, so that stuck subscribers do not reduce its share.
    empty: u64,
    /// The bytes that are reserved for the quotas of namespaces. Summing them visits every namespace, so it is done once per message.
    reserved: u64,
    /// The bytes of the copies that are admitted, but not stored yet.
    pending: u64,
}

impl FanOut {
    /// For replies, the timers of keys and messages from JetStream, which may take reserved room.
    pub(super) const ONE: Self = Self {
        all: 1,
        empty: 1,
        reserved: 0,
        pending: 0,
    };
}

impl State {
    /// The hub's total usage.
    pub fn hub_totals(&self) -> HubTotals {
        let index = &self.index.hub;
        HubTotals {
            counts: self.hub.counts,
            waiting: index.waiting,
            dead: index.dead,
            bytes: index.waiting.bytes + index.dead.bytes + index.replies.bytes + index.purged.bytes,
            subscriptions: index.subscribers.len(),
            inboxes: index.inboxes,
        }
    }

    /// The policy of a mailbox, which need not exist yet.
    pub(super) fn policy_of(&self, id: &MailboxId) -> MailboxPolicy {
        if matches!(id, MailboxId::Replies(Sender::Webhook(_))) {
            return super::replies::gateway_policy();
        }
        let of_spec = || self.owner(id)?.spec.mailbox.as_deref().copied();
        let known = self.mailbox(id).map(|mailbox| mailbox.policy);
        known.or_else(of_spec).unwrap_or_default()
    }

    /// Whether the hub has only its reserve for nearly empty mailboxes left, within the size of one such mailbox.
    pub fn is_hub_full(&self) -> bool {
        self.hub_totals().bytes + SMALL_MAILBOX_BYTES + KEPT_FOR_SMALL > MAX_HUB_BYTES
    }

    pub(super) fn fan_out(&self, recipients: &[MailboxId]) -> FanOut {
        let reserved = self.reserved_hub_bytes();
        if recipients.len() == 1 {
            return FanOut {
                reserved,
                ..FanOut::ONE
            };
        }
        let empty = recipients.iter().filter(|id| self.usage_of(id).messages == 0);
        FanOut {
            all: recipients.len() as u64,
            empty: empty.count() as u64,
            reserved,
            pending: 0,
        }
    }

    /// Whether a broadcast is rejected if this recipient is full. A request needs only one reply, so it needs no particular recipient.
    pub(crate) fn must_reach(&self, id: &MailboxId, post: &OutgoingMessage) -> bool {
        if !self.is_v5() || !post.to.fans_out() || post.kind == MessageKind::Request {
            return false;
        }
        let own = post.to.owner().and_then(|topic| self.namespace_of(topic));
        own.map(|one| &one.name) == self.namespace_of_mailbox(id).map(|one| &one.name)
    }

    /// The first full recipient that a broadcast [must reach](Self::must_reach), with the error for the sender.
    pub(super) fn full_recipient<'a>(
        &self,
        message: &Message,
        recipients: &'a [MailboxId],
    ) -> Option<(&'a MailboxId, HubError)> {
        let mut fan_out = None;
        for id in recipients.iter().filter(|id| self.must_reach(id, &message.post)) {
            let fan_out = fan_out.get_or_insert_with(|| self.fan_out(recipients));
            if !self.has_room(id, message, *fan_out) {
                return Some((id, self.full(id, message, *fan_out)));
            }
            fan_out.pending += message.post.weight();
        }
        None
    }

    fn usage_of(&self, id: &MailboxId) -> Usage {
        self.mailbox(id)
            .map(|mailbox| mailbox.usage())
            .unwrap_or_default()
            + self.dead_letters_of(id)
    }

    pub(super) fn fits_cluster(&self, id: &MailboxId, message: &Message, fan_out: FanOut) -> bool {
        let (free, weight) = (
            MAX_HUB_BYTES.saturating_sub(self.hub_totals().bytes + fan_out.pending),
            message.post.weight(),
        );
        let free = match (fan_out.reserved > 0).then(|| self.namespace_of_mailbox(id)) {
            Some(None) => free.saturating_sub(fan_out.reserved),
            // Nearly empty mailboxes may have used the last quarter, and that must not reduce a quota.
            Some(Some(namespace)) if weight <= self.unused_mailbox_quota(namespace) => return weight <= free,
            // The share of any other namespace has left the reserved room free already.
            _ => free,
        };
        if weight + KEPT_FOR_SMALL <= free {
            return true;
        }
        let held = self.usage_of(id).bytes;
        let shares = SPARE_SHARES + if held == 0 { fan_out.empty } else { fan_out.all };
        held < SMALL_MAILBOX_BYTES
            && if self.is_v2() {
                held + weight <= free / shares
            } else {
                weight <= free
            }
    }

    pub(super) fn fits_mailbox(&self, id: &MailboxId, message: &Message) -> bool {
        let (policy, then) = (self.policy_of(id), self.usage_of(id) + Usage::of(message));
        then.messages <= policy.max_messages.into() && then.bytes <= policy.max_bytes.into()
    }

    pub(super) fn has_room(&self, id: &MailboxId, message: &Message, fan_out: FanOut) -> bool {
        self.fits_cluster(id, message, fan_out) && self.fits_mailbox(id, message)
    }

    /// Why there is no room, with the bound.
    pub(super) fn full(&self, id: &MailboxId, message: &Message, fan_out: FanOut) -> HubError {
        let Some(address) = self
            .address_of(id)
            .filter(|_| self.fits_cluster(id, message, fan_out))
        else {
            let quotas = match fan_out.reserved {
                0 => String::new(),
                bytes => format!(", and {bytes} more for the unused quotas `mailbox_bytes` of namespaces"),
            };
            return HubErrorKind::MailboxFull.because(format!(
                "all mailboxes together are limited to {MAX_HUB_BYTES} bytes, of which the last {KEPT_FOR_SMALL} are reserved \
                 for nearly empty mailboxes{quotas}: run `quorate hub mailbox` to see their usage"
            ));
        };
        // A subscriber with another prefix may be in a namespace that the sender must not learn of.
        if let Address::Topic(topic) = &message.post.to
            && !self.namespaces.is_empty()
            && address.owner().map(name_prefix) != Some(name_prefix(topic.as_str()))
        {
            return HubErrorKind::MailboxFull.because(format!(
                "a subscriber of topic `{topic}` has no room for the message: try again later, or look for it with `quorate hub mailbox`"
            ));
        }
        let (policy, used, dead) = (self.policy_of(id), self.usage_of(id), self.dead_letters_of(id));
        let weight = message.post.weight();
        if weight > policy.max_bytes.into() {
            return HubErrorKind::TooLarge.because(format!(
                "the message needs {weight} bytes, but the mailbox of `{address}` is limited to {}: raise `mailbox.max_bytes`",
                policy.max_bytes
            ));
        }
        HubErrorKind::MailboxFull.because(format!(
            "the mailbox of `{address}` holds {} messages ({} bytes), {} of them dead letters; `mailbox.max_messages` is {} \
             and `mailbox.max_bytes` is {}: wait for its receiver, purge its dead letters, or raise the limit",
            used.messages, used.bytes, dead.messages, policy.max_messages, policy.max_bytes
        ))
    }
}
