//! The quota `mailbox_bytes`. A namespace without one gets a share of the hub, which leaves room for the quotas of the others.

use std::collections::BTreeMap;

use super::shares::share_of;
use crate::{
    MAX_HUB_BYTES, State,
    model::{
        Namespace, NamespaceName,
        hub::{HubError, HubErrorKind, MailboxId, OutgoingMessage},
        text::byte_size,
    },
};

/// The hub without its reserve for nearly empty mailboxes.
const SHARED_BYTES: u64 = MAX_HUB_BYTES / 4 * 3;

/// The smallest share. That reserve covers it, and a namespace below it needs no sum over all namespaces for each message.
pub(super) const MIN_SHARE: u64 = 1 << 20;

impl State {
    /// The limit for a namespace that holds `used` bytes of messages, and is about to hold up to `most`.
    fn mailbox_limit(&self, namespace: &Namespace, used: u64, most: u64) -> u64 {
        match namespace.spec.quota.mailbox_bytes {
            Some(limit) => limit,
            None if !self.is_v4() || most <= MIN_SHARE => u64::MAX,
            None => self.share_of_hub(used),
        }
    }

    /// The unused part of all quotas `mailbox_bytes`. Nothing is reserved while they add up to more than the hub can keep.
    pub(crate) fn reserved_hub_bytes(&self) -> u64 {
        let reserved = self.reserved(|quota, usage| (quota.mailbox_bytes, usage.mailbox_bytes));
        if self.is_v4() && reserved.limits <= SHARED_BYTES {
            reserved.unused
        } else {
            0
        }
    }

    /// The unused part of a namespace's quota `mailbox_bytes`, or 0 if it has none.
    pub(crate) fn unused_mailbox_quota(&self, namespace: &Namespace) -> u64 {
        let limit = namespace.spec.quota.mailbox_bytes.unwrap_or(0);
        limit.saturating_sub(self.namespace_mailbox_bytes(namespace.name.as_str()))
    }

    /// The share of a namespace without a quota that holds `used` bytes of messages.
    pub(super) fn share_of_hub(&self, used: u64) -> u64 {
        let unused = self.reserved_hub_bytes();
        share_of(SHARED_BYTES - unused, self.hub_totals().bytes, used).max(MIN_SHARE)
    }

    /// Removes the recipients whose namespace has no room for a message, and returns them.
    ///
    /// `allowance` is a name and the usage that its namespace had before the current commit. A commit may use again what it has
    /// acknowledged, even if the namespace is over its quota.
    ///
    /// # Errors
    /// `MailboxFull`, if no recipient is left, or if the message [must reach](Self::must_reach) one that has no room.
    pub(crate) fn remove_over_quota(
        &self,
        recipients: &mut Vec<MailboxId>,
        post: &OutgoingMessage,
        allowance: Option<(&str, u64)>,
    ) -> Result<Vec<MailboxId>, HubError> {
        let mut removed = Vec::new();
        if self.namespaces.is_empty() {
            return Ok(removed);
        }
        let (mut totals, mut exceeded) = (
            BTreeMap::<&NamespaceName, (u64, u64)>::new(),
            None::<(&Namespace, u64)>,
        );
        let count = recipients.len() as u64;
        let mut blocking = None;
        recipients.retain(|id| {
            let Some(namespace) = self.namespace_of_mailbox(id) else {
                return true;
            };
            let name = &namespace.name;
            let (total, limit) = totals.entry(name).or_insert_with(|| {
                let used = self.namespace_mailbox_bytes(name.as_str());
                let most = used.saturating_add(post.weight().saturating_mul(count));
                (used, self.mailbox_limit(namespace, used, most))
            });
            let limit = *limit;
            let earlier = allowance.filter(|(owner, _)| name.owns(owner));
            let fits = *total + post.weight() <= limit.max(earlier.map_or(0, |(_, bytes)| bytes));
            if fits {
                *total += post.weight();
            } else {
                removed.push(id.clone());
                exceeded = exceeded.or(Some((&**namespace, limit)));
                if self.must_reach(id, post) {
                    blocking = Some((&**namespace, limit));
                }
            }
            fits
        });
        let Some((namespace, limit)) = blocking.or(exceeded.filter(|_| recipients.is_empty())) else {
            return Ok(removed);
        };
        let (name, limit) = (&namespace.name, byte_size(limit));
        // The subscribers of a topic may be in a namespace that the sender must not learn of.
        Err(HubErrorKind::MailboxFull.because(match post.to.owner().is_some_and(|to| name.owns(to)) {
            true if namespace.spec.quota.mailbox_bytes.is_none() => format!(
                "the messages of namespace `{name}` would exceed its share of the hub, which is {limit}: wait for their \
                 receivers, or purge dead letters"
            ),
            true => format!(
                "the messages of namespace `{name}` would exceed its quota `mailbox_bytes`, which is {limit}: wait for their \
                 receivers, purge dead letters, or ask an admin to raise the quota with `quorate namespace update {name}`"
            ),
            false => format!(
                "the recipients of `{}` have reached their namespace's quota `mailbox_bytes`: try again later",
                post.to
            ),
        }))
    }
}
