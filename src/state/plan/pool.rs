//! How many containers pools have to add for the replicas that fit nowhere, and which outdated container they replace next.
//!
//! The question is put to the planner itself, on a copy of the state: containers that are on their way count as ready, and one
//! more is supposed for as long as a replica gets placed in it. So a pool grows only by containers that will be used, and on engines
//! that suit the replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Planner, Waiting,
    reclaim::{reclaim, with_stranded_waiting},
    target,
};
use crate::{
    State,
    command::{Outcome, PoolStep},
    fit::FeasibilityChecker,
    model::{
        Agent, AgentId, Container, ContainerId, ContainerState, EngineId, HostInfo, Pool, PoolId, ReplicaId,
        Resources, text::sanitize,
    },
};

/// Containers that a pool adds at a time.
const AT_ONCE: usize = 16;

/// Engines that are tried for one container.
const ENGINES_TRIED: usize = 256;

/// Placements that are supposed in one round.
const PLACED: usize = 5_000;

/// What a container without a limit is taken to have, until one has said.
const PLENTY: Resources = Resources {
    cpu_millis: 1 << 20,
    memory_bytes: 1 << 44,
    gpus: 0,
};

/// What waiting replicas want of one pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// How many more containers.
    pub containers: usize,
    /// Who waits, and why nothing fits.
    pub reason: String,
}

/// A demand, with the engines on which its containers would be used.
#[derive(Debug)]
pub struct Growth {
    pub demand: Demand,
    /// Containers beyond these may go to any engine.
    pub engines: Vec<EngineId>,
}

/// The capacity and host information that a new container of a pool is expected to have.
type ContainerTemplate = (Resources, Option<Arc<HostInfo>>);

/// A state that includes all changes simulated so far.
struct SimulatedState {
    state: Arc<State>,
    planner: Planner,
    waiting: Option<Waiting>,
}

impl SimulatedState {
    /// Places whoever fits, and says whether anybody did.
    fn place(&mut self) -> bool {
        let mut placed = false;
        // Each round places one tier of priority, or displaces somebody.
        for _ in 0..PLACED {
            let mut plan = self.planner.plan(&self.state, PLACED);
            self.waiting = self.waiting.take().or(plan.waiting.pop());
            let Some(command) = plan.command() else { break };
            let outcome = Arc::make_mut(&mut self.state).simulate(&command);
            if !matches!(outcome, Ok(Outcome::Placed { made: 1.., .. })) {
                break;
            }
            placed = true;
        }
        placed
    }

    fn add(&mut self, pool: &Pool, number: u64, engine: Option<EngineId>) {
        suppose(Arc::make_mut(&mut self.state), pool, number, engine);
    }

    /// The first of `choices` on which a container would suit a waiting replica of these agents, or else the first of all.
    fn choose(
        &self,
        pool: &Pool,
        number: u64,
        choices: &[EngineId],
        agents: &BTreeSet<AgentId>,
    ) -> Option<EngineId> {
        let state = &*self.state;
        let waiting = |id: &AgentId| state.agent(*id)?.replica_ids().find(|id| state.is_pending(*id));
        let replicas: Vec<_> = agents.iter().filter_map(waiting).take(AT_ONCE).collect();
        let tried = if choices.len() > 1 && !replicas.is_empty() {
            ENGINES_TRIED
        } else {
            0
        };
        let mut engines = choices.iter().take(tried);
        let suited = engines.find(|engine| would_fit(state, pool, number, **engine, &replicas));
        suited.or(choices.first()).copied()
    }
}

pub(super) fn suppose(state: &mut State, pool: &Pool, number: u64, engine: Option<EngineId>) -> ContainerId {
    let like = likeness(state, pool, engine);
    state.suppose_ready_on(pool, number, engine, like)
}

/// Whether one of these replicas would fit in a pool's container on an engine.
fn would_fit(state: &State, pool: &Pool, number: u64, engine: EngineId, replicas: &[ReplicaId]) -> bool {
    let mut supposed = state.clone();
    let id = suppose(&mut supposed, pool, number, Some(engine));
    replicas.iter().any(|replica| {
        let found = supposed.agent(replica.agent).zip(supposed.container(id));
        found.is_some_and(|(agent, container)| {
            let checker = FeasibilityChecker::of(&supposed, agent).for_replica(*replica);
            checker.check(container).is_ok()
        })
    })
}

