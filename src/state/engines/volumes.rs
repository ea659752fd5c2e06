//! Records which volumes of a project are saved, and lets them follow it to another engine.
//!
//! Unless an operator restores a save, a runner restores only a new volume, and uses any other as it is. So a move gives each saved
//! volume a new *incarnation*, which is part of its name: the old volume is never used again, even if the project returns, and it is
//! never deleted. A volume that is not saved keeps its name.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    State,
    command::Rejection,
    model::{
        Agent, AgentKind, AgentSpec, EngineId, Mount, MountKind, Name, Placement, Pool, ProjectHome,
        ProjectSite, ReplicaId,
    },
};

/// A project forgets no incarnation, because it would then use an outdated volume. Beyond this many, volumes do not follow it.
const MAX_INCARNATIONS: usize = 1024;

/// The persistent mounts that an agent writes to.
#[derive(Default)]
struct Written {
    /// The names of the volumes that can be restored from its latest save. [`Mount::unnamed_key`] stands for those of its image.
    restorable: BTreeSet<String>,
    has_others: bool,
}

/// Whether a save of one spec has all volumes of the other.
fn saves_the_same(one: &AgentSpec, other: &AgentSpec) -> bool {
    let [one, other] = [one, other].map(|spec| {
        let saved = spec.mounts().iter().filter(|one| spec.saves_volume(one));
        (
            spec.container
                .as_ref()
                .map(|one| (&one.project, one.keeps_image_volumes)),
            spec.files_policy().map(|files| &files.exclude_volumes),
            BTreeSet::from_iter(saved.map(|one| &one.source)),
            spec.replicas == 1,
        )
    });
    one == other
}

pub(super) fn first_replica(agent: &Agent) -> ReplicaId {
    ReplicaId {
        agent: agent.id,
        ordinal: 1,
    }
}

impl State {
    pub(super) fn service_of(&self, pool: &Pool) -> Option<&Arc<Agent>> {
        self.find_agent(pool.spec.service_agent()?)
    }

