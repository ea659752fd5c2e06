//! State directories whose saves fail.
//!
//! If the last save of a placement fails, its runner keeps the directory, and the replica is *tied* to that container: it is placed
//! nowhere else until a save succeeds. The tie does not hold if the container is gone, or if an operator has forced its drain.

use std::collections::BTreeMap;

use crate::{
    Index, State,
    cluster::quota::bounded,
    model::{
        AgentId, Container, ContainerId, DirectoryStatus, EventType, FilesPolicy, Placement, ReplicaId,
        Revision, Subject, Timestamp,
    },
};

const LAST_SAVE_FAILED: &str = "its last process could not save it";

impl State {
    /// Handles the last report of a placement, if its state directory could not be saved.
    pub(crate) fn note_unsaved(&mut self, placement: &Placement, why: &str) {
        let has_directory = self.spec_of(placement).is_some_and(|spec| spec.has_saves())
            || self.carried_files(placement).is_some();
        if !has_directory {
            return;
        }
        self.note_written(placement.replica);
        self.note_volume_save(placement, false);
        if self.leaves_files_behind(placement) {
            return;
        }
        let (replica, container) = (placement.replica, self.containers.get(&placement.container));
        if self.is_v3() && container.is_some_and(|one| one.capabilities.is_0_3_or_later()) {
            self.unsaved.insert(replica, placement.container);
        } else {
            self.report_loss(
                replica,
                &format!("has ended, and its state directory was not saved: {why}"),
            );
        }
    }

    /// Records that a replica becomes active in a container. Anywhere but with its unsaved directory, it loses those writes.
    pub(crate) fn note_start(&mut self, replica: ReplicaId, container: ContainerId) {
        self.restore_checkpoint(replica);
        self.set_awaits_reboot(replica, false);
        self.forget_relay(replica);
        self.note_release(replica.agent, container);
        if let Some(kept) = self
            .unsaved
            .get(&replica)
            .copied()
            .filter(|kept| *kept != container)
        {
            self.unsaved.remove(&replica);
            let name = self.container_name(kept);
            self.report_loss(
                replica,
                &format!("starts from its last checkpoint; its later writes were left in container `{name}`"),
            );
        }
    }

    pub(super) fn report_loss(&mut self, replica: ReplicaId, what: &str) {
        let name = self
            .agents
            .get(&replica.agent)
            .map(|agent| agent.spec.name.clone());
        let reason = bounded(&format!("replica {} {what}", replica.ordinal));
        self.tell_of(Subject::Agent(replica.agent), name, (EventType::DataLost, reason));
    }

    /// Forgets the unsaved directories of an agent that is deleted.
    pub(crate) fn drop_unsaved(&mut self, agent: AgentId) {
        let of = |ordinal| ReplicaId { agent, ordinal };
        let replicas: Vec<_> = self
            .unsaved
            .range(of(0)..=of(u32::MAX))
            .map(|(id, _)| *id)
            .collect();
        for id in replicas {
            self.unsaved.remove(&id);
        }
    }

    /// The only container in which a replica may be placed, if there is such a restriction.
    pub(crate) fn tie(&self, replica: ReplicaId) -> Option<&Container> {
        let container = self.containers.get(self.unsaved.get(&replica)?)?;
        let holds = self.agents.get(&replica.agent)?.spec.has_saves() && !container.fenced;
        (holds && !self.discards_unsaved(container, self.now)).then_some(container)
    }

    /// Whether an operator has forced a container's drain. Pools force their drains unasked, so those discard nothing.
    pub(crate) fn discards_unsaved(&self, container: &Container, now: Timestamp) -> bool {
        self.is_forced(container, now) && container.drain.as_ref().is_some_and(|drain| drain.discards)
    }

    /// Whether a placement's newest files are known to exist only in its container.
    pub(crate) fn is_unsaved(&self, placement: &Placement) -> bool {
        self.is_v3() && (self.risks_files(placement) || self.tie(placement.replica).is_some())
    }

    fn risks_files(&self, placement: &Placement) -> bool {
        placement.save_failure().is_some() && !self.leaves_files_behind(placement)
    }

    /// The policy with which a placement saves its files at its end, if its successor's spec may keep more of them.
    pub fn carried_files(&self, placement: &Placement) -> Option<FilesPolicy> {
        let (next, own) = (
            &self.agents.get(&placement.replica.agent)?.spec,
            self.spec_of(placement)?,
        );
        let may_keep_more = |files: &FilesPolicy| {
            own.files_policy()
                .is_none_or(|old| old.exclude != files.exclude || next.kept_files() != own.kept_files())
        };
        let mut files = next
            .files_policy()
            .filter(|files| next.keeps_home() && may_keep_more(files) && placement.epoch != 0)?
            .clone();
        // The placement does not know the paths that override the exclusions.
        if next.kept_files() != own.kept_files() {
            files.exclude.clear();
        }
        if let Some(old) = own.files_policy() {
            files.exclude_volumes.clone_from(&old.exclude_volumes);
        }
        Some(files)
    }

