//! Keeps the containers of pools: decides which to add and to give up, and has engines make and remove them.
//!
//! A container gets its runner as any other one does that has none: by adoption. What this loop remembers is only time: since when a
//! container is idle or awaited, and when an engine may be tried again. A new leader begins all of that anew.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    adopt::Adopter,
    images::ReadBundle,
    pool_member::{Revival, TrackedContainer},
    pool_work::{Failure, Job, Unseal, Work},
};
use crate::{
    StateHandle,
    backoff::Backoff,
    command::{Command, ControllerKind, PoolCommand, PoolStep},
    engine::EngineAccess,
    model::{ContainerId, Engine, EngineId, EngineState, ObjectKind, Pool, PoolId, Tables},
    plan::{self, Growth},
    state::{State, is_retired},
    task::run_blocking,
};

/// Between two looks, at least.
const PERIOD: Duration = Duration::from_millis(250);

/// Between two calls about one container.
const AGAIN: Duration = Duration::from_secs(2);

/// Between two looks for containers that a leader has made too late, when they had been given up.
const SWEEP: Duration = Duration::from_secs(60);

/// The pauses of a pool whose containers do not get ready.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

const NO_ENGINE: &str =
    "the cluster has no Docker Engine: join a worker that has Docker, or run `quorate engine add`";
const NO_OPEN_WORKER: &str = "the workers of the pool's engines are cordoned, drained or not ready: run `quorate container ls` to see why";
const NO_CONNECTED_ENGINE: &str =
    "none of the pool's engines is connected: run `quorate engine ls` to see why";

/// The controller's in-memory progress for one pool.
#[derive(Debug)]
struct PoolProgress {
    members: BTreeMap<u64, TrackedContainer>,
    pauses: Backoff,
    grows_from: Instant,
    swept: Instant,
    /// The engines that were too busy for the current sweep.
    unswept: BTreeSet<EngineId>,
    /// Since when its project could move to another engine.
    stranded_since: Option<Instant>,
}

/// The decisions about one pool that may take a look at every container or agent.
struct PoolPlan {
    pool: Arc<Pool>,
    growth: Option<Growth>,
    replacement: Option<PoolStep>,
    failover: Option<(EngineId, Duration)>,
    /// The engines that need a container to spread replicas.
    uncovered: Vec<EngineId>,
    /// The containers that are kept for the same purpose.
    kept: BTreeSet<ContainerId>,
}

pub(crate) async fn run<R: StateHandle>(
    replica: R,
    access: EngineAccess,
    adopter: Option<Arc<Adopter>>,
    unseal: Unseal,
    read_bundle: ReadBundle,
) {
    let mut applied = replica.watch(Tables::of(&[ObjectKind::Pool, ObjectKind::Agent]));
    let program = adopter.as_ref().map(|adopter| adopter.program.clone());
    let mut work = Work::new(access, unseal, read_bundle, program);
    let mut all = BTreeMap::<PoolId, PoolProgress>::new();
    loop {
        applied.mark_unchanged();
        let (state, began) = (replica.state(), Instant::now());
        let mut commands = image_commands(&state);
        if commands.is_empty() && state.pools().next().is_none() {
            drop(state);
            let _ = applied.changed().await;
            continue;
        }
        all.retain(|id, _| state.pool(*id).is_some());
        let planned = state.clone();
        let Ok(plans) = run_blocking(move || decide(&planned)).await else {
            return;
        };
        let rest = PERIOD.max(began.elapsed() * 9);
        let mut steps = work.results(|id, number, made| all.entry(id).or_default().note(number, made));
        for plan in plans {
            let pool = &plan.pool;
            steps.extend(plan.replacement.map(|step| (pool.id, step)));
            let tended = all.entry(pool.id).or_default();
            let mut own = tended.look(&state, pool, &plan.kept, &mut work);
            own.extend(match unadopted(pool, adopter.as_deref()) {
                Some(why) => trouble(pool, why.into()),
                None if has_engine_again(&state, pool) => Some(PoolStep::Trouble(None)),
                None => tended.grow(&state, pool, plan.growth, plan.uncovered),
            });
            own.extend(tended.fail_over(plan.failover));
            steps.extend(own.into_iter().map(|step| (pool.id, step)));
        }
        drop(state);
        commands.extend(steps.into_iter().map(|(id, step)| PoolCommand::Step { id, step }));
        for command in commands {
            if let Err(error) = replica
                .propose(ControllerKind::Pool, Command::Pool(command))
                .await
            {
                tracing::warn!(%error, "a pool update was not confirmed");
                break;
            }
        }
        sleep(rest).await;
    }
}

