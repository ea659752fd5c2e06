//! The quota `blob_bytes`, and the room that it reserves within the cluster's `blobs.quota`.
//!
//! A write within its namespace's quota may use all of `blobs.quota`. Any other write must leave the unused part of every such quota
//! free. Nothing is reserved while the quotas add up to more than `blobs.quota`: that would stop all other writes, and still not keep
//! the promise.

use crate::{
    State,
    command::{NewSave, Rejection},
    model::{NamespaceQuota, NamespaceUsage, ReplicaId, text::byte_size},
};

/// The sums over the namespaces that have one kind of quota.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reserved {
    pub limits: u64,
    pub unused: u64,
}

impl State {
    /// Adds up one quota of all namespaces. `of` selects its limit and its usage.
    pub(super) fn reserved(
        &self,
        of: fn(&NamespaceQuota, &NamespaceUsage) -> (Option<u64>, u64),
    ) -> Reserved {
        let mut sums = Reserved::default();
        // Both maps have the same keys.
        for (namespace, held) in self.namespaces.values().zip(self.index.namespaces.values()) {
            if let (Some(limit), used) = of(&namespace.spec.quota, &self.usage_in(held)) {
                sums.limits = sums.limits.saturating_add(limit);
                sums.unused = sums.unused.saturating_add(limit.saturating_sub(used));
            }
        }
        sums
    }

    fn reserved_blobs(&self) -> Reserved {
        self.reserved(|quota, usage| (quota.blob_bytes, usage.blob_bytes))
    }

    /// The sum of all quotas `blob_bytes`.
    pub(crate) fn promised_blob_bytes(&self) -> u64 {
        self.reserved_blobs().limits
    }

    /// The usage and the size of the part of `blobs.quota` that no namespace reserves. It is `None` if nothing is reserved.
    pub(crate) fn unreserved_blobs(&self, quota: u64) -> Option<(u64, u64)> {
        let Reserved { limits, unused } = self.reserved_blobs();
        let size = quota.checked_sub(limits).filter(|_| limits > 0)?;
        Some((self.blob_bytes().saturating_sub(limits - unused), size))
    }

    /// The usage and the limit of `blob_bytes`, if the namespace that owns `name` has that quota.
    fn blob_quota_of(&self, name: &str) -> Option<(u64, u64)> {
        let limit = self.namespace_of(name)?.spec.quota.blob_bytes?;
        Some((self.usage_in(self.holdings(name)?).blob_bytes, limit))
    }

    pub(crate) fn is_over_blob_quota(&self, name: &str) -> bool {
        self.blob_quota_of(name).is_some_and(|(used, limit)| used > limit)
    }

    /// Checks a change that replaces `old` by `new` bytes of blobs, for the namespace that owns `name`.
    pub(crate) fn check_blob_quota(&self, name: &str, old: u64, new: u64) -> Result<(), Rejection> {
        let Some((namespace, (used, limit))) = self.namespace_of(name).zip(self.blob_quota_of(name)) else {
            return Ok(());
        };
        let check = |used| self.check_within(namespace, ("blob_bytes", Some(limit)), used, (old, new));
        // The history of saves is given up for any other data.
        check(used).or_else(|_| check(used.saturating_sub(self.spare_history(name)).max(old)))
    }

    /// Checks that `bytes` more for the owner of `name` take no room that is reserved for another namespace.
    pub(crate) fn check_unreserved(&self, name: &str, bytes: u64, quota: u64) -> Result<(), Rejection> {
        let own = self.blob_quota_of(name);
        let own_room = own.map_or(0, |(used, limit)| limit.saturating_sub(used));
        if !self.is_v4() || bytes <= own_room {
            return Ok(());
        }
        let Reserved { limits, unused } = self.reserved_blobs();
        let others = unused.saturating_sub(own_room);
        let total = self.blob_bytes().saturating_add(bytes).saturating_add(others);
        let without_history = || total.saturating_sub(self.spare_history(name));
        if others == 0
            || limits > quota
            || self.fits_quota(total, quota)
            || self.fits_quota(without_history(), quota)
        {
            return Ok(());
        }
        Err(Rejection::Quota(format!(
            "{} more do not fit into the part of `blobs.quota` that is not reserved for the quotas of namespaces: delete files, \
             checkpoints, keys or agents, or ask an admin to raise `blobs.quota` on the managers",
            byte_size(bytes)
        )))
    }

    /// Like [`Self::check_unreserved`], for data that `blob_bytes` has admitted already: an upload, or the states of keys.
    ///
    /// # Errors
    /// `Quota`.
    pub fn room_without_quota(&self, name: &str, bytes: u64, quota: u64) -> Result<(), Rejection> {
        match self.blob_quota_of(name) {
            Some(_) => Ok(()),
            None => self.check_unreserved(name, bytes, quota),
        }
    }

    /// The name of a replica's agent. It is empty, and so in no namespace, if the agent is gone.
    pub(crate) fn agent_name(&self, replica: ReplicaId) -> &str {
        self.agent(replica.agent)
            .map_or("", |agent| agent.spec.name.as_str())
    }

    /// Whether a save that adds `bytes` makes its directory smaller by at least as much.
    pub fn shrinks_directory(&self, save: &NewSave, bytes: u64) -> bool {
        let latest = self.checkpoint(save.replica);
        latest.map_or(0, |one| one.blob.bytes.saturating_sub(save.link.save.bytes)) >= bytes
    }

    /// Checks that a save of `bytes` fits into the quotas of its namespace and of the cluster.
    ///
    /// A rejected save loses nothing, because the runner keeps the directory and the replica stays with it. One that `shrinks` the
    /// directory ignores the namespace's quota, because deleting files is the way back under it.
    ///
    /// # Errors
    /// `Quota`.
    pub fn room_for_save(
        &self,
        replica: ReplicaId,
        bytes: u64,
        shrinks: bool,
        quota: u64,
    ) -> Result<(), Rejection> {
        if shrinks || !self.is_v4() || self.namespaces.is_empty() {
            return self.room_for_blobs(bytes, quota);
        }
        let name = self.agent_name(replica);
        self.check_blob_quota(name, 0, bytes)?;
        self.room_for_blobs(bytes, quota)?;
        self.check_unreserved(name, bytes, quota)
    }

    /// Like [`Self::room_for_save`], for some chunks of a save. The session has checked the whole save, but other saves may have been
    /// admitted at the same time. The command does not say whether the save shrinks; if it does, it is smaller than the latest one.
    pub(crate) fn room_for_chunks(
        &self,
        replica: ReplicaId,
        bytes: u64,
        quota: u64,
    ) -> Result<(), Rejection> {
        let staged: u64 = self.staged_chunks(replica).iter().map(|chunk| chunk.bytes).sum();
        let latest = self.checkpoint(replica).map_or(0, |one| one.blob.bytes);
        self.room_for_save(replica, bytes, staged.saturating_add(bytes) <= latest, quota)
    }

    /// Whether 80 % of a replica's room are used: of its namespace's quota, or else of the unreserved part of `blobs.quota`.
    pub(crate) fn is_short_of_blobs(&self, replica: ReplicaId, quota: u64) -> bool {
        if self.namespaces.is_empty() {
            return false;
        }
        let own = self.blob_quota_of(self.agent_name(replica));
        let room = own.or_else(|| self.unreserved_blobs(quota));
        room.is_some_and(|(used, size)| used > size / 5 * 4)
    }
}
