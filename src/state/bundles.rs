//! Bundles: their uploads, and their retention.
//!
//! Every retained generation of an agent pins its bundles. A bundle that nothing pins is deleted once its retention has ended,
//! or *evicted* earlier if space is short.

use std::{sync::Arc, time::Duration};

use crate::{
    Decision, Index, State,
    command::{BundleCommand, Outcome, Rejection, Stored},
    model::{
        Agent, AgentId, AgentSpec, Bundle, BundleId, MAX_BUNDLE_BYTES, Scope, Timestamp,
        UNUSED_BUNDLE_RETENTION,
    },
};

pub(super) const MAX_BUNDLES: usize = 100_000;
const MAX_PARTS: usize = 8_192;

/// The most bundles that one log entry deletes.
const COLLECTED_AT_ONCE: usize = 32;

/// How long an upload is safe from eviction, so that its deploy can finish.
const DEPLOYED_WITHIN: Duration = Duration::from_secs(600);

impl State {
    pub(crate) fn decide_bundle(&mut self, scope: &Scope, command: &BundleCommand) -> Decision {
        match command {
            BundleCommand::Append {
                id,
                bytes,
                offset,
                seen,
                stored,
            } => {
                let staged = seen.and_then(|version| self.upload_with_version(scope, version));
                let is_last = offset.saturating_add(stored.blob.bytes) == *bytes;
                // If another upload has completed the bundle meanwhile, the sender repeats the part and claims that copy.
                let target = staged
                    .filter(|_| is_last && self.usable_bundle(*id).is_none())
                    .unwrap_or(*id);
                let current = self.bundles.get(&target).map(|bundle| bundle.version);
                let is_next = *offset == self.upload_offset(target, *bytes)
                    && *offset == self.upload_offset_in(scope, target, *bytes);
                if current != *seen || !is_next {
                    return Err(Rejection::Condition { current });
                }
                // The first part reserves the whole size.
                let payer = match offset {
                    0 => self.payer_of_upload(scope, *id, *bytes)?,
                    _ => None,
                };
                self.room_for_upload(
                    target,
                    payer.as_ref(),
                    bytes.saturating_sub(*offset),
                    stored.quota,
                )?;
                self.append_part(target, *bytes, *offset, *stored)?;
                if target != *id {
                    self.rename_bundle(target, *id);
                }
                self.record_upload(scope, *id, offset + stored.blob.bytes, payer.clone());
                // The upload may have been admitted in place of a history that no fold will trim.
                if payer.is_some_and(|name| self.is_over_blob_quota(name.as_str())) {
                    self.trim_history(stored.quota);
                }
            }
            BundleCommand::Claim {
                id,
                bytes,
                offset,
                length,
                seen,
            } => self.claim_part(scope, (*id, *bytes), (*offset, *length), *seen)?,
            BundleCommand::Discard { id, seen } => {
                if self
                    .bundles
                    .get(id)
                    .is_some_and(|bundle| bundle.version == *seen && !bundle.is_complete())
                {
                    self.remove_bundle(*id);
                }
            }
            BundleCommand::Touch(id) => self.touch_bundle(*id),
            BundleCommand::Collect => {
                let expired: Vec<_> = self.expired_bundles(self.now).take(COLLECTED_AT_ONCE).collect();
                expired.into_iter().for_each(|id| self.remove_bundle(id));
            }
            BundleCommand::Evict => {
                let unused: Vec<_> = self.evictable_bundles(self.now).take(COLLECTED_AT_ONCE).collect();
                unused.into_iter().for_each(|id| self.remove_bundle(id));
            }
            BundleCommand::Prefetched {
                container,
                placement,
                rollout,
                result,
            } => self.record_prefetch(*container, *placement, *rollout, result),
        }
        Ok(Outcome::Done)
    }