    pub(super) fn home_of<'a>(&self, spec: &'a AgentSpec) -> Option<(&'a Name, &ProjectHome)> {
        let project = &spec.container.as_ref()?.project;
        Some((project, self.images.projects.get(project)?))
    }

    /// The agents of a project, including stopped ones. It is empty before version 4, and for a project without volumes.
    pub(crate) fn project_agents(&self, project: &Name) -> Vec<&Agent> {
        if !self.is_v4()
            || !self
                .images
                .projects
                .get(project)
                .is_some_and(|home| home.has_volumes)
        {
            return Vec::new();
        }
        let all = self.agents.values().map(|agent| &**agent);
        all.filter(|agent| {
            agent
                .spec
                .container
                .as_ref()
                .is_some_and(|one| one.project == *project)
        })
        .collect()
    }

    /// Whether an agent's image has volumes with data, or may have: only a pool that has had a container knows.
    fn may_have_image_volumes(&self, agent: &Agent) -> bool {
        let spec = &agent.spec;
        let pools = || {
            self.pools()
                .filter(|pool| pool.spec.service_agent() == Some(spec.name.as_str()))
        };
        let is_unknown = || pools().all(|pool| pool.found.is_none() && pool.members.is_empty());
        let may_have_run = spec.kind == AgentKind::Service
            && (!spec.keeps_files() || agent.generation > 1 || self.has_new_saves(agent.id));
        spec.container.as_ref().is_some_and(|one| one.keeps_image_volumes)
            && (pools().any(|pool| pool.has_image_volumes) || may_have_run && is_unknown())
    }

    /// The volumes that an agent writes to. `project` has all agents of its project.
    fn written_volumes(&self, agent: &Agent, project: &[&Agent]) -> Written {
        let (spec, mut written) = (&*agent.spec, Written::default());
        let has_save = spec.keeps_files()
            && spec.replicas == 1
            && self
                .checkpoint(first_replica(agent))
                .is_some_and(|one| one.incremental);
        for mount in spec
            .mounts()
            .iter()
            .filter(|one| one.is_persistent() && !one.read_only)
        {
            let is_restorable = has_save
                && spec.saves_volume(mount)
                && !project.iter().any(|other| other.spec.also_writes(spec, mount));
            written
                .restorable
                .extend(is_restorable.then(|| mount.source.clone()));
            written.has_others |= !is_restorable;
        }
        if self.may_have_image_volumes(agent) {
            let is_mount = |path: &String| spec.container.as_ref().is_some_and(|one| one.has_mount_at(path));
            written
                .restorable
                .extend(has_save.then(|| Mount::unnamed_key(&spec.name)));
            written.has_others |= !has_save
                || !spec
                    .files
                    .iter()
                    .flat_map(|files| &files.exclude_volumes)
                    .all(is_mount);
        }
        if let Some((_, home)) = self
            .home_of(spec)
            .filter(|(_, home)| home.incarnations.len() >= MAX_INCARNATIONS)
        {
            written
                .restorable
                .retain(|name| home.incarnations.contains_key(name));
            written.has_others = true;
        }
        written
    }

    /// The agents whose volumes follow their project, each with the names of those volumes.
    fn following<'a>(&self, project: &[&'a Agent]) -> Vec<(&'a Agent, BTreeSet<String>)> {
        let all = project
            .iter()
            .map(|agent| (*agent, self.written_volumes(agent, project).restorable));
        all.filter(|(_, names)| !names.is_empty()).collect()
    }

    /// Whether a project has volumes, and all of them have a recent and intact save.
    pub(super) fn can_move_with_volumes(&self, project: &Name) -> bool {
        let agents = self.project_agents(project);
        let following = self.following(&agents);
        let is_saved = |agent: &Agent| {
            self.home_of(&agent.spec)
                .is_some_and(|(_, home)| home.saved.contains(&agent.spec.name))
                && self.takes_delta(first_replica(agent))
        };
        let finds_all = |agent: &&Agent| {
            let mut mounted = agent.spec.mounts().iter().filter(|one| one.is_persistent());
            let is_release = agents
                .iter()
                .any(|service| agent.spec.is_release_of(&service.spec));
            mounted.all(|one| {
                one.kind == MountKind::Volume
                    && following.iter().any(|(_, names)| names.contains(&one.source))
            }) && (is_release || !self.written_volumes(agent, &agents).has_others)
        };
        !following.is_empty()
            && following.iter().all(|(agent, _)| is_saved(agent))
            && agents.iter().all(finds_all)
    }

    /// Rejects a move while a running service has unsaved volumes. It would stay behind with them, or start without them.
    pub(super) fn check_saves_succeed(&self, project: &Name) -> Result<(), Rejection> {
        for agent in self
            .project_agents(project)
            .iter()
            .filter(|agent| agent.spec.keeps_files())
        {
            let replica = first_replica(agent);
            let is_first = self.has_saved_volumes(agent)
                && self.active(replica).is_some_and(|one| !one.is_terminal())
                && self.checkpoint(replica).is_none();
            let failure = self.placements_of(agent.id).find_map(|one| one.save_failure());
            if let Some(why) = failure.or(is_first.then_some("wait for its first save")) {
                return Err(Rejection::Busy(format!(
                    "agent `{}` has not saved its files, so they would not follow it: {why}",
                    agent.spec.name
                )));
            }
        }
        Ok(())
    }

    /// How long a project waits for its engine before it moves by itself, if it does.
    pub(super) fn move_delay(&self, project: &Name) -> Option<Duration> {
        let following = self.following(&self.project_agents(project));
        let longest = following.iter().try_fold(0, |longest, (agent, _)| {
            let own = agent.spec.move_after_seconds();
            (own > 0 && !self.stays_without_relay(agent)).then_some(own.max(longest))
        });
        Some(Duration::from_secs(longest?.into()))
    }

    /// The default move relies on saves that have every confirmed write. A time that the spec states accepts a loss.
    pub fn stays_without_relay(&self, agent: &Agent) -> bool {
        let stated = agent
            .spec
            .files_policy()
            .and_then(|files| files.move_after_seconds);
        stated.is_none() && self.lacks_relay(agent) && self.has_saved_volumes(agent)
    }

    /// If a pool's agent is down because of the engine with its volumes, or that is drained: after how long its project moves.
    pub(crate) fn failover_delay(&self, pool: &Pool) -> Option<Duration> {
        let agent = self.service_of(pool)?;
        let (project, home) = self.home_of(&agent.spec)?;
        let is_down = home.saved.contains(&agent.spec.name)
            && pool.container.as_ref()?.project == *project
            && (self.is_pending(first_replica(agent)) || self.is_home_drained(project))
            && self.required_engine(pool, project)?.is_err();
        (is_down && self.can_move_with_volumes(project)).then_some(())?;
        self.move_delay(project)
    }

    /// Gives the saved volumes of a project that is about to move to another engine a new incarnation.
    pub(super) fn renew_volumes(&mut self, project: &Name, to: EngineId) -> Option<()> {
        let from = self.home_engine(self.images.projects.get(project)?);
        from.is_none_or(|from| from.id != to).then_some(())?;
        let following = self.following(&self.project_agents(project)).into_iter();
        // A counter would repeat in a cluster that is restored from a backup.
        let now = self.now.0;
        for (id, name, keys) in
            Vec::from_iter(following.map(|(agent, keys)| (agent.id, agent.spec.name.clone(), keys)))
        {
            self.wake_one(id, None, "woken to restore its volumes");
            let home = self.home_mut(project)?;
            home.restoring.insert(name);
            for key in keys {
                let incarnation = home.incarnations.entry(key).or_default();
                *incarnation = now.max(*incarnation + 1);
            }
        }
        Some(())
    }

    /// The network, the volumes and the address of a pool's new container.
    pub fn project_site(&self, pool: &Pool, number: u64) -> ProjectSite<'_> {
        let agents = pool
            .container
            .as_ref()
            .map(|one| self.project_agents(&one.project))
            .unwrap_or_default();
        let restorable = self.following(&agents).into_iter().flat_map(|(_, names)| names);
        ProjectSite {
            home: self.project_home(pool),
            restorable: restorable.collect(),
            address: pool.members.get(&number).map_or(0, |member| member.address),
        }
    }

    /// Why a pool's agent has to wait: it mounts a volume that another agent has yet to restore.
    pub(super) fn await_volume_restore(&self, pool: &Pool) -> Option<String> {
        let own = &self.service_of(pool)?.spec;
        let is_mounted = |mount: &Mount| {
            own.mounts()
                .iter()
                .any(|one| (one.kind, &one.source) == (mount.kind, &mount.source))
        };
        let mut restoring = self
            .project_home(pool)?
            .restoring
            .iter()
            .filter_map(|name| self.find_agent(name));
        let writer = restoring.find(|one| {
            one.spec
                .mounts()
                .iter()
                .any(|mount| one.spec.saves_volume(mount) && is_mounted(mount))
                && !self.may_wait_for(&one.spec.name, &own.name)
        })?;
        Some(format!(
            "agent `{}` has to start and restore its volumes first",
            writer.spec.name
        ))
    }

    /// Whether one agent is another, or may wait for it through dependencies and volumes. The other must then not wait in turn.
    fn may_wait_for(&self, one: &Name, other: &Name) -> bool {
        let (mut pending, mut seen) = (vec![one], BTreeSet::new());
        while let Some(name) = pending.pop() {
            if let Some(Agent { spec, .. }) = self
                .find_agent(name)
                .filter(|_| seen.insert(name))
                .map(|agent| &**agent)
            {
                let reads = spec
                    .mounts()
                    .iter()
                    .any(|one| one.kind == MountKind::Volume && one.read_only);
                pending.extend(spec.depends_on.iter().map(|one| &one.agent));
                pending.extend(
                    self.home_of(spec)
                        .filter(|_| reads)
                        .into_iter()
                        .flat_map(|(_, home)| &home.restoring),
                );
            }
        }
        seen.contains(other)
    }

    /// Whether a placement's container is on its project's engine.
    fn is_at_home(&self, placement: &Placement) -> bool {
        let home = self.spec_of(placement).and_then(|spec| self.home_of(spec));
        let own = self
            .container(placement.container)
            .and_then(|one| one.engine.as_ref());
        home.is_none_or(|(_, home)| {
            !home.has_volumes || self.home_engine(home).map(|one| one.id) == own.map(|place| place.engine)
        })
    }

    /// Whether the replica's next container will find all of a placement's files without a save.
    pub(crate) fn leaves_files_behind(&self, placement: &Placement) -> bool {
        self.spec_of(placement).is_some_and(|spec| {
            let is_moving = self
                .home_of(spec)
                .is_some_and(|(_, home)| home.restoring.contains(&spec.name));
            spec.keeps_only_volumes() && !is_moving && self.is_at_home(placement)
        })
    }

    /// Records that a replica is about to start, so its volumes are restored. Returns whether that completes a move.
    pub(crate) fn finish_volume_restore(&mut self, replica: ReplicaId) -> bool {
        let mut finish = || {
            let spec = self
                .spec_of(self.active(replica).filter(|one| self.is_at_home(one))?)?
                .clone();
            let (project, _) = self
                .home_of(&spec)
                .filter(|(_, home)| home.restoring.contains(&spec.name))?;
            self.home_mut(project)?.restoring.take(&spec.name)
        };
        finish().is_some()
    }

    /// Records that a save of a placement has succeeded or failed.
    pub(crate) fn note_volume_save(&mut self, placement: &Placement, is_saved: bool) -> Option<()> {
        let spec = self
            .spec_of(placement)
            .filter(|spec| spec.keeps_files() && spec.container.is_some())?
            .clone();
        let agent = self.agents.get(&placement.replica.agent)?;
        let follows = is_saved
            && saves_the_same(&spec, &agent.spec)
            && self.has_saved_volumes(agent)
            && !self
                .written_volumes(agent, &self.project_agents(self.home_of(&spec)?.0))
                .restorable
                .is_empty();
        self.set_volumes_saved(&spec, follows)
    }

    /// Rejects a spec that would start on a new volume without restoring it.
    pub(crate) fn check_volume_change(&self, agent: &Agent, next: &AgentSpec) -> Result<(), Rejection> {
        let is_restoring = self
            .home_of(&agent.spec)
            .is_some_and(|(_, home)| home.restoring.contains(&next.name));
        match is_restoring
            && self.checkpoint(first_replica(agent)).is_some()
            && !saves_the_same(&agent.spec, next)
        {
            false => Ok(()),
            true => Err(Rejection::Busy(format!(
                "agent `{}` has moved, and must start and restore its volumes before they or its number of replicas can change",
                next.name
            ))),
        }
    }

    /// An agent's next spec may have volumes that are in no save.
    pub(crate) fn note_volume_change(&mut self, current: &AgentSpec, next: &AgentSpec) {
        if !saves_the_same(current, next) {
            self.set_volumes_saved(current, false);
        }
    }

    fn set_volumes_saved(&mut self, spec: &AgentSpec, is_saved: bool) -> Option<()> {
        let (project, home) = self
            .home_of(spec)
            .filter(|(_, home)| home.saved.contains(&spec.name) != is_saved)?;
        // The names of removed agents are dropped here.
        let [mut saved, restoring] = [&home.saved, &home.restoring].map(|names| {
            BTreeSet::from_iter(
                names
                    .iter()
                    .filter(|name| self.find_agent(name).is_some())
                    .cloned(),
            )
        });
        saved.remove(&spec.name);
        saved.extend(is_saved.then(|| spec.name.clone()));
        let home = self.home_mut(project)?;
        (home.saved, home.restoring) = (saved, restoring);
        Some(())
    }

    pub(super) fn has_saved_volumes(&self, agent: &Agent) -> bool {
        let spec = &agent.spec;
        spec.mounts().iter().any(|one| spec.saves_volume(one))
            || spec.keeps_files() && self.may_have_image_volumes(agent)
    }
}
