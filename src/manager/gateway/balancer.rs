//! Chooses the replica for a call.

use std::{collections::HashMap, sync::Arc, sync::Mutex, time::Duration};

use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::limits::{Tally, lock};
use crate::{
    model::{Agent, AgentId, AgentState, ContainerState, Placement, PlacementId, PlacementRole, Revision},
    session::Failures,
    state::State,
};

/// How long a replica that could not be reached is tried last.
const AVOID_FOR: Duration = Duration::from_secs(2);

/// The same after a timeout, which costs the next caller much more than a refusal.
const AVOID_SILENT_FOR: Duration = Duration::from_secs(10);

/// Which replicas may take a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Pin {
    /// Any replica.
    #[default]
    Any,
    /// This replica if it is running, and otherwise any.
    Prefer(u32),
    /// The placement of this replica that has this epoch, even if it is stopping. Otherwise as [`Self::Prefer`].
    Follow(u32, Revision),
    /// Only this replica. The call waits for it.
    Replica(u32),
    /// Only the placement of this replica that has this epoch. The call fails when that is gone.
    Process(u32, Revision),
    /// The same, even if the process is stopping. The request belongs to a call that the process is finishing.
    Finishing(u32, Revision),
}

impl Pin {
    /// The only replica that may take the call.
    pub fn ordinal(self) -> Option<u32> {
        match self {
            Self::Any | Self::Prefer(_) | Self::Follow(..) => None,
            Self::Replica(ordinal) | Self::Process(ordinal, _) | Self::Finishing(ordinal, _) => Some(ordinal),
        }
    }

    /// The replica for a key, by rendezvous hashing. Every manager and version must compute the same. Adding a replica moves only
    /// the keys that it gets.
    pub fn of_key(key: &[u8], replicas: u32) -> Self {
        let mut seed = [0; 8];
        seed.copy_from_slice(&Sha256::digest(key)[..8]);
        // The output function of SplitMix64.
        let weight = |ordinal: &u32| {
            let mixed = u64::from_be_bytes(seed)
                .wrapping_add(u64::from(*ordinal).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ (mixed >> 31)
        };
        Self::Replica((1..=replicas).max_by_key(weight).unwrap_or(1))
    }
}

/// The healthy placements of an agent that take new calls. Those of a generation from before it was exposed take none.
pub(super) fn serving<'a>(state: &'a State, agent: &'a Agent) -> impl Iterator<Item = &'a Arc<Placement>> {
    state.placements_of(agent.id).filter(move |one| {
        (one.role == PlacementRole::Active || state.serves_beside_successor(one))
            && one.state == AgentState::Running
            && state.shall_run(one)
            && agent
                .spec_of(one.generation)
                .is_some_and(|spec| spec.takes_gateway_calls())
    })
}

/// The placements of an agent that are stopping, and may still be finishing calls.
pub(super) fn finishing<'a>(state: &'a State, agent: &'a Agent) -> impl Iterator<Item = &'a Arc<Placement>> {
    state.placements_of(agent.id).filter(move |one| {
        one.epoch != 0
            && !one.unresponsive
            && matches!(one.state, AgentState::Running | AgentState::Stopping)
            && (one.role == PlacementRole::Outgoing || !state.shall_run(one))
            && agent
                .spec_of(one.generation)
                .is_some_and(|spec| spec.takes_gateway_calls())
    })
}

/// What this manager knows about the load and the reachability of replicas.
#[derive(Debug, Default)]
pub(super) struct Balancer {
    pub in_flight: Tally<PlacementId>,
    /// The agents for which a call is proposing a wake-up.
    pub waking: Tally<AgentId>,
    /// Until when each replica is tried last.
    failed: Mutex<HashMap<PlacementId, Instant>>,
}

impl Balancer {
    /// The best eligible placement that `pin` allows: a reachable and working one with the fewest calls in flight.
    ///
    /// A replica that fails at once always has the fewest, so `failures` is compared first. It does not override a preference,
    /// because a few errors must not cost every user of a replica their session.
    pub fn choose(
        &self,
        state: &State,
        agent: &Agent,
        pin: Pin,
        failures: &Failures,
        is_eligible: impl Fn(&Placement) -> bool,
    ) -> Option<Arc<Placement>> {
        let failed = lock(&self.failed);
        let is_followed = |one: &Placement| pin == Pin::Follow(one.replica.ordinal, one.epoch);
        let stopping = matches!(pin, Pin::Finishing(..) | Pin::Follow(..)).then(|| finishing(state, agent));
        let stopping = stopping.into_iter().flatten();
        let allowed = serving(state, agent)
            .chain(stopping.filter(|one| matches!(pin, Pin::Finishing(..)) || is_followed(one)))
            .filter(|one| match pin {
                Pin::Process(ordinal, epoch) | Pin::Finishing(ordinal, epoch) => {
                    (one.replica.ordinal, one.epoch) == (ordinal, epoch)
                }
                _ => pin.ordinal().is_none_or(|ordinal| one.replica.ordinal == ordinal),
            });
        let best = allowed.filter(|one| is_eligible(one)).min_by_key(|one| {
            let is_ready = state
                .container(one.container)
                .is_some_and(|it| it.state == ContainerState::Ready);
            let has_failed = failed.get(&one.id).is_some_and(|until| Instant::now() < *until);
            let is_preferred = matches!(pin, Pin::Prefer(ordinal) | Pin::Follow(ordinal, _) if ordinal == one.replica.ordinal);
            (
                !is_ready || has_failed,
                !is_followed(one),
                !is_preferred,
                failures.of(one),
                self.in_flight.get(one.id),
                rand::random::<u16>(),
            )
        });
        best.cloned()
    }

    /// Records that an attempt to reach a replica failed after `took`.
    pub fn note_failure(&self, placement: PlacementId, took: Duration) {
        let (mut failed, now) = (lock(&self.failed), Instant::now());
        failed.retain(|_, until| now < *until);
        failed.insert(
            placement,
            now + if took < AVOID_FOR {
                AVOID_FOR
            } else {
                AVOID_SILENT_FOR
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_spread_evenly_and_move_only_to_a_new_replica() {
        let mut counts = [0; 4];
        for key in (0..4000).map(|number| format!("user-{number}")) {
            let [before, after] =
                [3, 4].map(|replicas| Pin::of_key(key.as_bytes(), replicas).ordinal().unwrap());
            assert!(after == before || after == 4, "{key}");
            counts[after as usize - 1] += 1;
        }
        assert!(
            counts.iter().all(|count| (900..1100).contains(count)),
            "{counts:?}"
        );
    }
}