    fn append_part(
        &mut self,
        id: BundleId,
        bytes: u64,
        offset: u64,
        stored: Stored,
    ) -> Result<(), Rejection> {
        if stored.blob.bytes == 0
            || offset.saturating_add(stored.blob.bytes) > bytes
            || bytes > MAX_BUNDLE_BYTES
        {
            return Err(Rejection::Refused(
                "the part does not fit the size of the bundle".into(),
            ));
        }
        if stored.as_of < self.collected {
            return Err(Rejection::Busy(
                "the part was uploaded too long ago: send it again".into(),
            ));
        }
        self.room_for_bundle(id, bytes - offset, stored.quota)?;
        let earlier = self.bundles.get(&id).filter(|_| offset > 0);
        let mut parts = earlier.map(|bundle| bundle.parts.clone()).unwrap_or_default();
        if parts.len() >= MAX_PARTS {
            return Err(Rejection::Quota(format!(
                "a bundle can have at most {MAX_PARTS} parts: upload it in larger parts"
            )));
        }
        if offset == 0 {
            self.remove_bundle(id);
        }
        parts.push(stored.blob);
        self.lost_blobs.remove(&stored.blob.id);
        self.index.note_blob(stored.blob);
        let bundle = Bundle {
            bytes,
            parts,
            version: self.revision,
            touched_at: self.now,
            deployed: false,
        };
        self.bundles.insert(id, Arc::new(bundle));
        self.evict_bundles_over(stored.quota);
        Ok(())
    }

    /// Restarts the retention of a bundle that is about to be deployed.
    pub(super) fn touch_bundle(&mut self, id: BundleId) {
        if let Some(bundle) = self.bundles.get_mut(&id) {
            let bundle = Arc::make_mut(bundle);
            (bundle.touched_at, bundle.deployed) = (self.now, false);
        }
    }

    /// Moves a completed upload from its staging id to its digest, and replaces an incomplete or damaged bundle there.
    fn rename_bundle(&mut self, from: BundleId, to: BundleId) {
        self.remove_bundle(to);
        if let Some(bundle) = self.bundles.remove(&from) {
            self.bundles.insert(to, bundle);
        }
        if let Some(upload) = self.uploads.remove(&from) {
            self.uploads.insert(to, upload);
        }
        self.recount_bundle(from);
        self.recount_bundle(to);
    }

    /// Replaces a bundle that a scope could not deploy by an empty one. Only a dry run may call it, on its copy of the state.
    ///
    /// Another team's bundle is replaced too, so that it cannot be told from one that does not exist.
    pub(crate) fn assume_uploaded(&mut self, scope: &Scope, id: BundleId) {
        if self.shows_bundle(scope, id) && self.usable_bundle(id).is_some() {
            return;
        }
        self.remove_bundle(id);
        let empty = Bundle {
            bytes: 0,
            parts: Vec::new(),
            version: self.revision,
            touched_at: self.now,
            deployed: false,
        };
        self.bundles.insert(id, Arc::new(empty));
    }

    fn remove_bundle(&mut self, id: BundleId) {
        if let Some(bundle) = self.bundles.remove(&id) {
            bundle.parts.iter().for_each(|part| self.index.forget_blob(*part));
            self.uploads.remove(&id);
            self.recount_bundle(id);
        }
    }

    /// Checks that the cluster has room for `bytes` more of a bundle.
    ///
    /// # Errors
    /// `Quota`.
    pub fn room_for_bundle(&self, id: BundleId, bytes: u64, quota: u64) -> Result<(), Rejection> {
        if self.bundles.len() >= MAX_BUNDLES && !self.bundles.contains_key(&id) {
            return Err(Rejection::Quota(format!(
                "the cluster already has {MAX_BUNDLES} bundles: delete agents that are no longer needed"
            )));
        }
        // An upload that is resumed cannot evict its own parts.
        let own = if self.is_evictable(id, self.now) {
            self.bundle_weight(id)
        } else {
            0
        };
        self.room_for_blobs(bytes.saturating_add(own), quota)
    }

    fn bundle_weight(&self, id: BundleId) -> u64 {
        self.bundles
            .get(&id)
            .map_or(0, |bundle| bundle.parts.iter().map(|part| part.weight()).sum())
    }

    fn is_evictable(&self, id: BundleId, now: Timestamp) -> bool {
        let is_awaited =
            |bundle: &Arc<Bundle>| !bundle.deployed && now.since(bundle.touched_at) < DEPLOYED_WITHIN;
        self.is_v3() && !self.bundles.get(&id).is_none_or(is_awaited) && self.bundle_user(id).is_none()
    }

    /// The bundles that no generation uses, and that no deploy is about to use.
    pub fn evictable_bundles(&self, now: Timestamp) -> impl Iterator<Item = BundleId> {
        self.bundles
            .keys()
            .copied()
            .filter(move |id| self.is_evictable(*id, now))
    }