    /// Whether a container has an unsaved state directory that a replica will need.
    pub(crate) fn has_tied_replica(&self, container: ContainerId) -> bool {
        self.unsaved
            .iter()
            .any(|(id, kept)| *kept == container && self.tie(*id).is_some())
    }

    /// Whether a container is known to have files that exist nowhere else, and that no operator has given up.
    pub(crate) fn has_only_copy(&self, container: &Container) -> bool {
        let id = container.id;
        self.is_v3()
            && !self.discards_unsaved(container, self.now)
            && (self.has_tied_replica(id)
                || self.keeps_set_aside(id)
                || self.placements_in(id).any(|one| self.risks_files(one)))
    }

    /// Whether a container's pool must keep it for the directories that were set aside in it.
    pub(crate) fn keeps_set_aside(&self, id: ContainerId) -> bool {
        let is_in_deleted_pool = || {
            self.pools().filter(|pool| pool.deleted).any(|pool| {
                let mut members = pool
                    .members
                    .keys()
                    .filter_map(|number| self.pool_container(pool, *number));
                members.any(|one| one.id == id)
            })
        };
        self.containers.get(&id).is_some_and(|container| {
            let has_some = container
                .assessment
                .as_ref()
                .is_some_and(|host| host.set_aside.is_some());
            self.is_v3()
                && has_some
                && !container.fenced
                && !self.discards_unsaved(container, self.now)
                && !is_in_deleted_pool()
        })
    }

    /// Why a replica's newest files are not saved, if its runner has reported that.
    pub fn save_failure(&self, replica: ReplicaId) -> Option<&str> {
        match self.active(replica) {
            Some(placement) if placement.details.last_save_failure.is_some() => Some(LAST_SAVE_FAILED),
            Some(placement) => placement.save_failure(),
            None => self.unsaved.contains_key(&replica).then_some(LAST_SAVE_FAILED),
        }
    }

    /// The replicas whose newest files exist only in one container, each with the cause and that container.
    pub fn unsaved_replicas(&self) -> BTreeMap<ReplicaId, (&str, ContainerId)> {
        let tied = self
            .unsaved
            .keys()
            .filter_map(|id| Some((*id, (LAST_SAVE_FAILED, self.tie(*id)?.id))));
        let failing = self.index.failing_saves.iter().filter_map(|id| {
            let placement = self.placements.get(id)?;
            Some((
                placement.replica,
                (placement.save_failure()?, placement.container),
            ))
        });
        tied.chain(failing).collect()
    }

    /// Tells a runner what to do with a directory that was written under `epoch`, on top of checkpoint `base`.
    pub fn directory_status(
        &self,
        replica: ReplicaId,
        epoch: Revision,
        base: Option<Revision>,
    ) -> DirectoryStatus {
        let latest = self.checkpoint(replica);
        // The runner may not have received the response to its last save.
        let is_newest = latest.map(|one| one.version) == base || latest.is_some_and(|one| one.epoch == epoch);
        // A placement can keep its epoch through a recovery. A later save or a tie shows that it has.
        let is_confirmed = base >= Some(self.recovered) || self.unsaved.contains_key(&replica);
        let is_of_this_cluster = (self.recovered..=self.revision).contains(&epoch);
        if !self.agents.contains_key(&replica.agent) {
            // Recoveries before version 3 are not recorded, so an agent from that time may be missing from a backup.
            let is_deleted = is_of_this_cluster && self.is_v3() && epoch >= self.v3_since;
            if is_deleted {
                DirectoryStatus::Deleted
            } else {
                DirectoryStatus::Superseded
            }
        } else if is_newest && (is_of_this_cluster || is_confirmed) {
            DirectoryStatus::Current
        } else {
            DirectoryStatus::Superseded
        }
    }
}

impl Index {
    pub(crate) fn note_saves(&mut self, placement: &Placement) {
        if placement.save_failure().is_some() {
            self.failing_saves.insert(placement.id);
        } else {
            self.forget_saves(placement);
        }
    }

    pub(crate) fn forget_saves(&mut self, placement: &Placement) {
        if self.failing_saves.contains(&placement.id) {
            self.failing_saves.remove(&placement.id);
        }
    }
}
