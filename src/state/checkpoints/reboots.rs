//! Keeps a replica on its machine through a reboot, because that disk has the writes since the last save.
//!
//! A rebooted runner is admitted only after its predecessor is fenced, and fencing ends the placements. Their replicas would move in the
//! second before the runner's next attempt, so they wait for it. No replica waits for a machine that has not asked for a session.

use std::time::Duration;

use crate::{
    State, UNSCHEDULABLE_AFTER,
    model::{Container, ContainerId, ContainerState, ReplicaId},
};

/// A replica that has waited this long for a rebooted runner is reported as unschedulable, which ends the wait.
const ADMITTED_WITHIN: Duration = Duration::from_secs(20);

impl State {
    /// Makes the replicas of a container that is being marked as lost wait for its next runner, if that has asked for a session.
    pub(crate) fn await_reboot(&mut self, container: &Container) {
        if container.starts.rival.is_none() {
            return;
        }
        for replica in Vec::from_iter(self.placements_in(container.id).map(|one| one.replica)) {
            if self.open_directory_of(replica) == Some(container.id) {
                self.set_awaits_reboot(replica, true);
            }
        }
    }

    pub(super) fn set_awaits_reboot(&mut self, replica: ReplicaId, awaits: bool) {
        if let Some(used) = self.directories.get_mut(&replica) {
            used.awaits_reboot = awaits;
        }
    }

    /// The container from which a reboot has removed a replica, until the replica is placed again.
    pub(crate) fn rebooted_container(&self, replica: ReplicaId) -> Option<ContainerId> {
        self.directories
            .get(&replica)
            .filter(|used| used.awaits_reboot || self.pool_container_with_files(replica).is_some())?;
        self.open_directory_of(replica)
            .filter(|_| self.is_pending(replica))
    }

    /// The container that a replica is waiting for. Whether it fits there is known only once the runner has described its host.
    pub(crate) fn rebooting_container(&self, replica: ReplicaId) -> Option<ContainerId> {
        self.restarting_container(replica)
            .or_else(|| self.rejoining_container(replica))
    }

    fn rejoining_container(&self, replica: ReplicaId) -> Option<ContainerId> {
        self.directories.get(&replica).filter(|used| used.awaits_reboot)?;
        let container = self.containers.get(&self.rebooted_container(replica)?)?;
        let is_back = container.state == ContainerState::Ready && container.assessment.is_some();
        let is_overdue = self
            .agents
            .get(&replica.agent)?
            .replica(replica.ordinal)?
            .unschedulable;
        (!is_back && !is_overdue).then_some(container.id)
    }

    /// How long a replica waits for a container before it is reported as unschedulable.
    pub(crate) fn unschedulable_after(&self, replica: ReplicaId) -> Duration {
        self.rebooting_container(replica)
            .map_or(UNSCHEDULABLE_AFTER, |_| ADMITTED_WITHIN)
    }
}
