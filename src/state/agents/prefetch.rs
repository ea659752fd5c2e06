//! Has runners fetch a rollout's bundles while the old replicas are still running.
//!
//! The successor of a replica prefers the same container, so it starts without a download. A bundle that cannot be fetched or
//! unpacked fails the rollout before any replica is stopped.

use std::sync::Arc;

use super::fit::{self, Needs};
use crate::{
    State,
    cluster::quota::bounded,
    model::{
        Agent, BundleId, ContainerId, Placement, PlacementId, PlacementRole, Prefetch, Revision, Rollout,
    },
};

/// How far a placement's runner is with the bundles of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress<'a> {
    /// It has them, or does not need them.
    Ready,
    NotAsked,
    Fetching,
    Failed(&'a str),
}

impl State {
    pub(super) fn prefetch_progress<'a>(
        &self,
        agent: &Agent,
        rollout: &Rollout,
        placement: &'a Placement,
    ) -> Progress<'a> {
        if !self.needs_prefetch(agent, placement) {
            return Progress::Ready;
        }
        let asked = placement
            .prefetch
            .as_deref()
            .filter(|asked| asked.rollout == rollout.began);
        match asked.map(|asked| &asked.result) {
            None => Progress::NotAsked,
            Some(None) => Progress::Fetching,
            Some(Some(Ok(()))) => Progress::Ready,
            Some(Some(Err(why))) => Progress::Failed(why),
        }
    }

    /// Whether a placement serves, and its container can run the new spec but may lack one of its bundles.
    fn needs_prefetch(&self, agent: &Agent, placement: &Placement) -> bool {
        let has = |id| {
            self.spec_of(placement)
                .is_some_and(|spec| spec.bundle_ids().any(|own| own == id))
        };
        let suits = || {
            self.containers
                .get(&placement.container)
                .is_some_and(|container| {
                    !container.capabilities.has_old_runner()
                        && fit::suited(Needs::of(&agent.spec), self.offer(container)).is_ok()
                })
        };
        !agent.spec.bundle_ids().all(has)
            && (placement.role, placement.leaving) == (PlacementRole::Active, false)
            && self.is_healthy(placement)
            && suits()
    }

    pub(super) fn ask_to_prefetch(
        &mut self,
        agent: &Agent,
        rollout: &Rollout,
        placements: &[Arc<Placement>],
    ) {
        let prefetch = Arc::new(Prefetch {
            rollout: rollout.began,
            bundles: agent.spec.bundle_ids().collect(),
            result: None,
        });
        for placement in placements {
            self.set_prefetch(placement, prefetch.clone());
        }
    }

    /// Records a runner's report. A repeated or outdated one changes nothing.
    pub(crate) fn record_prefetch(
        &mut self,
        container: ContainerId,
        placement: PlacementId,
        rollout: Revision,
        result: &Result<(), String>,
    ) {
        let Some(placement) = self
            .placement(placement)
            .filter(|one| one.container == container)
            .cloned()
        else {
            return;
        };
        let pending = placement.prefetch.as_deref();
        if let Some(asked) = pending.filter(|asked| asked.rollout == rollout && asked.result.is_none()) {
            let reported = Prefetch {
                result: Some(result.clone().map_err(|why| bounded(&why))),
                ..asked.clone()
            };
            self.set_prefetch(&placement, Arc::new(reported));
            self.advance_agent(placement.replica.agent);
        }
    }

    fn set_prefetch(&mut self, placement: &Arc<Placement>, prefetch: Arc<Prefetch>) {
        let changed = Placement {
            prefetch: Some(prefetch),
            ..(**placement).clone()
        };
        self.replace_placement(placement, changed);
    }

    /// Whether a container's runner may read a bundle: one of its placements runs it, or was asked to fetch it.
    pub fn may_fetch_bundle(&self, container: ContainerId, id: BundleId) -> bool {
        self.placements_in(container).any(|placement| {
            placement
                .prefetch
                .as_ref()
                .is_some_and(|asked| asked.bundles.contains(&id))
                || self
                    .spec_of(placement)
                    .is_some_and(|spec| spec.bundle_ids().any(|own| own == id))
        })
    }
}