/// Whether a replica would fit in a container that a pool is creating, or could create.
pub(super) fn could_get_container(state: &State, replica: ReplicaId) -> bool {
    let key = state
        .agent(replica.agent)
        .and_then(|agent| agent.spec.image_key());
    let mut pools = state
        .pools()
        .filter(|pool| !pool.deleted && image_of(pool) == key);
    pools.any(|pool| {
        let is_usable = |id| {
            state
                .engine(id)
                .is_some_and(|one| state.engine_obstacle(one).is_none())
        };
        let coming = pool
            .staying()
            .filter(|number| {
                state
                    .pool_container(pool, *number)
                    .is_none_or(|one| is_coming(one))
            })
            .filter_map(|number| Some((number, pool.members.get(&number)?.engine)))
            .filter(|(_, engine)| is_usable(*engine));
        let new = (state.pool_room(pool) > 0).then(|| state.engine_choices(pool, pool.next));
        let new = new.into_iter().flatten().map(|engine| (pool.next, engine));
        let mut all = coming.chain(new).take(ENGINES_TRIED);
        all.any(|(number, engine)| would_fit(state, pool, number, engine, &[replica]))
    })
}

/// The image key of the agents that a pool's containers are for.
pub(super) fn image_of(pool: &Pool) -> Option<String> {
    pool.spec.is_for_image().then(|| pool.spec.image_key())
}

/// The demand on each pool from waiting replicas and blocked replacements.
pub fn demands(state: &Arc<State>) -> BTreeMap<PoolId, Demand> {
    let all = growths(state).into_iter();
    all.map(|(id, growth)| (id, growth.demand)).collect()
}

/// Like [`demands`], with the engines.
pub fn growths(state: &Arc<State>) -> BTreeMap<PoolId, Growth> {
    let mut growths = waiting_demands(state);
    let unasked = state.pools().filter(|pool| !growths.contains_key(&pool.id));
    let blocked: Vec<_> = unasked
        .filter_map(|pool| {
            let (demand, engines) = (replacement_demand(state, pool)?, Vec::new());
            Some((pool.id, Growth { demand, engines }))
        })
        .collect();
    growths.extend(blocked);
    growths
}

/// The fewest further containers with which a blocked replacement could go on.
fn replacement_demand(state: &State, pool: &Pool) -> Option<Demand> {
    let room = state.pool_room(pool).min(AT_ONCE);
    let is_awaited = |number| {
        state
            .pool_container(pool, number)
            .is_none_or(|one| is_coming(one))
    };
    if room == 0 || !state.has_ready_successor(pool) || pool.staying().any(is_awaited) {
        return None;
    }
    let reason = next_to_replace(state, pool)?.err()?;
    let mut supposed = state.clone();
    for (containers, number) in (1..=room).zip(pool.next..) {
        suppose(&mut supposed, pool, number, state.engine_for(pool, number));
        if next_to_replace(&supposed, pool)?.is_ok() {
            return Some(Demand { containers, reason });
        }
    }
    None
}