/// Creates the pools of images that agents have begun to name, and deletes those that none needs any more.
fn image_commands(state: &State) -> Vec<PoolCommand> {
    let created = state
        .images_without_pool()
        .map(|image| PoolCommand::CreateForImage {
            id: PoolId(rand::random()),
            image: image.to_owned(),
        });
    let deleted = state
        .unused_image_pools()
        .map(|pool| PoolCommand::DeleteUnused(pool.id));
    created.chain(deleted).collect()
}

/// Plans all pools. Those with waiting replicas come first, so that spreading does not take the last of the shared maximum.
fn decide(state: &Arc<State>) -> Vec<PoolPlan> {
    let mut growths = plan::growths(state);
    let planned = state.pools().map(|pool| PoolPlan {
        pool: pool.clone(),
        growth: growths.remove(&pool.id),
        replacement: plan::replacement(state, pool),
        failover: plan::failover(state, pool),
        uncovered: state.uncovered_engines(pool),
        kept: state.kept_for_spread(pool),
    });
    let mut plans: Vec<_> = planned.collect();
    plans.sort_by_key(|plan| plan.growth.is_none());
    plans
}

/// Why a pool's containers would get no runner.
fn unadopted(pool: &Pool, adopter: Option<&Adopter>) -> Option<&'static str> {
    match adopter {
        None => Some(
            "adoption is disabled: set `adoption.enabled`, and see `quorate cluster health` for a problem with its binary",
        ),
        Some(adopter) if adopter.selector.holds(|key| pool.spec.labels.get(key)) => None,
        Some(_) if pool.spec.is_for_image() => Some(
            "the containers would not be adopted: give the image policy labels that match the managers' `adoption.selector`",
        ),
        Some(_) => Some(
            "the pool's containers would not be adopted: give the pool labels that match the managers' `adoption.selector`",
        ),
    }
}

/// Why a pool has no engine for a new container.
fn no_engine(state: &State, pool: &Pool) -> &'static str {
    let is_connected = |engine: &Arc<Engine>| engine.state == EngineState::Connected;
    if pool.spec.engines.is_empty() && state.engines().next().is_none() {
        NO_ENGINE
    } else if state.engines_of(pool).any(is_connected) {
        NO_OPEN_WORKER
    } else {
        NO_CONNECTED_ENGINE
    }
}

/// Whether a pool's trouble is the lack of an engine that it has by now.
fn has_engine_again(state: &State, pool: &Pool) -> bool {
    let lacked = |why: &str| [NO_ENGINE, NO_OPEN_WORKER, NO_CONNECTED_ENGINE].contains(&why);
    pool.trouble.as_deref().is_some_and(lacked) && state.engine_for(pool, pool.next).is_some()
}

/// Whether an engine is known not to answer.
fn is_away(state: &State, engine: EngineId) -> bool {
    state
        .engine(engine)
        .is_some_and(|engine| engine.state != EngineState::Connected)
}

fn trouble(pool: &Pool, why: String) -> Option<PoolStep> {
    let why = Some(why).filter(|why| pool.trouble.as_ref() != Some(why));
    why.map(|why| PoolStep::Trouble(Some(why)))
}

impl Default for PoolProgress {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            pauses: PAUSES,
            grows_from: Instant::now(),
            swept: Instant::now(),
            unswept: BTreeSet::new(),
            stranded_since: None,
        }
    }
}