    /// Whether `total` bytes of blobs are within the quota, if necessary after an eviction.
    pub(crate) fn fits_quota(&self, total: u64, quota: u64) -> bool {
        let evictable = self.evictable_bundles(self.now).map(|id| self.bundle_weight(id));
        total <= quota || total - quota <= evictable.sum::<u64>()
    }

    /// Evicts bundles until the blobs are within the quota.
    pub(crate) fn evict_bundles_over(&mut self, quota: u64) {
        if self.blob_bytes() <= quota {
            return;
        }
        for id in self.evictable_bundles(self.now).collect::<Vec<_>>() {
            if self.blob_bytes() > quota {
                self.remove_bundle(id);
            }
        }
        self.trim_history(quota);
    }

    /// Records that the deploy for which a spec's bundles were uploaded has happened.
    pub(crate) fn mark_deployed(&mut self, spec: &AgentSpec) {
        for id in spec.stored_bundle_ids() {
            if self.is_v3()
                && let Some(bundle) = self.bundles.get_mut(&id)
            {
                Arc::make_mut(bundle).deployed = true;
            }
            self.settle_upload(id);
        }
    }

    /// The offset at which the upload of a bundle of this size continues. A bundle that has lost a part starts over.
    pub fn upload_offset(&self, id: BundleId, bytes: u64) -> u64 {
        let intact = self.bundles.get(&id).filter(|bundle| !self.has_lost_part(bundle));
        let resumable = intact.filter(|bundle| bundle.bytes == bytes || bundle.is_complete());
        resumable.map_or(0, |bundle| bundle.received())
    }

    fn has_lost_part(&self, bundle: &Bundle) -> bool {
        bundle.parts.iter().any(|part| self.is_blob_lost(part.id))
    }

    /// Checks that all bundles of a spec can be deployed.
    pub(crate) fn check_bundles(&self, spec: &AgentSpec) -> Result<(), Rejection> {
        let unusable = spec
            .stored_bundle_ids()
            .find(|id| self.usable_bundle(*id).is_none());
        unusable.map_or(Ok(()), |id| Err(missing(id)))
    }

    /// A bundle, even if its upload is incomplete.
    pub fn bundle(&self, id: BundleId) -> Option<&Arc<Bundle>> {
        self.bundles.get(&id)
    }

    /// A bundle that is complete and not known to have lost a part.
    pub fn usable_bundle(&self, id: BundleId) -> Option<&Arc<Bundle>> {
        self.bundles
            .get(&id)
            .filter(|bundle| bundle.is_complete() && !self.has_lost_part(bundle))
    }

    /// An agent that has a generation with this bundle.
    pub fn bundle_user(&self, id: BundleId) -> Option<&Arc<Agent>> {
        let mut pins = self.index.bundle_pins.range((id, AgentId(0))..);
        let (_, agent) = pins.next().filter(|(pinned, _)| *pinned == id)?;
        self.agents.get(agent)
    }

    /// The unused bundles whose retention has ended at `now`.
    pub fn expired_bundles(&self, now: Timestamp) -> impl Iterator<Item = BundleId> {
        let old = self
            .bundles
            .iter()
            .filter(move |(_, bundle)| now.since(bundle.touched_at) >= UNUSED_BUNDLE_RETENTION);
        old.map(|(id, _)| *id)
            .filter(|id| self.bundle_user(*id).is_none())
    }
}

pub(super) fn missing(id: BundleId) -> Rejection {
    Rejection::Busy(format!(
        "the cluster does not have bundle {id}: upload it first, for example with `quorate deploy`"
    ))
}

/// The bundles of all generations of an agent, with repeats.
pub(super) fn pinned_by(agent: &Agent) -> impl Iterator<Item = BundleId> {
    let specs = agent.history.iter().map(|past| &past.spec).chain([&agent.spec]);
    specs.flat_map(|spec| spec.stored_bundle_ids())
}

impl Index {
    pub(crate) fn pin_bundles(&mut self, agent: &Agent) {
        self.bundle_pins.extend(pinned_by(agent).map(|id| (id, agent.id)));
    }

    pub(crate) fn unpin_bundles(&mut self, agent: &Agent) {
        for id in pinned_by(agent) {
            self.bundle_pins.remove(&(id, agent.id));
        }
    }
}
