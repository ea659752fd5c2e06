//! Draining: before a planned stop, a replica gets no new work and may finish what it has.
//!
//! Nothing is stored for it. The runner of a stopping placement repeatedly asks for its drain time, so a pause, an emergency stop
//! or the loss of the other replicas also ends a drain that is under way. A job gets its time before it is told to stop: see
//! [`super::jobs`].

use crate::{
    State,
    model::{
        Agent, AgentKind, Desired, MigrationCause, Placement, PlacementRole, ReplicaId, Rollout,
        hub::MailboxId,
    },
};

impl State {
    /// How many seconds a placement may drain when it is stopped. With 0, it only gets its stop grace.
    pub fn drain_seconds(&self, placement: &Placement) -> u64 {
        let replica = placement.replica;
        let agent = self.agent(replica.agent);
        let Some(agent) = agent.filter(|agent| self.is_v3() && !self.is_stop_urgent(agent, placement)) else {
            return 0;
        };
        let migration = self
            .last_migration(replica)
            .filter(|one| one.source == placement.id);
        // The rollback of a failed move waits for this process, and the replica has no other that works.
        if migration.is_some_and(|one| one.rolls_back && one.failure.is_some()) {
            return 0;
        }
        // A placement that is neither moved nor replaced was surplus when its stop began. A rollback makes a replaced one current again.
        let is_rolling = agent.rollout.as_ref().is_some_and(|one| !one.state.is_complete());
        let is_surplus = migration.map_or(!is_rolling && !agent.is_outdated(placement), |one| {
            matches!(
                one.cause,
                MigrationCause::Rebalance | MigrationCause::AutoRebalance
            )
        });
        match self.has_substitute(agent, placement) {
            _ if !agent.wants(replica.ordinal) => agent.spec.surplus_drain_seconds(),
            true if is_surplus => agent.spec.surplus_drain_seconds(),
            true => agent.spec.replacement_drain_seconds(),
            false => agent.spec.drain_seconds.map_or(0, u64::from),
        }
    }

    fn is_stop_urgent(&self, agent: &Agent, placement: &Placement) -> bool {
        let container = self.container(placement.container);
        agent.desired != Desired::Running
            || agent.spec.kind == AgentKind::Job
            || placement.displaced.is_some()
            || placement.details.resumed_while_stopping
            || container.is_none_or(|one| self.is_forced(one, self.now))
    }

    /// Whether another replica, or the successor of this placement, is serving or can be started.
    fn has_substitute(&self, agent: &Agent, placement: &Placement) -> bool {
        let mut available = agent.replica_ids().filter(|id| agent.is_available(id.ordinal));
        available.any(|id| match self.active(id) {
            Some(other) => other.id != placement.id && !other.leaving && !other.is_terminal(),
            None => {
                id != placement.replica && agent.replica(id.ordinal).is_some_and(|one| !one.unschedulable)
            }
        })
    }

    /// Whether a replica's process takes no new work.
    pub fn is_draining(&self, replica: ReplicaId) -> bool {
        self.is_v3() && self.active(replica).is_some_and(|one| one.leaving)
    }

    /// Whether a placement's process has messages that it has not settled.
    pub fn holds_messages(&self, placement: &Placement) -> bool {
        let replica = placement.replica;
        let ids = [MailboxId::Replica(replica), MailboxId::Agent(replica.agent)];
        let mut mailboxes = ids.iter().filter_map(|id| self.mailbox(id));
        placement.role == PlacementRole::Active
            && mailboxes.any(|one| one.is_held_by(replica) || one.has_position_held_by(replica))
    }

    /// Whether an update starts the agent's new process before it stops the old one, because no other replica can serve. The
    /// messages that the old process holds would be delivered again, so this excludes agents that get messages.
    pub(crate) fn starts_successor_first(&self, agent: &Agent) -> bool {
        self.is_v3()
            && agent.spec.replicas == 1
            && agent.spec.serves_beside_successor()
            && !self.has_exclusive_volume(&agent.spec)
            && self.mailboxes_of(agent.id).next().is_none()
            && agent.replica_ids().all(|id| self.checkpoint(id).is_none())
    }

    /// Whether a placement that has a successor may still take calls, call other agents and send messages.
    pub fn serves_beside_successor(&self, placement: &Placement) -> bool {
        self.is_v3()
            && placement.role == PlacementRole::Outgoing
            && self
                .spec_of(placement)
                .is_some_and(|spec| spec.serves_beside_successor())
    }

    /// The seconds by which draining extends the deadline of a rollout's current step.
    pub(super) fn drain_allowance(&self, agent: &Agent, rollout: &Rollout) -> u64 {
        if !self.is_v3() {
            return 0;
        }
        let draining = self
            .placements_of(agent.id)
            .filter(|one| one.leaving && agent.wants(one.replica.ordinal));
        let drained = agent
            .replicas
            .iter()
            .map(|one| one.waiting_since.since(rollout.stepped_at).as_secs());
        let longest = draining.map(|one| self.drain_seconds(one)).chain(drained).max();
        longest.unwrap_or(0).min(agent.spec.replacement_drain_seconds())
    }
}