impl PoolProgress {
    fn note(&mut self, number: u64, made: Result<(), Failure>) {
        self.members.entry(number).or_default().note(made);
    }

    /// Moves a project that has waited long enough for the engine with its volumes.
    fn fail_over(&mut self, planned: Option<(EngineId, Duration)>) -> Option<PoolStep> {
        let since = self.stranded_since.take().unwrap_or_else(Instant::now);
        let (engine, delay) = planned?;
        (self.stranded_since.insert(since).elapsed() >= delay).then_some(PoolStep::FailOver(engine))
    }

    /// What is to be said of the containers that a pool has. What engines have to do for them is begun.
    fn look(
        &mut self,
        state: &Arc<State>,
        pool: &Arc<Pool>,
        for_spread: &BTreeSet<ContainerId>,
        work: &mut Work,
    ) -> Vec<PoolStep> {
        self.members.retain(|number, _| pool.members.contains_key(number));
        let mut steps = Vec::from_iter(surplus(state, pool));
        let mut spare = pool.staying().count().saturating_sub(pool.spec.min as usize);
        spare = spare.saturating_sub(pool.successor.is_some().into());
        for (&number, member) in pool.members.iter().rev() {
            let (seen, record) = (
                self.members.entry(number).or_default(),
                state.pool_container(pool, number),
            );
            let is_empty = record.is_none_or(|one| state.is_idle(one.id));
            let retire = |idle, reason: &str| PoolStep::Retire {
                number,
                idle,
                reason: reason.into(),
            };
            if let Some(record) = record {
                seen.note_adoption(state, member.engine, record);
            }
            let (mut job, broken) = (None, seen.broken(pool, number, record));
            let revival = record.and_then(|record| seen.revival(state, pool, member.engine, record));
            match (member.leaving, record) {
                (true, Some(record)) => {
                    steps.extend((is_empty || !is_retired(record)).then(|| retire(false, "")))
                }
                (true, None) => job = (!is_away(state, member.engine)).then_some(Job::Remove(number)),
                (false, _) if revival.is_some() => {
                    job = (revival == Some(Revival::Start)).then_some(Job::Restart(number))
                }
                (false, _) if broken.is_some() => {
                    let why = broken.unwrap_or_default();
                    // Those that fail together count once.
                    if self.grows_from <= Instant::now() {
                        self.grows_from = Instant::now() + self.pauses.next_max_delay();
                    }
                    steps.extend([retire(false, &why)].into_iter().chain(trouble(pool, why)));
                }
                (false, Some(record)) if !record.waits_for_runner() => {
                    if seen.started.take().is_some() {
                        self.pauses.reset();
                        steps.extend(pool.trouble.is_some().then_some(PoolStep::Trouble(None)));
                    }
                    seen.idle_since = is_empty.then(|| seen.idle_since.unwrap_or_else(Instant::now));
                    // The scheduler has had its turn by then, however short the pool's own time is.
                    let kept = if state.is_earlier_service(pool) || state.is_worker_drained(member.engine) {
                        0
                    } else {
                        pool.spec.idle_seconds
                    };
                    let idle = Duration::from_secs(kept.into()).max(AGAIN);
                    let is_spare = spare > 0 && pool.successor != Some(number);
                    let is_due = seen.idle_since.is_some_and(|since| since.elapsed() >= idle);
                    if is_spare
                        && is_due
                        && !for_spread.contains(&record.id)
                        && !state.expects_replica(record.id)
                    {
                        spare -= 1;
                        steps.push(retire(true, &format!("`{}` has no agents", record.name)));
                    }
                }
                (false, _) if state.is_prepared(pool, number) => {}
                (false, _) => job = Some(Job::Make(number)),
            }
            let is_due = seen.asked.is_none_or(|asked| asked.elapsed() >= AGAIN);
            if job.is_some_and(|job| is_due && work.begin(state, pool, member.engine, job)) {
                // It is made as soon as its digest is known.
                seen.asked = (member.leaving || pool.digest.is_some()).then(Instant::now);
            }
        }
        if self.swept.elapsed() >= SWEEP {
            self.swept = Instant::now();
            self.unswept = state.engines_of(pool).map(|engine| engine.id).collect();
        }
        self.unswept.retain(|&engine| {
            let is_reached = state.engine(engine).is_some() && !is_away(state, engine);
            is_reached && !work.begin(state, pool, engine, Job::Sweep)
        });
        steps
    }

