//! Limits the rate of failovers while the circuit breaker is open.
//!
//! A short network outage thus moves nothing, and a long one does not flood the remaining containers. Leases keep exclusive agents
//! safe in either case. A new leader starts the delay again.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use crate::{
    model::{Container, ContainerId, Domain},
    state::State,
};

/// How long the breaker is open before the first failover.
const DELAY: Duration = Duration::from_secs(30);

/// The time between two rounds of failovers.
const ROUND: Duration = Duration::from_secs(1);

/// A round releases one machine for each of this many in the fleet, and at least one.
const FLEET_PER_RELEASE: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct FailoverPace {
    next_round: Option<Instant>,
    /// The containers to which normal failure detection applies although the breaker is open.
    released: BTreeSet<ContainerId>,
}

impl FailoverPace {
    /// Releases the next machines if a round is due. `overdue` are the containers that would otherwise be lost or fenced.
    /// `is_any_ready` considers only the ready containers that send heartbeats, because others may not be marked as suspect yet.
    pub(super) fn advance<'a>(
        &mut self,
        state: &State,
        overdue: impl Iterator<Item = &'a Container>,
        fleet: u32,
        is_any_ready: bool,
        now: Instant,
    ) {
        if state.breaker().open.is_none() || state.breaker_holds() {
            *self = Self::default();
            return;
        }
        // If no container is ready, the managers themselves may be cut off, and the agents have nowhere to go.
        if !is_any_ready {
            self.next_round = None;
        }
        if now < *self.next_round.get_or_insert(now + DELAY) {
            return;
        }
        self.next_round = Some(now + ROUND);
        let (released, mut held): (Vec<_>, Vec<_>) = overdue.partition(|one| self.has_released(one.id));
        held.sort_by_key(|one| state.placed(one.id).is_none());
        let mut machines = BTreeSet::new();
        held.retain(|one| {
            let machine = Domain::machine_of(one);
            if machines.len() < (fleet / FLEET_PER_RELEASE).max(1) as usize {
                machines.insert(machine);
            }
            machines.contains(&machine)
        });
        self.released = released.iter().chain(&held).map(|one| one.id).collect();
    }

    pub(super) fn has_released(&self, container: ContainerId) -> bool {
        self.released.contains(&container)
    }
}
