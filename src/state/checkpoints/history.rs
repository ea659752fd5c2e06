//! Decides which checkpoints a replica retains.
//!
//! Some are *required*: the newest `checkpoint.keep`, and those for a rollback, a pending restore, or the undoing of a restore. The
//! *history* adds the saves that were the latest one at the start of a recent minute, hour or day (UTC). Fixed boundaries make the
//! choice stable: the save of a day is also that of an hour and of a minute, so it is never dropped before its turn.
//!
//! The history only uses spare room. A write is admitted if it fits without the history, which is then given up.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    State,
    model::{AgentSpec, Checkpoint, CheckpointPolicy, ReplicaId, Revision, Timestamp, save::Segment},
};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;

/// The distance between two boundaries, and how far back they reach, in milliseconds. That makes at most 94 saves.
const STEPS: [(u64, u64); 3] = [(MINUTE, HOUR), (HOUR, DAY), (DAY, WEEK)];

/// The most segments that the saves of one history list together. It bounds the state, and the work of recounting a replica's data.
const MAX_HISTORY_SEGMENTS: usize = 20_000;

/// So many of the last week's restores can be undone.
const UNDOABLE_RESTORES: usize = 3;

/// Whether no boundary lies in `earlier..later`.
pub(super) fn is_same_minute(earlier: Timestamp, later: Timestamp) -> bool {
    earlier.0.div_ceil(MINUTE) == later.0.div_ceil(MINUTE)
}

/// Whether a save that was the latest one during `from..until` belongs to the history.
fn spans_boundary(from: Timestamp, until: Timestamp, now: Timestamp) -> bool {
    STEPS.iter().any(|(step, reach)| {
        let boundary = until.0.saturating_sub(1) / step * step;
        // One more step serves the times between the reach and the oldest boundary within it.
        (from.0..until.0).contains(&boundary) && now.0.saturating_sub(boundary) < reach + step
    })
}

/// The percentage of a quota above which the history is given up. It is below the 80 % that raise a warning.
const TRIM_ABOVE: u64 = 75;

/// The percentage at which a trim ends. A trim reads all histories, so it leaves room for many saves before the next one.
const TRIM_TO: u64 = 65;

/// How urgently room is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Short,
    /// A write would be rejected. From version 5, the earlier saves of the default `keep` give way too.
    Overdrawn,
}

impl State {
    /// Completes a spec that omits `checkpoint.keep`. Before version 4, the result is what older managers decode.
    pub(crate) fn with_retention(
        &self,
        current: Option<&Arc<AgentSpec>>,
        mut spec: Arc<AgentSpec>,
    ) -> Arc<AgentSpec> {
        if spec.omits_keep() {
            let spec = Arc::make_mut(&mut spec);
            if let Some(current) = current {
                spec.inherit_history(current);
            }
            spec.complete_history(self.is_v4());
        }
        spec
    }

    /// Records that another checkpoint follows a replica's latest one. Later, that tells an idle time from saves that were dropped.
    pub(super) fn supersede_latest(&mut self, replica: ReplicaId, at: Timestamp) {
        let latest = self.checkpoint(replica).filter(|one| one.incremental);
        if let Some(chain) = latest.and_then(|one| self.saves_mut(replica).chains.get_mut(&one.version)) {
            Arc::make_mut(chain).superseded_at = at;
        }
    }

    /// Whether the checkpoint at position `at`, the last one before `time`, was still the latest one then, within the precision of a history.
    pub(super) fn stands_for(&self, replica: ReplicaId, at: usize, time: Timestamp, now: Timestamp) -> bool {
        let all = self.checkpoints(replica);
        let superseded_at = match self.chain(replica, all[at].version) {
            _ if at + 1 == all.len() => return true,
            Some(chain) => chain.superseded_at,
            // No checkpoint is missing among the newest `keep`.
            None if at + self.retention(replica).keep as usize >= all.len() => return true,
            None => all[at].at,
        };
        let age = now.0.saturating_sub(time.0);
        let step = STEPS
            .iter()
            .find(|(_, reach)| age < *reach)
            .map_or(DAY, |(step, _)| *step);
        // Without a history, the retained saves of a busy replica can be almost two steps apart.
        time.0.saturating_sub(superseded_at.0) <= 2 * step
    }

    pub(super) fn has_history(&self, replica: ReplicaId) -> bool {
        self.agents
            .get(&replica.agent)
            .is_some_and(|agent| agent.spec.has_history())
    }

    fn retention(&self, replica: ReplicaId) -> CheckpointPolicy {
        let agent = self.agents.get(&replica.agent);
        agent.and_then(|agent| agent.spec.checkpoint).unwrap_or_default()
    }

    fn is_too_old(&self, at: Timestamp, policy: CheckpointPolicy) -> bool {
        policy.keep_seconds > 0 && self.now.since(at) > Duration::from_secs(policy.keep_seconds.into())
    }

