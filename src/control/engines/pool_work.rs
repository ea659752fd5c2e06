//! The calls to engines that pools have under way: one about each container, and a few to each engine.

use std::{collections::BTreeMap, fmt, sync::Arc};

use tokio::{
    sync::Mutex,
    task::{Id, JoinSet},
};

use super::images::ReadBundle;
use crate::{
    command::PoolStep,
    engine::{EngineAccess, PoolEngine, PoolError, Program, RegistryLogin, digest_in},
    model::{EngineId, Name, Pool, PoolId, is_upload_key},
    state::State,
    task::SpawnBoxed,
};

/// Calls to one engine at a time.
const AT_ONCE: usize = 4;

type Login = dyn Fn(&Name) -> Option<RegistryLogin> + Send + Sync;

/// Gives the value of a secret as a text, if this manager can read it.
#[derive(Clone)]
pub struct Unseal(pub Arc<Login>);

impl fmt::Debug for Unseal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unseal")
    }
}

/// What an engine is to do for a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Make(u64),
    /// Starts a container that has exited.
    Restart(u64),
    Remove(u64),
    /// Removes what the pool has given up, and a leader that had not heard of it has made all the same.
    Sweep,
}

impl Job {
    fn number(self) -> Option<u64> {
        match self {
            Self::Make(number) | Self::Restart(number) | Self::Remove(number) => Some(number),
            Self::Sweep => None,
        }
    }
}

/// Why a job did not finish.
#[derive(Debug)]
pub(super) enum Failure {
    /// The engine was not asked to do anything.
    Unreachable(String),
    /// The engine became unavailable during the job, whose outcome is unknown.
    Interrupted(String),
    Failed(String),
}

impl Failure {
    pub(super) fn into_reason(self) -> String {
        let (Self::Unreachable(reason) | Self::Interrupted(reason) | Self::Failed(reason)) = self;
        reason
    }
}

/// The result of a job: the step to propose, if any.
type Done = Result<Option<PoolStep>, Failure>;

pub(crate) struct Work {
    access: EngineAccess,
    unseal: Unseal,
    read_bundle: ReadBundle,
    /// Held while an uploaded image is loaded into an engine, or a network is created there.
    loads: BTreeMap<EngineId, Arc<Mutex<()>>>,
    /// The binary that keeps the containers of image pools running; `None` if adoption is disabled.
    program: Option<Arc<Program>>,
    running: JoinSet<Done>,
    jobs: BTreeMap<Id, (PoolId, EngineId, Job)>,
}

impl Work {
    pub(crate) fn new(
        access: EngineAccess,
        unseal: Unseal,
        read_bundle: ReadBundle,
        program: Option<Arc<Program>>,
    ) -> Self {
        Self {
            access,
            unseal,
            read_bundle,
            loads: BTreeMap::new(),
            program,
            running: JoinSet::new(),
            jobs: BTreeMap::new(),
        }
    }

    /// Begins a job, unless its engine is busy or its container is being worked on. Whether it did.
    pub(crate) fn begin(&mut self, state: &Arc<State>, pool: &Arc<Pool>, engine: EngineId, job: Job) -> bool {
        let mut theirs = self.jobs.values().filter(|(_, other, _)| *other == engine);
        let same =
            |(id, _, other): &(PoolId, EngineId, Job)| *id == pool.id && other.number() == job.number();
        if theirs.clone().count() >= AT_ONCE || theirs.any(same) {
            return false;
        }
        let endpoint = state
            .engine(engine)
            .map(|known| (known.name.clone(), self.access.to(known)));
        let secret = pool
            .spec
            .registry_secret
            .as_ref()
            .filter(|_| matches!(job, Job::Make(_)));
        let login = secret.map(|name| {
            let login = (self.unseal.0)(name).filter(|login| login.contains(':'));
            login
                .ok_or_else(|| format!("secret `{name}` does not exist, or does not contain `USER:PASSWORD`"))
        });
        let (id, pool, state) = (pool.id, pool.clone(), state.clone());
        let (program, read_bundle) = (self.program.clone(), self.read_bundle.clone());
        self.loads.retain(|_, turn| Arc::strong_count(turn) > 1);
        let turn = self.loads.entry(engine).or_default().clone();
        let task = self.running.spawn_boxed(async move {
            let Some((name, endpoint)) = endpoint else {
                // Nobody can reach it any more. What is left there is the operator's, who has removed the engine.
                return match job {
                    Job::Remove(number) => Ok(Some(PoolStep::Removed(number))),
                    _ => Err(Failure::Failed("its engine was removed".into())),
                };
            };
            let login = login.transpose().map_err(Failure::Failed)?;
            let reason = |error: PoolError| format!("engine `{name}`: {error}");
            let opened = PoolEngine::open(&endpoint).await;
            let engine = opened.map_err(|error| Failure::Unreachable(reason(error)))?;
            let engine = engine.for_cluster(state.cluster_id().unwrap_or_default());
            let done = carry_out(
                &engine,
                (&state, &pool),
                job,
                login,
                program.as_deref(),
                (&read_bundle, &turn),
            )
            .await;
            done.map_err(|error| match error {
                PoolError::Engine(_) if engine.was_interrupted() => Failure::Interrupted(reason(error)),
                _ => Failure::Failed(reason(error)),
            })
        });
        self.jobs.insert(task.id(), (id, engine, job));
        true
    }