    /// The containers to add, for the pool's `min`, for replicas that wait, to spread replicas and to replace outdated containers.
    /// After a failure one is tried at a time.
    fn grow(
        &self,
        state: &State,
        pool: &Pool,
        growth: Option<Growth>,
        uncovered: Vec<EngineId>,
    ) -> Option<PoolStep> {
        let lacking = (pool.spec.min as usize).saturating_sub(pool.staying().count());
        let (wanted, reason, mut chosen) = match growth {
            Some(Growth { demand, engines }) => (demand.containers.max(lacking), demand.reason, engines),
            None => (
                lacking,
                format!("the pool's `min` is {}", pool.spec.min),
                Vec::new(),
            ),
        };
        // Replicas that fit nowhere come first after a failure, and if spreading would not add the engines that they need.
        let serves_demand = pool.trouble.is_none() && chosen.iter().all(|engine| uncovered.contains(engine));
        let (wanted, reason) = if uncovered.len() > wanted && (wanted == 0 || serves_demand) {
            let rest: Vec<_> = uncovered
                .iter()
                .filter(|one| !chosen.contains(one))
                .copied()
                .collect();
            chosen.extend(rest);
            (uncovered.len(), "replicas are spread over the engines".into())
        } else {
            (wanted, reason)
        };
        let is_awaited = |number| {
            state
                .pool_container(pool, number)
                .is_none_or(|one| one.waits_for_runner())
        };
        let at_once = match pool.trouble {
            Some(_) => usize::from(!pool.staying().any(is_awaited)),
            None => usize::MAX,
        };
        let count = wanted.min(at_once).min(state.pool_room(pool));
        let is_calm = !pool.staying().any(is_awaited);
        let is_replacing = pool.successor.is_none() && pool.outdated().next().is_some();
        if wanted == 0 && is_calm && !is_replacing {
            return pool.trouble.is_some().then_some(PoolStep::Trouble(None));
        }
        let adds_successor = count == 0 && is_calm && state.needs_successor(pool);
        if (count == 0 && !adds_successor) || Instant::now() < self.grows_from {
            return None;
        }
        let numbers = (pool.next..).take(count.max(1));
        let mut chosen = chosen.into_iter();
        let engines: Option<Vec<_>> = numbers
            .map(|number| chosen.next().or_else(|| state.engine_for(pool, number)))
            .collect();
        let Some(engines) = engines else {
            let why = state.project_engine(pool).and_then(Result::err);
            return trouble(pool, why.unwrap_or_else(|| no_engine(state, pool).into()));
        };
        if adds_successor {
            let (number, engine) = (pool.next, *engines.first()?);
            return Some(PoolStep::AddSuccessor { number, engine });
        }
        Some(PoolStep::Grow {
            first: pool.next,
            engines,
            reason,
        })
    }
}

/// Gives up the containers beyond a pool's `max`, those with the fewest agents first.
fn surplus(state: &State, pool: &Pool) -> impl Iterator<Item = PoolStep> {
    let agents = |number: &u64| {
        let record = state.pool_container(pool, *number);
        record.map_or(0, |one| {
            state
                .placements_in(one.id)
                .filter(|one| !one.is_terminal())
                .count()
        })
    };
    let mut staying: Vec<_> = pool.staying().rev().collect();
    let (most, reason) = match pool.deleted {
        true => (0, "the pool is deleted"),
        false => (pool.ceiling(), "the pool has more containers than its `max`"),
    };
    staying.sort_by_cached_key(agents);
    staying.truncate(staying.len().saturating_sub(most));
    let retire = move |number| PoolStep::Retire {
        number,
        idle: false,
        reason: reason.into(),
    };
    staying.into_iter().map(retire)
}