    /// The required versions among `all`, if `coming` more checkpoints are about to follow.
    fn required(&self, replica: ReplicaId, all: &[Checkpoint], coming: usize) -> BTreeSet<Revision> {
        let policy = self.retention(replica);
        let too_old = all.partition_point(|one| self.is_too_old(one.at, policy));
        let too_many = (all.len() + coming).saturating_sub(policy.keep.max(1) as usize);
        let for_rollbacks = Vec::from_iter(self.kept_for_rollbacks(replica));
        let wanted = all.iter().enumerate().skip(too_old);
        let wanted = wanted.filter(|(at, one)| *at >= too_many || for_rollbacks.contains(&one.version));
        // A restored copy stays with the save that it replaced, because it is what marks that save.
        let restores = all.windows(2).rev().filter(|pair| {
            pair[1].restored_from != 0
                && self.now.0.saturating_sub(pair[1].at.0) <= WEEK
                && !self.is_too_old(pair[1].at, policy)
        });
        wanted
            .map(|(_, one)| one)
            .chain(restores.take(UNDOABLE_RESTORES).flatten())
            .map(|one| one.version)
            .chain(self.pending_restore(replica))
            .collect()
    }

    /// Those of `all` that stay when another checkpoint follows them.
    pub(super) fn outliving(&self, replica: ReplicaId, all: &[Checkpoint]) -> Vec<Checkpoint> {
        let mut kept = self.required(replica, all, 1);
        if self.has_history(replica) {
            let policy = self.retention(replica);
            let ends = all.iter().skip(1).map(|next| next.at).chain([self.now]);
            let history = all.iter().zip(ends).filter(|(one, until)| {
                one.incremental
                    && !kept.contains(&one.version)
                    && !self.is_too_old(one.at, policy)
                    && spans_boundary(one.at, *until, self.now)
            });
            let history = self.thinned(replica, history.map(|(one, _)| *one).collect());
            kept.extend(history.iter().map(|one| one.version));
        }
        Vec::from_iter(all.iter().copied().filter(|one| kept.contains(&one.version)))
    }

    /// Reduces a history to [`MAX_HISTORY_SEGMENTS`]. Each step drops the save that leaves the smallest gap for its age.
    fn thinned(&self, replica: ReplicaId, mut history: Vec<Checkpoint>) -> Vec<Checkpoint> {
        let segments = |one: &Checkpoint| {
            self.chain(replica, one.version)
                .map_or(0, |chain| chain.folded.len() + chain.deltas.len())
        };
        let mut total: usize = history.iter().map(segments).sum();
        while total > MAX_HISTORY_SEGMENTS {
            let relative_gap = |at: &usize| {
                let end = history.get(at + 1).map_or(self.now, |next| next.at);
                let gap = end.since(history[at - 1].at).as_millis();
                gap * 1000 / (self.now.since(history[*at].at).as_millis() + u128::from(MINUTE))
            };
            let least_useful = (1..history.len()).min_by_key(relative_gap).unwrap_or(0);
            total -= segments(&history.remove(least_useful));
        }
        history
    }

    /// The versions of the saves that only the history retains, oldest first.
    fn spare_saves(&self, replica: ReplicaId, need: Need) -> Vec<Revision> {
        let all = self.checkpoints(replica);
        if all.len() < 2 || !self.has_history(replica) {
            return Vec::new();
        }
        let keep = self.retention(replica).keep;
        let is_yielding = need == Need::Overdrawn && self.is_v5() && keep == CheckpointPolicy::default().keep;
        let required = self.required(replica, all, if is_yielding { keep as usize - 1 } else { 0 });
        let earlier = all[..all.len() - 1].iter().filter(|one| one.incremental);
        earlier
            .map(|one| one.version)
            .filter(|version| !required.contains(version))
            .collect()
    }

    /// The bytes that giving up a replica's history would free.
    fn history_bytes(&self, replica: ReplicaId, need: Need) -> u64 {
        let spare = self.spare_saves(replica, need);
        let Some(saves) = self.saves.get(&replica).filter(|_| !spare.is_empty()) else {
            return 0;
        };
        let segments = |is_spare: bool| -> BTreeSet<Segment> {
            let chains = saves.chains.iter();
            chains
                .filter(|(version, _)| spare.contains(version) == is_spare)
                .flat_map(|(_, chain)| chain.segments(Revision::MAX))
                .collect()
        };
        segments(true)
            .difference(&segments(false))
            .map(|segment| segment.weight())
            .sum()
    }

    /// The name and the `blob_bytes` of the namespace that owns `name`, if it has that quota.
    fn own_blob_quota(&self, name: &str) -> Option<(&str, u64)> {
        let namespace = self.namespace_of(name)?;
        Some((namespace.name.as_str(), namespace.spec.quota.blob_bytes?))
    }

