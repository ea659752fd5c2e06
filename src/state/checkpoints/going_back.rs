//! Reports each start of a replica from a save that may lack the last writes of its previous process.
//!
//! A runner *opens* a state directory before it starts a process, and the save after the process's exit closes it. If a directory is
//! opened while another one of the replica is still open, the writes since the latest save are not in it. Nobody can tell whether a
//! dead machine had any such writes, so an idle replica is reported too.
//!
//! Files are kept by default, also for programs that never write one. Such a replica gets the event and the status, but is not a
//! problem and raises no alert. The same holds for a replica with `sync`, whose save has everything that was acknowledged.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    Decision, State,
    command::{Outcome, Writer},
    model::{AgentId, Container, ContainerId, Desired, ReplicaId, Revision, Timestamp, save::WentBack},
};

/// How long a replica that went back is listed as a problem.
const RECENT: Duration = Duration::from_secs(3600);

/// The use of one replica's state directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryUse {
    /// The container whose directory may be newer than the latest save.
    open_in: Option<ContainerId>,
    /// The runner's number for the last restore.
    restore: Option<u64>,
    went_back: Option<WentBack>,
    /// See [`super::reboots`].
    pub(super) awaits_reboot: bool,
    /// Whether any save has had a file of the program, or has failed.
    has_written: bool,
    /// Whether the replica was stateless when it went back.
    was_stateless: bool,
    /// If the process with the open directory has `sync`, the version of the save that backs its delivered output.
    sync_save: Option<Revision>,
}

impl State {
    pub(super) fn open_directory(
        &mut self,
        replica: ReplicaId,
        writer: Writer,
        restore: Option<u64>,
    ) -> Decision {
        self.may_save(replica, Some(writer))?;
        if self.is_directory_open(replica, restore) {
            return Ok(Outcome::Done);
        }
        let mut used = self.directory_use(replica);
        let has_moved = self.finish_volume_restore(replica);
        // A new container that finds its volumes in place has all writes of the old one.
        let is_in_place = restore.is_none()
            && !has_moved
            && self
                .active(replica)
                .is_some_and(|one| self.leaves_files_behind(one));
        if used.open_in.is_some() && !is_in_place {
            let went_back = WentBack {
                at: self.now,
                saved_at: self.checkpoint(replica).map(|latest| {
                    self.chain(replica, latest.version)
                        .map_or(latest.at, |chain| chain.taken_at)
                }),
                // A backup lacks the later saves, and an operator may have deleted or replaced the latest one.
                sync: used.sync_save > Some(self.recovered)
                    && used.sync_save == self.checkpoint(replica).map(|latest| latest.version),
            };
            (used.went_back, used.was_stateless) = (Some(went_back), self.is_stateless(replica));
            self.touch_agent(replica.agent);
            let what = match self.agent(replica.agent) {
                Some(agent) => agent.spec.describe_going_back(went_back),
                None => went_back.describe(),
            };
            self.report_loss(replica, &what);
            // This forgets the open directory, and the pool may not have given its dead container up yet.
            let left = used.open_in.and_then(|id| self.containers.get(&id));
            if let Some(left) = left
                .filter(|one| one.fenced && self.may_have_only_copy(one, replica))
                .cloned()
            {
                self.keep_pool_container(&left);
            }
        }
        self.directories.insert(replica, DirectoryUse { restore, ..used });
        self.set_writing(replica, true);
        Ok(Outcome::Done)
    }

    /// Records that a replica's program has written a kept file. No directory is recorded before cluster version 4.
    pub(crate) fn note_written(&mut self, replica: ReplicaId) {
        if let Some(used) = self
            .directories
            .get(&replica)
            .copied()
            .filter(|used| !used.has_written)
        {
            self.directories.insert(
                replica,
                DirectoryUse {
                    has_written: true,
                    ..used
                },
            );
        }
    }

    /// Whether a replica's spec names no data, and its saves show that it has never written any.
    pub fn is_stateless(&self, replica: ReplicaId) -> bool {
        let spec = self.agents.get(&replica.agent).map(|agent| &agent.spec);
        spec.is_some_and(|spec| spec.checkpoint.is_none() && spec.kept_files().is_empty())
            && self.checkpoint(replica).is_some_and(|latest| latest.incremental)
            && !self.directory_use(replica).has_written
    }

    /// Whether the directory of the active placement is already recorded as open.
    pub fn is_directory_open(&self, replica: ReplicaId, restore: Option<u64>) -> bool {
        let used = self.directory_use(replica);
        used.open_in == self.active(replica).map(|one| one.container)
            && (restore.is_none() || restore == used.restore)
    }

