//! Keeps the containers of a project on one engine.
//!
//! A project's first container chooses its engine. A project without volumes chooses again when that engine is unusable and none
//! of its containers is left there, or when its worker is drained. One with volumes waits for its engine, even after all its agents
//! were removed, until an admin or [`super::volumes`] moves it.

use std::sync::Arc;

use super::pool::DRAINED_WITHIN;
use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{
        AgentSpec, ContainerSpec, Engine, EngineId, Mount, MountKind, Name, ONE_REPLICA, ONE_WRITER, Pool,
        PoolId, ProjectHome,
    },
};

/// The most projects whose engine the cluster remembers.
const MAX_PROJECTS: usize = 1_000;

impl State {
    /// The settings of a pool whose containers must run on their project's engine.
    fn colocated<'a>(&self, pool: &'a Pool) -> Option<&'a ContainerSpec> {
        let has_data = |project: &Name| {
            self.images
                .projects
                .get(project)
                .is_some_and(|home| home.has_volumes)
        };
        let container = pool.container.as_deref();
        container.filter(|one| one.needs_home() || one.keeps_image_volumes && has_data(&one.project))
    }

    /// The engine of a pool's project, if its containers must run there and it has been chosen.
    pub fn project_home(&self, pool: &Pool) -> Option<&ProjectHome> {
        self.images.projects.get(&self.colocated(pool)?.project)
    }

    pub(super) fn project_pools<'a>(&'a self, project: &'a Name) -> impl Iterator<Item = &'a Arc<Pool>> {
        self.pools()
            .filter(move |pool| self.colocated(pool).is_some_and(|one| one.project == *project))
    }

    /// Whether a project has a container on this engine that is not being removed.
    pub fn has_project_on(&self, project: &Name, engine: EngineId) -> bool {
        let mut members = self.project_pools(project).flat_map(|pool| pool.members.values());
        members.any(|member| member.engine == engine && !member.leaving)
    }

    pub(super) fn home_engine(&self, home: &ProjectHome) -> Option<&Arc<Engine>> {
        let engine = self.find_engine(&home.engine)?;
        (home.engine_id.is_none() || home.engine_id == engine.own_id).then_some(engine)
    }

    /// Whether the worker of a project's engine is drained, by an operator or because it stops.
    pub(super) fn is_home_drained(&self, project: &Name) -> bool {
        let home = self.images.projects.get(project);
        let worker = home.and_then(|home| self.worker_of(self.home_engine(home)?.id));
        worker.is_some_and(|worker| worker.drain.is_some())
    }

    /// How to make an engine usable again that an operator has taken out of service.
    fn reopening(&self, engine: EngineId) -> Option<&'static str> {
        match self.worker_of(engine)?.cordoned {
            _ if self.is_worker_drained(engine) => Some("run `quorate machine undrain`"),
            Some(_) => Some("run `quorate machine uncordon`"),
            None => None,
        }
    }

    /// The engine that a project must use, or why it must wait. It is `None` if the project is free to choose one.
    pub(super) fn required_engine(&self, pool: &Pool, project: &Name) -> Option<Result<EngineId, String>> {
        if let Some(home) = self.images.projects.get(project) {
            let name = &home.engine;
            let (problem, is_left_there) = match self.home_engine(home) {
                None => ("has been removed or replaced", false),
                Some(engine) if self.engines_of(pool).all(|one| one.id != engine.id) => {
                    ("is not in the image policy", false)
                }
                Some(engine) => match self.engine_obstacle(engine) {
                    None => return Some(Ok(engine.id)),
                    Some(problem) => (problem, self.has_project_on(project, engine.id)),
                },
            };
            if home.has_volumes {
                let remedy = self.home_engine(home).and_then(|one| self.reopening(one.id));
                let remedy = remedy.unwrap_or("restore it");
                if self.can_move_with_volumes(project) {
                    let wait = self.move_delay(project).map(|delay| {
                        format!(
                            "let the project move by itself after {} s of an outage or a drain if another engine suits its agents, ",
                            delay.as_secs()
                        )
                    });
                    let mut agents = self.project_agents(project).into_iter();
                    let risk = agents.find(|agent| self.stays_without_relay(agent)).map(|agent| {
                        format!(
                            ", and the saves of `{}` may lack confirmed writes",
                            agent.spec.name
                        )
                    });
                    let risk = risk.unwrap_or_default();
                    return Some(Err(format!(
                        "the volumes of project `{project}` are on engine `{name}`, which {problem}{risk}: {remedy}, {}or have an admin \
                         start the project from its last saves with `quorate pool projects {project} --move-to ENGINE`",
                        wait.unwrap_or_default()
                    )));
                }
                return Some(Err(format!(
                    "the volumes of project `{project}` are on engine `{name}`, which {problem}: {remedy}, or have an admin \
                     start the project without them with `quorate pool projects {project} --move-to ENGINE`"
                )));
            }
            if is_left_there && !self.is_home_drained(project) {
                return Some(Err(format!(
                    "project `{project}` runs on engine `{name}`, which {problem}: wait, or have an admin run \
                     `quorate pool projects {project} --move-to ENGINE`"
                )));
            }
        } else if let Err(why) = self.room_for_project() {
            return Some(Err(why));
        }
        None
    }

    /// The engine for a new container of a project's pool, or why it must wait. It is `None` if any engine will do.
    pub fn project_engine(&self, pool: &Pool) -> Option<Result<EngineId, String>> {
        let (container, project) = self.colocated(pool).map(|one| (one, &one.project))?;
        if let Some(required) = self.required_engine(pool, project) {
            return Some(required.and_then(|engine| self.await_volume_restore(pool).map_or(Ok(engine), Err)));
        }
        let is_shared = |one: &Mount| matches!(one.kind, MountKind::Named | MountKind::External);
        if !self.images.projects.contains_key(project)
            && pool.spec.engines.len().max(self.engines_of(pool).count()) > 1
            && container.mounts.iter().any(is_shared)
        {
            return Some(Err(format!(
                "project `{project}` names a volume that may exist on one of several engines: have an admin choose one with \
                 `quorate pool projects {project} --move-to ENGINE`"
            )));
        }
        self.least_loaded_engines(pool).first().copied().map(Ok)
    }

    /// A pool's usable engines, ordered by the number of containers of all pools.
    pub(crate) fn least_loaded_engines(&self, pool: &Pool) -> Vec<EngineId> {
        let mut engines = Vec::from_iter(self.usable_engines(pool).map(|engine| engine.id));
        engines.sort_by_cached_key(|id| {
            let members = self.pools().flat_map(|pool| pool.members.values());
            members.filter(|member| member.engine == *id).count()
        });
        engines
    }

    fn room_for_project(&self) -> Result<(), String> {
        match self.images.projects.len() < MAX_PROJECTS {
            true => Ok(()),
            false => Err(format!(
                "the cluster is at its limit of {MAX_PROJECTS} projects: run `quorate pool projects NAME --forget` for an old one"
            )),
        }
    }

    /// Records the engine of a pool's new containers as that of its project. Returns false if they must not be created there.
    pub(super) fn settle_project(&mut self, pool: &mut Pool, engines: &[EngineId]) -> bool {
        let Some(container) = self.colocated(pool) else {
            return true;
        };
        let chosen = self.project_engine(pool).and_then(Result::ok);
        let chosen = chosen.filter(|chosen| engines.iter().all(|engine| engine == chosen));
        let Some(engine) = chosen.and_then(|id| self.engine(id)).cloned() else {
            return false;
        };
        let (project, has_volumes) = (container.project.clone(), container.has_volumes());
        let is_moving = self.is_home_drained(&project);
        self.set_home(&project, &engine, has_volumes);
        // All services follow the first one, so that the end of the drain cannot split the project.
        if is_moving {
            self.gather_project(&project, engine.id, Some(pool.id));
            self.retire_elsewhere(pool, engine.id);
        }
        true
    }

    /// Moves a pool's project with its saves. Returns `None` if it no longer has to move there.
    pub(super) fn fail_over(&mut self, pool: &mut Pool, to: EngineId) -> Option<()> {
        self.failover_delay(pool)?;
        self.usable_engines(pool).find(|engine| engine.id == to)?;
        let (project, engine) = (pool.container.as_ref()?.project.clone(), self.engine(to)?.clone());
        self.renew_volumes(&project, to);
        self.set_home(&project, &engine, true);
        self.gather_project(&project, to, Some(pool.id));
        self.retire_elsewhere(pool, to);
        Some(())
    }

    pub(super) fn home_mut(&mut self, project: &Name) -> Option<&mut ProjectHome> {
        Arc::make_mut(&mut self.images.projects).get_mut(project)
    }

    /// Retires a project's containers on other engines, except in a pool that the caller is changing.
    fn gather_project(&mut self, project: &Name, engine: EngineId, except: Option<PoolId>) {
        let pools = self.project_pools(project).filter(|pool| Some(pool.id) != except);
        for pool in pools.cloned().collect::<Vec<_>>() {
            let mut pool = Arc::unwrap_or_clone(pool);
            self.retire_elsewhere(&mut pool, engine);
            self.put_pool(pool);
        }
    }

    fn retire_elsewhere(&mut self, pool: &mut Pool, engine: EngineId) {
        let elsewhere = pool.members.iter().filter(|(_, member)| member.engine != engine);
        for number in elsewhere.map(|(number, _)| *number).collect::<Vec<_>>() {
            let reason = "its project was moved to another engine";
            self.retire(pool, number, reason, DRAINED_WITHIN);
        }
        pool.trouble = None;
    }

    /// Whether a new container needs a `ClaimVolumes` step if its image has volumes.
    pub fn may_need_volume_claim(&self, pool: &Pool, number: u64) -> bool {
        let home = self.project_home(pool).filter(|home| home.has_volumes);
        let claimed = home
            .and_then(|home| self.home_engine(home))
            .map(|engine| engine.id);
        pool.container.as_ref().is_some_and(|one| one.keeps_image_volumes)
            && (!pool.has_image_volumes || claimed != pool.members.get(&number).map(|member| member.engine))
    }

    /// Whether a spec has a volume that only one process may use. Those of its image count once an engine has reported them.
    pub(crate) fn has_exclusive_volume(&self, spec: &AgentSpec) -> bool {
        let pool = || self.image_pool(&spec.image_key()?);
        spec.container.as_ref().is_some_and(|one| {
            one.has_exclusive_mount()
                || one.keeps_image_volumes && pool().is_some_and(|pool| pool.has_image_volumes)
        })
    }

    /// Why a spec cannot have several replicas.
    pub(crate) fn single_replica_reason(&self, spec: &AgentSpec) -> Option<&'static str> {
        match spec.has_host_port() {
            true => Some(ONE_REPLICA),
            false => self.has_exclusive_volume(spec).then_some(ONE_WRITER),
        }
    }

    /// Rejects several replicas of an agent that can have only one.
    pub fn check_replica_count(&self, spec: &AgentSpec) -> Result<(), Rejection> {
        let why = self.single_replica_reason(spec).filter(|_| spec.replicas > 1);
        why.map_or(Ok(()), |why| Err(Rejection::Busy(why.into())))
    }

    /// Whether the agent of a pool got several replicas before the volumes of its image were known.
    pub(super) fn would_share_volumes(&self, pool: &Pool) -> bool {
        let agent = || self.find_agent(pool.spec.service_agent()?);
        pool.has_image_volumes && agent().is_some_and(|agent| agent.spec.replicas > 1)
    }

    /// Ties a project to its engine, or to that of this container if it has none. Returns `None` if the container is gone.
    pub(super) fn claim_volumes(&mut self, pool: &mut Pool, number: u64) -> Option<()> {
        let member = pool.members.get(&number).filter(|member| !member.leaving)?;
        let own = self.engine(member.engine)?.clone();
        let project = pool.container.as_ref()?.project.clone();
        pool.has_image_volumes = true;
        if self.would_share_volumes(pool) {
            for number in pool.staying().collect::<Vec<_>>() {
                self.retire(
                    pool,
                    number,
                    "replicas would share the image's volumes",
                    DRAINED_WITHIN,
                );
            }
            return Some(());
        }
        // A project that has no data yet must not be tied to an engine that has failed.
        let chosen = self.required_engine(pool, &project).unwrap_or(Ok(own.id));
        match &chosen {
            Ok(id) => self.set_home(&project, &self.engine(*id)?.clone(), true),
            Err(why) => pool.trouble = Some(why.clone()),
        }
        if chosen.is_ok_and(|id| id != own.id) {
            self.retire(
                pool,
                number,
                "its volumes belong on its project's engine",
                DRAINED_WITHIN,
            );
        }
        Some(())
    }

    fn set_home(&mut self, project: &Name, engine: &Engine, has_volumes: bool) {
        let known = self.images.projects.get(project);
        // The name is stored, because a cluster that is restored from a backup has a new id.
        let new_name = || {
            let cluster = self.cluster_id.chars().filter(char::is_ascii_alphanumeric);
            format!("quorate-{}.{project}", String::from_iter(cluster.take(12)))
        };
        let home = ProjectHome {
            engine: engine.name.clone(),
            engine_id: engine.own_id.clone(),
            network: known.map_or_else(new_name, |home| home.network.clone()),
            has_volumes: has_volumes || known.is_some_and(|home| home.has_volumes),
            saved: known.map(|home| home.saved.clone()).unwrap_or_default(),
            restoring: known.map(|home| home.restoring.clone()).unwrap_or_default(),
            incarnations: known.map(|home| home.incarnations.clone()).unwrap_or_default(),
            addresses: known.map(|home| home.addresses.clone()).unwrap_or_default(),
        };
        if known != Some(&home) {
            Arc::make_mut(&mut self.images.projects).insert(project.clone(), home);
        }
    }

    /// Forgets the project of a pool that was just removed, if nothing of it remains.
    pub(super) fn forget_unused_project(&mut self, pool: &Pool) {
        if let Some(ContainerSpec { project, .. }) = self.colocated(pool)
            && self.project_home(pool).is_some_and(|home| !home.has_volumes)
            && self.project_pools(project).next().is_none()
        {
            Arc::make_mut(&mut self.images.projects).remove(project);
        }
    }

    pub(super) fn move_project(&mut self, project: &Name, engine: Option<&Name>) -> Decision {
        let is_new = !self.images.projects.contains_key(project);
        if is_new && engine.is_some() {
            self.room_for_project().map_err(Rejection::Quota)?;
        }
        let Some(name) = engine else {
            if self.project_pools(project).next().is_some() {
                return Err(Rejection::Busy(format!(
                    "project `{project}` is in use: remove its agents, and wait until `quorate pool ls` no longer shows its pools"
                )));
            }
            Arc::make_mut(&mut self.images.projects).remove(project);
            return Ok(Outcome::Done);
        };
        let is_listed = self
            .images
            .policy
            .as_ref()
            .is_some_and(|policy| policy.engines.is_empty() || policy.engines.contains(name));
        let Some(engine) = self.find_engine(name).filter(|_| is_listed).cloned() else {
            return Err(Rejection::Busy(format!(
                "`{name}` is not an engine of the image policy: `quorate pool images` lists them"
            )));
        };
        self.check_saves_succeed(project)?;
        self.renew_volumes(project, engine.id);
        // An admin names the engine in advance because the data is already there.
        self.set_home(project, &engine, is_new);
        self.gather_project(project, engine.id, None);
        Ok(Outcome::Done)
    }
}
