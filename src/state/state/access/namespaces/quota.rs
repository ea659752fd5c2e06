//! The quotas of namespaces. They apply to every principal.
//!
//! A request is rejected only if it would increase a usage beyond its limit, so a namespace that is over a lowered quota can still
//! shrink. The following count, but are never rejected, because that would lose data or delay a recovery:
//!
//! - the saves of state directories, and the checkpoint of a process that is being stopped or moved;
//! - the automatic revert of a failed rollout;
//! - timer firings, receipts, events and dead letters, also when they are resent.

use std::collections::{BTreeMap, BTreeSet};

use super::usage::usage_of;
use crate::{
    command::Rejection,
    model::{
        AgentSpec, NamespaceName,
        hub::{HubError, HubErrorKind, MailboxId, OutgoingMessage},
        text::byte_size,
    },
    state::{State, cluster::quota::sizes_with_units},
};

/// Checks a change that replaces `old` by `new` in a usage of `total`.
fn within(
    namespace: &NamespaceName,
    (field, limit): (&str, Option<u64>),
    total: u64,
    (old, new): (u64, u64),
) -> Result<(), Rejection> {
    let then = total.saturating_sub(old).saturating_add(new);
    let Some(limit) = limit.filter(|limit| new > old && then > *limit) else {
        return Ok(());
    };
    let (then, limit) = match field.ends_with("_bytes") {
        true => sizes_with_units(then, limit),
        false => (then.to_string(), limit.to_string()),
    };
    Err(Rejection::Quota(format!(
        "namespace `{namespace}` would use {then} of its quota `{field}`, which is {limit}: free some first, or ask an \
         admin to raise the quota with `quorate namespace update {namespace}`"
    )))
}

impl State {
    /// Checks the spec of a new agent, or one that replaces `current`, against the quota of its namespace.
    pub(in crate::state) fn check_agent_quota(
        &self,
        current: Option<&AgentSpec>,
        spec: &AgentSpec,
    ) -> Result<(), Rejection> {
        let (Some(namespace), Some(held)) = (self.namespace_of(&spec.name), self.holdings(&spec.name)) else {
            return Ok(());
        };
        let (name, quota, total) = (&namespace.name, namespace.spec.quota, held.usage);
        let (old, new) = (current.map(usage_of).unwrap_or_default(), usage_of(spec));
        within(
            name,
            ("agents", quota.agents),
            total.agents,
            (old.agents, new.agents),
        )?;
        within(
            name,
            ("replicas", quota.replicas),
            total.replicas,
            (old.replicas, new.replicas),
        )?;
        let resources = [
            (
                ("cpu_millis", quota.cpu_millis),
                total.cpu_millis,
                (old.cpu_millis, new.cpu_millis),
            ),
            (
                ("memory_bytes", quota.memory_bytes),
                total.memory_bytes,
                (old.memory_bytes, new.memory_bytes),
            ),
        ];
        for ((field, limit), used, (before, after)) in resources {
            // An agent from before the quota may stay without the resource, as long as it does not grow.
            let is_earlier = before == 0 && new.replicas <= old.replicas;
            if limit.is_some() && after == 0 && !is_earlier {
                return Err(Rejection::Quota(format!(
                    "namespace `{name}` has the quota `{field}`, so agent `{}` must set `resources.{field}` (`--cpu` \
                     or `--memory` on the command line)",
                    spec.name
                )));
            }
            within(name, (field, limit), used, (before, after))?;
        }
        let ids = spec.stored_bundle_ids();
        let added: BTreeSet<_> = ids.filter(|id| !held.bundles.contains_key(id)).collect();
        let sizes = added.into_iter().filter_map(|id| self.bundle(id));
        self.check_blob_quota(&spec.name, 0, sizes.map(|bundle| bundle.bytes).sum())
    }

    /// Checks a change that replaces `old` by `new` bytes of blobs, for the namespace that owns `name`.
    pub(in crate::state) fn check_blob_quota(&self, name: &str, old: u64, new: u64) -> Result<(), Rejection> {
        let Some(namespace) = self.namespace_of(name) else {
            return Ok(());
        };
        let total = self.holdings(name).map_or(0, |held| held.usage.blob_bytes);
        within(
            &namespace.name,
            ("blob_bytes", namespace.spec.quota.blob_bytes),
            total,
            (old, new),
        )
    }

    /// Removes the recipients whose namespace has no room for a message, and returns them.
    ///
    /// `allowance` is a name and the usage that its namespace had before the current commit. A commit may use again what it has
    /// acknowledged, even if the namespace is over its quota.
    ///
    /// # Errors
    /// `MailboxFull`, if no recipient is left.
    pub(in crate::state) fn remove_over_quota(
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
            BTreeMap::<&NamespaceName, u64>::new(),
            None::<(&NamespaceName, u64)>,
        );
        recipients.retain(|id| {
            let namespace = self.namespace_of_mailbox(id);
            let limited = namespace.and_then(|one| Some((&one.name, one.spec.quota.mailbox_bytes?)));
            let Some((name, limit)) = limited else {
                return true;
            };
            let total = totals
                .entry(name)
                .or_insert_with(|| self.namespace_mailbox_bytes(name.as_str()));
            let earlier = allowance.filter(|(owner, _)| name.owns(owner));
            let fits = *total + post.weight() <= limit.max(earlier.map_or(0, |(_, bytes)| bytes));
            if fits {
                *total += post.weight();
            } else {
                removed.push(id.clone());
                exceeded = exceeded.or(Some((name, limit)));
            }
            fits
        });
        let Some((name, limit)) = exceeded.filter(|_| recipients.is_empty()) else {
            return Ok(removed);
        };
        let limit = byte_size(limit);
        // The subscribers of a topic may be in a namespace that the sender must not learn of.
        Err(HubErrorKind::MailboxFull.because(match post.to.owner().is_some_and(|to| name.owns(to)) {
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