    /// Records whether the active placement may have writes that are not in the latest checkpoint.
    pub(super) fn set_writing(&mut self, replica: ReplicaId, is_writing: bool) {
        let active = self.active(replica).filter(|_| is_writing);
        let open_in = active.map(|one| one.container);
        let spec = active.and_then(|one| self.spec_of(one));
        let is_relayed = self.is_relayed(replica) == Some(true);
        let sync_save = self
            .checkpoint(replica)
            .filter(|_| spec.is_some_and(|spec| spec.saves_all_acknowledged(is_relayed)))
            .map(|latest| latest.version);
        let used = self.directory_use(replica);
        if (used.open_in, used.sync_save) != (open_in, sync_save) {
            self.directories.insert(
                replica,
                DirectoryUse {
                    open_in,
                    sync_save,
                    ..used
                },
            );
        }
    }

    /// A release command writes to its service's volumes. If that is not running, no save has those writes until its next start.
    pub(super) fn note_release(&mut self, job: AgentId, container: ContainerId) -> Option<()> {
        let job = &self.agents.get(&job)?.spec;
        let service = self.find_agent(job.name.strip_suffix("-release")?)?;
        let replica = ReplicaId {
            agent: service.id,
            ordinal: 1,
        };
        // A restore that has yet to overwrite the volumes replaces those writes too.
        if job.is_release_of(&service.spec)
            && service.spec.keeps_only_volumes()
            && !self.has_fresh_restore(replica)
        {
            self.directories
                .get_mut(&replica)?
                .open_in
                .get_or_insert(container);
        }
        Some(())
    }

    fn directory_use(&self, replica: ReplicaId) -> DirectoryUse {
        self.directories.get(&replica).copied().unwrap_or_default()
    }

    /// The last time that a replica went back.
    pub fn went_back(&self, replica: ReplicaId) -> Option<WentBack> {
        self.directory_use(replica).went_back
    }

    /// The replicas that went back in the last hour, except for stateless ones and those with `sync`.
    pub fn recently_went_back(&self, now: Timestamp) -> impl Iterator<Item = (ReplicaId, WentBack)> {
        let all = self
            .directories
            .iter()
            .filter(|(_, used)| !used.was_stateless)
            .filter_map(|(replica, used)| Some((*replica, used.went_back?)));
        all.filter(move |(_, one)| !one.sync && now.since(one.at) < RECENT)
    }

    /// The container whose directory may have writes that are in no save.
    pub(crate) fn open_directory_of(&self, replica: ReplicaId) -> Option<ContainerId> {
        self.directory_use(replica).open_in
    }

    /// Whether a container without processes may have writes that are in no save, and that nobody has given up.
    pub(crate) fn has_open_directory(&self, container: &Container) -> bool {
        self.directories.iter().any(|(replica, used)| {
            used.open_in == Some(container.id) && self.may_have_only_copy(container, *replica)
        })
    }

    /// The same for one replica whose directory is open there. With `sync`, the save has every write that was acknowledged.
    fn may_have_only_copy(&self, container: &Container, replica: ReplicaId) -> bool {
        let is_needed = self
            .agent(replica.agent)
            .is_some_and(|agent| agent.desired != Desired::Removed && !agent.spec.keeps_only_volumes());
        self.is_v5()
            && is_needed
            && self.directory_use(replica).sync_save.is_none()
            && !self.discards_unsaved(container, self.now)
    }

    /// The containers that a replica may use although their disks are full: the one with its unsaved writes, and the one that it has
    /// just left. Otherwise it would lose those writes, and a single machine could not even run the job that frees its disk.
    pub(crate) fn full_homes(&self, id: ReplicaId) -> impl Iterator<Item = ContainerId> {
        let previous = self
            .agent(id.agent)
            .and_then(|agent| Some(agent.replica(id.ordinal)?.previous?.1));
        previous
            .into_iter()
            .chain(self.open_directory_of(id))
            .filter(|home| self.has_full_disk(*home))
    }

    pub(crate) fn has_full_disk(&self, id: ContainerId) -> bool {
        let host = self
            .container(id)
            .and_then(|container| container.assessment.as_ref());
        host.is_some_and(|host| host.disk_full)
    }

    pub(super) fn is_writing(&self, replica: ReplicaId) -> bool {
        self.directory_use(replica).open_in.is_some()
    }

    pub(super) fn directories_of(&self, agent: AgentId) -> impl Iterator<Item = ReplicaId> {
        let of = |ordinal| ReplicaId { agent, ordinal };
        self.directories
            .range(of(0)..=of(u32::MAX))
            .map(|(replica, _)| *replica)
    }

    pub(super) fn drop_directories(&mut self, agent: AgentId) {
        for replica in Vec::from_iter(self.directories_of(agent)) {
            self.directories.remove(&replica);
        }
    }
}
