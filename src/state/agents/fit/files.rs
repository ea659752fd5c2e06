//! The filter that compares the size of a replica's files with the free disk of a container.
//!
//! Both figures are estimates. The size is that of the save's archive, and a runner reports its free space once a minute. A move that
//! fails in spite of the filter is undone or rolled back.

use std::time::Duration;

use super::FilterFailure;
use crate::{
    State,
    model::{AgentState, Container, ContainerId, HostInfo, Placement, PlacementRole, ReplicaId},
};

/// Smaller files fit on any disk that is not full. Most replicas have no more, and then the filter costs nothing.
const NEGLIGIBLE_BYTES: u64 = 1 << 20;

/// The time within which a runner reports that files have taken a notable part of its disk.
const REPORTED_WITHIN: Duration = Duration::from_secs(120);

impl State {
    /// The disk space that a replica needs to restore its files, or 0 if that is negligible.
    pub(crate) fn files_bytes(&self, replica: ReplicaId) -> u64 {
        // Volumes are on the engine's disk, which no runner measures.
        let is_on_runners_disk = self
            .agent(replica.agent)
            .is_some_and(|agent| agent.spec.has_saves() && !agent.spec.keeps_only_volumes());
        if !is_on_runners_disk || !self.is_v5() {
            return 0;
        }
        let restore = self.pending_restore(replica);
        let mut saves = self.checkpoints(replica).iter();
        let next = saves.rfind(|save| restore.is_none_or(|version| save.version == version));
        next.map(|save| save.blob.bytes)
            .filter(|bytes| *bytes >= NEGLIGIBLE_BYTES)
            .unwrap_or(0)
    }

    /// Whether a container can restore a replica's files without filling its disk.
    pub(super) fn check_room_for_files(
        &self,
        replica: ReplicaId,
        container: &Container,
    ) -> Result<(), FilterFailure<'static>> {
        let needs = self.files_bytes(replica);
        // A file system that does not know its size reports 0.
        let host = container.assessment.as_ref().filter(|host| host.disk_bytes > 0);
        let Some(host) = host.filter(|_| needs > 0 && !self.has_files(container.id, replica)) else {
            return Ok(());
        };
        let arriving = self
            .placements_in(container.id)
            .filter(|one| one.replica != replica && self.is_arriving(one, container));
        let promised: u64 = arriving.map(|one| self.files_bytes(one.replica)).sum();
        let free = host
            .disk_free_bytes
            .saturating_sub(HostInfo::min_free_disk(host.disk_bytes))
            .saturating_sub(promised);
        if needs <= free {
            Ok(())
        } else {
            Err(FilterFailure::NoDiskRoom { needs, free })
        }
    }

    /// Whether a replica last ran in a container, so that its files are part of the space that is used there.
    fn has_files(&self, container: ContainerId, replica: ReplicaId) -> bool {
        self.previous_container(replica) == Some(container)
            || self.open_directory_of(replica) == Some(container)
    }

    fn previous_container(&self, replica: ReplicaId) -> Option<ContainerId> {
        let (_, container) = self.agent(replica.agent)?.replica(replica.ordinal)?.previous?;
        Some(container)
    }

    /// Whether the free space that a container has reported may not account for the files of one of its placements yet.
    fn is_arriving(&self, placement: &Placement, container: &Container) -> bool {
        let migration = self.last_migration(placement.replica);
        let came = migration
            .filter(|one| one.target == placement.id)
            .map_or(placement.epoch, |one| one.began);
        let is_restoring =
            placement.role == PlacementRole::Incoming || placement.state == AgentState::Assigned;
        // A report changes the container's version. There is none if the free space has hardly changed.
        let is_new = placement
            .running_since
            .is_none_or(|since| self.now.since(since) < REPORTED_WITHIN);
        (is_restoring || is_new && came > container.version)
            && self.previous_container(placement.replica) != Some(container.id)
    }
}