    /// The bytes of history that can make room for an object called `name`: those in its namespace if that has a quota of blobs, and
    /// otherwise those outside all such namespaces. It reads all their saves, so call it only before rejecting a write.
    pub(crate) fn spare_history(&self, name: &str) -> u64 {
        let (own, all) = (self.own_blob_quota(name), self.saves.keys());
        all.filter(|replica| self.own_blob_quota(self.agent_name(**replica)) == own)
            .map(|replica| self.history_bytes(*replica, Need::Overdrawn))
            .sum()
    }

    /// The bytes that giving up all histories would free.
    pub fn all_history_bytes(&self) -> u64 {
        self.saves
            .keys()
            .map(|one| self.history_bytes(*one, Need::Short))
            .sum()
    }

    /// Whether any replica has a history to give up.
    pub fn has_spare_history(&self) -> bool {
        self.saves
            .keys()
            .any(|replica| self.history_bytes(*replica, Need::Short) > 0)
    }

    /// Whether `total` bytes of blobs are within the cluster's quota, if necessary without unused bundles and the history.
    pub(super) fn fits_without_history(&self, total: u64, quota: u64) -> bool {
        let spare = || {
            self.saves
                .keys()
                .map(|one| self.history_bytes(*one, Need::Overdrawn))
                .sum::<u64>()
        };
        self.fits_quota(total, quota) || self.fits_quota(total.saturating_sub(spare()), quota)
    }

    /// Whether more than `percent` of the quota that a replica's saves count towards is used. A namespace with its own quota ignores
    /// the use of others, unless the whole cluster is full.
    fn exceeds(&self, replica: ReplicaId, quota: u64, percent: u64) -> bool {
        let part = |whole: u64| whole / 100 * percent;
        match self.own_blob_quota(self.agent_name(replica)) {
            Some((namespace, own)) => {
                self.namespace_usage(namespace).blob_bytes > part(own)
                    || !self.fits_quota(self.blob_bytes(), quota)
            }
            None => {
                !self.fits_quota(self.blob_bytes(), part(quota))
                    || self
                        .unreserved_blobs(quota)
                        .is_some_and(|(used, size)| used > part(size))
            }
        }
    }

    pub(super) fn is_history_in_the_way(&self, replica: ReplicaId, quota: u64) -> bool {
        self.exceeds(replica, quota, TRIM_ABOVE)
    }

    /// The replicas with saves whose quota is short. Each quota is checked once.
    fn short_of_room(&self, quota: u64) -> impl Iterator<Item = ReplicaId> {
        let mut checked = BTreeMap::new();
        self.saves.keys().copied().filter(move |replica| {
            let own = checked.entry(self.own_blob_quota(self.agent_name(*replica)));
            *own.or_insert_with(|| self.is_history_in_the_way(*replica, quota))
        })
    }

    /// Whether a quota is short, and a history can make room in it. Keys, configs and checkpoints are admitted in place of a history,
    /// but do not give it up themselves.
    pub fn must_trim_history(&self, quota: u64) -> bool {
        self.short_of_room(quota).any(|replica| {
            let need = if self.exceeds(replica, quota, 100) {
                Need::Overdrawn
            } else {
                Need::Short
            };
            self.history_bytes(replica, need) > 0
        })
    }

    /// Gives up history until no quota is short, or none is left.
    pub(crate) fn trim_history(&mut self, quota: u64) {
        let short = BTreeSet::from_iter(self.short_of_room(quota));
        let steps = [(Need::Short, TRIM_TO), (Need::Overdrawn, 100)];
        for (need, percent) in steps.into_iter().take(1 + usize::from(self.is_v5())) {
            self.give_up_history(need, &|state, replica| {
                short.contains(&replica) && state.exceeds(replica, quota, percent)
            });
        }
    }

    /// Drops the oldest saves of the largest histories, each while `must_shrink` holds for its replica.
    pub(super) fn give_up_history(&mut self, need: Need, must_shrink: &dyn Fn(&Self, ReplicaId) -> bool) {
        let mut order = Vec::new();
        for &replica in self.saves.keys() {
            if !self.spare_saves(replica, need).is_empty() && must_shrink(self, replica) {
                let has_quota = self.own_blob_quota(self.agent_name(replica)).is_some();
                order.push((has_quota, Reverse(self.history_bytes(replica, need)), replica));
            }
        }
        order.sort_unstable();
        for (_, Reverse(bytes), replica) in order {
            let mut spare = self.spare_saves(replica, need);
            while bytes > 0 && !spare.is_empty() && must_shrink(self, replica) {
                // Each step recounts the replica's data, so it drops a quarter of the saves.
                let dropped = Vec::from_iter(spare.drain(..spare.len().div_ceil(4)));
                let all = self.checkpoints(replica).iter().copied();
                let kept = all.filter(|one| !dropped.contains(&one.version)).collect();
                self.change_blobs_of(replica, |state| state.set_checkpoints(replica, kept));
            }
        }
    }
}