/// The demand on each pool from waiting replicas. Failing pools are tried last, and each replica counts for only one pool.
fn waiting_demands(state: &Arc<State>) -> BTreeMap<PoolId, Growth> {
    let mut demands = BTreeMap::new();
    let mut pools: Vec<_> = state.pools().filter(|pool| !pool.deleted).collect();
    pools.sort_by_key(|pool| pool.trouble.is_some());
    if pools.iter().all(|pool| state.pool_room(pool) == 0) {
        return demands;
    }
    let state = &with_stranded_waiting(state);
    if state.pending().next().is_none() {
        return demands;
    }
    let mut supposed = SimulatedState {
        state: state.clone(),
        planner: Planner::default(),
        waiting: None,
    };
    supposed.place();
    for pool in &pools {
        let coming = |number: &u64| {
            state
                .pool_container(pool, *number)
                .is_none_or(|one| is_coming(one))
        };
        for number in pool.staying().filter(coming) {
            supposed.add(pool, number, state.expected_engine(pool, number));
        }
    }
    supposed.place();
    let mut waiting = BTreeMap::<_, BTreeSet<_>>::new();
    for (replica, agent) in supposed.state.pending() {
        waiting
            .entry(agent.spec.image_key())
            .or_default()
            .insert(replica.agent);
    }
    for pool in pools {
        let agents = waiting.get(&image_of(pool)).cloned().unwrap_or_default();
        let (mut used, mut engines) = (0_usize, Vec::new());
        for number in (pool.next..).take(state.pool_room(pool).min(AT_ONCE)) {
            let engine = supposed.choose(pool, number, &state.engine_choices(pool, number), &agents);
            supposed.add(pool, number, engine);
            if !supposed.place() {
                break;
            }
            used += 1;
            engines.extend(engine);
        }
        let like = likeness(state, pool, None);
        let containers = used.max(is_worth_a_look(&supposed.state, pool, &like).into());
        let reason = match pool.container {
            Some(_) => Some("a replica of its agent needs a container".to_owned()),
            None => supposed.waiting.as_ref().and_then(|one| words(state, one)),
        };
        if let Some(reason) = reason.filter(|_| containers > 0) {
            let demand = Demand { containers, reason };
            demands.insert(pool.id, Growth { demand, engines });
        }
    }
    demands
}

/// The step that retires a pool's next outdated container, if one can go now.
///
/// An unused container goes at once, down to `min`. Any other one needs a ready successor or a container beyond `max`, and room
/// elsewhere for all of its replicas together. So a spec that does not work, or does not suit the agents, stops none of them.
pub fn replacement(state: &State, pool: &Pool) -> Option<PoolStep> {
    if pool.deleted {
        return None;
    }
    let is_unused = |number: &u64| {
        state
            .pool_container(pool, *number)
            .is_none_or(|one| state.is_idle(one.id) && !state.expects_replica(one.id))
    };
    let has_spare = pool.staying().count() > pool.spec.min as usize + usize::from(pool.successor.is_some());
    if let Some(number) = pool.outdated().find(|number| has_spare && is_unused(number)) {
        return Some(PoolStep::Retire {
            number,
            idle: true,
            reason: format!("`{}` has an earlier spec", pool.member_name(number)),
        });
    }
    if let Some(prepared) = state.prepared_member(pool) {
        return port_handover(state, pool, prepared);
    }
    if !state.may_replace(pool) {
        return reclaim(state, pool);
    }
    match next_to_replace(state, pool)? {
        Ok(number) => Some(PoolStep::Replace(number)),
        Err(why) => (why != pool.reason).then_some(PoolStep::Blocked(why)),
    }
}

/// Retires the container that has the port of a prepared one, if it is to be vacated and its replica would fit in the new one.
fn port_handover(state: &State, pool: &Pool, prepared: u64) -> Option<PoolStep> {
    let (number, holder) = pool
        .staying()
        .find_map(|number| Some((number, state.pool_container(pool, number)?)))?;
    if !pool.is_outdated(number) && holder.drain.is_none() && !state.is_idle(holder.id) {
        return None;
    }
    let mut supposed = state.clone();
    suppose(
        &mut supposed,
        pool,
        prepared,
        state.expected_engine(pool, prepared),
    );
    match immovable(&supposed, pool, number) {
        Some(why) => (pool.successor.is_some() && why != pool.reason).then_some(PoolStep::Blocked(why)),
        None => Some(PoolStep::Retire {
            number,
            idle: false,
            reason: format!(
                "`{}` has the published port or the address of its replacement",
                holder.name
            ),
        }),
    }
}

/// An outdated container whose replicas fit elsewhere, or what keeps the first one. It is `None` if none is outdated.
fn next_to_replace(state: &State, pool: &Pool) -> Option<Result<u64, String>> {
    let mut first = None;
    for number in pool.outdated().take(AT_ONCE) {
        let Some(why) = immovable(state, pool, number) else {
            return Some(Ok(number));
        };
        first = first.or(Some(why));
    }
    first.map(Err)
}