    /// The steps that follow from the jobs that have ended. `made` hears what became of each container that was to be made.
    pub(super) fn results(
        &mut self,
        mut made: impl FnMut(PoolId, u64, Result<(), Failure>),
    ) -> Vec<(PoolId, PoolStep)> {
        let mut steps = Vec::new();
        while let Some(ended) = self.running.try_join_next_with_id() {
            let (task, done) = ended.unwrap_or_else(|error| {
                (
                    error.id(),
                    Err(Failure::Failed("the engine call panicked".into())),
                )
            });
            let Some((pool, _, job)) = self.jobs.remove(&task) else {
                continue;
            };
            match (job, done) {
                (_, Ok(Some(step))) => steps.push((pool, step)),
                (Job::Make(number) | Job::Restart(number), done) => made(pool, number, done.map(drop)),
                (_, Err(failure)) => {
                    let why = failure.into_reason();
                    tracing::warn!(%pool, why, "cannot remove a pool container yet");
                }
                (_, Ok(None)) => {}
            }
        }
        steps
    }
}

async fn carry_out(
    engine: &PoolEngine,
    (state, pool): (&State, &Pool),
    job: Job,
    login: Option<RegistryLogin>,
    program: Option<&Program>,
    (read_bundle, turn): (&ReadBundle, &Mutex<()>),
) -> Result<Option<PoolStep>, PoolError> {
    match (job, &pool.digest) {
        // No container is made before the log has the digest: two leaders could find two.
        (Job::Make(_), None) => {
            let image = pool.spec.image.clone();
            let digest = engine.digest(&image, login.as_ref()).await?;
            Ok(Some(PoolStep::Pin { image, digest }))
        }
        (Job::Make(number), Some(digest)) => {
            let image = match digest_in(digest).filter(|_| is_upload_key(&pool.spec.image_key())) {
                Some(id) => engine.load(id, read_bundle.files_of(state, pool), turn).await?,
                None => digest.clone(),
            };
            // The log records where the data will be before any of it is written.
            if state.may_need_volume_claim(pool, number) {
                let present = engine.provide(&image, login.as_ref()).await?;
                if !engine.image_volumes(pool, &present).await?.is_empty() {
                    return Ok(Some(PoolStep::ClaimVolumes(number)));
                }
            }
            if state.may_have_unknown_volumes(pool)
                && engine
                    .has_volumes(&engine.provide(&image, login.as_ref()).await?)
                    .await?
            {
                return Ok(Some(PoolStep::ClaimVolumes(number)));
            }
            let (name, site) = (pool.member_name(number), state.project_site(pool, number));
            if !engine
                .create(pool, &name, &image, login.as_ref(), &site, turn)
                .await?
            {
                return Ok(None);
            }
            if !pool.members.get(&number).is_some_and(|one| one.is_prepared) {
                let read = |id| read_bundle.content(state, id);
                let present = engine.provide(&image, login.as_ref()).await?;
                engine.equip(pool, &name, &present, &site, &read, turn).await?;
                engine
                    .install(pool, &name, &image, login.as_ref(), program)
                    .await?;
            }
            if state.waits_for_port(pool, number) {
                return Ok(Some(PoolStep::Prepared(number)));
            }
            engine.start(&name).await.map(|()| None)
        }
        (Job::Restart(number), _) => engine.start(&pool.member_name(number)).await.map(|()| None),
        (Job::Remove(number), _) => {
            let member = pool.members.get(&number);
            if member.is_some_and(|one| one.has_unsaved) {
                engine.keep(pool.id, &pool.member_name(number)).await?;
            } else {
                let is_meant = |name: &str| pool.number_of(name) == Some(number);
                engine.remove(pool.id, is_meant).await?;
            }
            if let (Some(member), Some(container), Some(home)) =
                (member, &pool.container, state.project_home(pool))
                && !state.has_project_on(&container.project, member.engine)
            {
                engine.remove_project_network(&home.network).await;
            }
            Ok(Some(PoolStep::Removed(number)))
        }
        // What a later leader has added has a number that was not given yet in this state, however old that is.
        (Job::Sweep, _) => {
            engine
                .remove(pool.id, |name| state.is_leftover(pool, name))
                .await?;
            for number in &pool.left_unsaved {
                engine.keep(pool.id, &pool.member_name(*number)).await?;
            }
            // A pool from before cluster version 5 has created its containers without looking for volumes.
            if let Some((number, image)) = pool.staying().next().zip(pool.digest.as_ref())
                && state.may_have_unknown_volumes(pool)
                && engine.has_volumes(image).await?
            {
                return Ok(Some(PoolStep::ClaimVolumes(number)));
            }
            Ok(None)
        }
    }
}
