//! A new cluster out of what one manager of a lost one has.
//!
//! That manager may lack the last entries, and others have acted on them. So whatever is counted leaps past all that the lost
//! cluster can have given out: revisions and epochs, terms, and the ids of placements and of managers.

use std::{collections::BTreeSet, time::Duration};

use super::State;
use crate::model::{AgentState, DisconnectPolicy, ManagerId, Placement, PlacementRole, Revision};

/// More entries than a manager can lack: those of three days at 36,000 a second.
const REVISIONS: Revision = 10_000_000_000;
/// More messages than those entries can have held.
const MESSAGES: u64 = 10 * REVISIONS;
/// More entries than a cluster makes in a second.
const PER_SECOND: Revision = 100_000;
/// More than there can have been elections without it. It is less than the leap that managers take of each other, so that a
/// recovery that fails half-way does not shut this one out.
const TERMS: u64 = 500_000;
/// More than can have joined without it.
const MANAGERS: ManagerId = 100;

impl State {
    /// Makes this the first state of a new cluster, whose only manager is `survivor`. `members` are those of the lost one.
    /// It is no command, because there is no quorum to commit one.
    pub fn recover(&mut self, cluster_id: String, survivor: ManagerId, members: BTreeSet<ManagerId>) {
        let before = self.before();
        self.advance(self.revision + REVISIONS, self.term + TERMS);
        self.cluster_id = cluster_id;
        self.next_placement.0 += REVISIONS;
        self.hub.last_number += MESSAGES;
        self.next_manager += MANAGERS;
        let mut others = members;
        others.extend(self.allocated.keys().chain(self.manager_pins.keys()));
        others.remove(&survivor);
        others.into_iter().for_each(|id| self.retire_manager(id));
        self.events.begin_at(self.revision);
        self.renew_epochs();
        self.skip_pool_numbers();
        self.note_changes(&before, true);
    }

    /// As [`Self::recover`], of a backup that is so old, for a manager that is new; gives that one's id. Revisions leap by the age,
    /// too, so that they also pass those of a cluster which was restored from the same backup earlier.
    pub fn restore(&mut self, cluster_id: String, members: BTreeSet<ManagerId>, age: Duration) -> ManagerId {
        let (id, since) = (
            self.next_manager + MANAGERS - 1,
            age.as_secs().min(u32::MAX.into()) * PER_SECOND,
        );
        self.revision += since;
        self.next_placement.0 += since;
        self.hub.last_number += since;
        self.recover(cluster_id, id, members);
        id
    }

    /// Exclusive replicas have stopped with their leases. Each may have had a greater epoch than is known here, and whoever has
    /// seen that one would refuse it for ever. Others still run, and are left alone.
    fn renew_epochs(&mut self) {
        let epoch = self.revision;
        for known in self.placements.clone().values() {
            let spec = self.spec_of(known);
            let exclusive = spec.is_some_and(|spec| spec.on_disconnect == DisconnectPolicy::Exclusive);
            let acts = known.role == PlacementRole::Active && self.shall_run(known) && !known.is_over();
            if exclusive && acts {
                let renewed = Placement {
                    epoch,
                    state: AgentState::Assigned,
                    reason: "the cluster was recovered".into(),
                    running_since: None,
                    ..(**known).clone()
                };
                self.replace_placement(known, renewed);
                self.change_replica(known.replica, |replica| replica.epoch = epoch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Desired, EventId},
        state::bench::StateBench,
    };

    #[test]
    fn nothing_that_the_lost_cluster_gave_out_is_given_again() {
        let mut bench = StateBench::with_containers(1);
        bench.deploy(1, |_| {}).unwrap();
        bench
            .deploy(2, |spec| spec.on_disconnect = DisconnectPolicy::AtLeastOnce)
            .unwrap();
        for agent in [1, 2] {
            assert!(bench.place(agent, 1));
            bench.report(1, agent, AgentState::Running).unwrap();
        }
        let (behind, untouched) = (bench.state.clone(), bench.agent(2));
        bench.desire(1, Desired::Stopped).unwrap();
        bench.report(1, 1, AgentState::Stopped).unwrap();
        bench.desire(1, Desired::Running).unwrap();
        assert!(bench.place(1, 1));
        let (lost, last) = (bench.agent(1), std::mem::replace(&mut bench.state, behind));

        bench.state.recover("new".into(), 2, [1, 2, 3].into());
        let state = &bench.state;
        state.check().unwrap();
        assert!(bench.agent(1).epoch > lost.epoch);
        assert!(state.next_placement > last.next_placement && state.term() > last.term());
        assert_eq!(bench.agent(2).version, untouched.version);
        assert_eq!(
            [1, 2, 3].map(|id| state.manager_pin(id).retired),
            [true, false, true]
        );
        assert!(state.authority().wanted.is_some(), "the others have the keys");
        assert!(state.events(Some(EventId::end_of(last.revision()))).is_err());
    }
}