/// Names a replica in one of a pool's containers that fits nowhere else after those before it have moved, in the form that the state keeps.
fn immovable(state: &State, pool: &Pool, number: u64) -> Option<String> {
    let container = state.pool_container(pool, number)?;
    if state.has_tied_replica(container.id)
        || state.keeps_set_aside(container.id)
        || state.staying_in(container.id).any(|one| state.is_unsaved(one))
    {
        return Some(format!(
            "cannot replace `{0}`: it has a state directory that is not saved; to discard it, run \
             `quorate container drain {0} --deadline 1s --on-deadline force`",
            container.name
        ));
    }
    let mut running = state.staying_in(container.id).filter(|one| !one.is_terminal());
    let mut supposed = state.clone();
    running.find_map(|one| {
        let why = match target(&supposed, one) {
            Ok(to) => {
                supposed.suppose_moved(one, to);
                return None;
            }
            Err(why) => why,
        };
        let (name, ordinal) = (&state.agent(one.replica.agent)?.spec.name, one.replica.ordinal);
        let words = format!(
            "cannot replace `{}`: {name}/{ordinal} fits nowhere else: {why}",
            container.name
        );
        Some(sanitize(&words, 400).trim_end().into())
    })
}

/// Whether a replica waits for something that only a runner can find, and none has looked into the pool's image yet.
fn is_worth_a_look(state: &State, pool: &Pool, (_, found): &ContainerTemplate) -> bool {
    // Host information from before cluster version 2 has no platform.
    let is_unknown = |term: &str| match found {
        None => HostInfo::decides(term),
        Some(found) => found.platform.is_empty() && term.starts_with("platform/"),
    };
    let key = image_of(pool);
    let may_suit = |agent: &Agent| {
        let fact = |key: &str| pool.spec.labels.get(key).or_else(|| found.as_ref()?.fact(key));
        let of_namespace = || state.failing_term(state.namespace_of(&agent.spec.name)?, key.is_some(), fact);
        let failing = agent.spec.constraints.failing(fact).or_else(of_namespace);
        agent.spec.image_key() == key && failing.is_some_and(is_unknown)
    };
    pool.members.is_empty() && state.pending().any(|(_, agent)| may_suit(agent))
}

/// Whether a container is yet to say all that it has.
pub(super) fn is_coming(container: &Container) -> bool {
    container.waits_for_runner() || container.state == ContainerState::Ready && container.assessment.is_none()
}

/// The expected properties of a pool's new container: the limits of its spec, capped by its machine's capacity.
///
/// An earlier container on the same engine is the best guide. Any other one shows the image, and the worker shows the machine.
fn likeness(state: &State, pool: &Pool, engine: Option<EngineId>) -> ContainerTemplate {
    let records = || {
        let current = pool.staying().rev().filter(|number| !pool.is_outdated(*number));
        current.filter_map(|number| state.pool_container(pool, number))
    };
    let here = records()
        .filter(|one| one.engine.as_ref().map(|place| place.engine) == engine)
        .find_map(|one| one.assessment.clone());
    let found = here.or_else(|| {
        let found = records().find_map(|one| one.assessment.clone());
        let mut found = found.or_else(|| pool.found.clone())?;
        // That was another engine's disk, or an earlier time. A size of 0 is unknown.
        let disk = Arc::make_mut(&mut found);
        disk.disk_full = false;
        disk.disk_bytes = 0;
        let worker = engine.and_then(|engine| state.worker_of(engine)?.assessment.as_ref());
        if let Some(worker) = worker.filter(|worker| worker.cpus > 0 && worker.memory_bytes > 0) {
            let host = Arc::make_mut(&mut found);
            (host.cpus, host.memory_bytes) = (worker.cpus, worker.memory_bytes);
        }
        Some(found)
    });
    let machine = found.as_ref().map_or(PLENTY, |found| Resources {
        cpu_millis: u64::from(found.cpus) * 1000,
        memory_bytes: found.memory_bytes,
        gpus: 0,
    });
    (machine.at_most(pool.spec.resources), found)
}

fn words(state: &State, waiting: &Waiting) -> Option<String> {
    let (name, ordinal) = (
        &state.agent(waiting.replica.agent)?.spec.name,
        waiting.replica.ordinal,
    );
    Some(match waiting.more {
        0 => format!("{name}/{ordinal} cannot be placed: {}", waiting.reason),
        more => format!(
            "{name}/{ordinal} and {more} more cannot be placed: {}",
            waiting.reason
        ),
    })
}
