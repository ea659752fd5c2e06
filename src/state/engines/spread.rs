//! Chooses the engines of pools' new containers.
//!
//! The pools of an image policy that names no engine use all engines, and spread replicas over them. Such a pool keeps a container on
//! as many engines as one of its agents has replicas. While it adds one for that purpose, a replica waits instead of joining
//! another on the same engine. The wait ends when the pool fails or reaches its maximum. At that maximum, empty containers give
//! way to other images, so spreading keeps no replica down for longer than the pool's idle time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    State,
    model::{Agent, Container, ContainerId, ContainerState, Engine, EngineId, Name, Pool, Strategy},
};

/// The most replicas that are spread by default. Each costs a pass over all containers, and balancing the load already scatters a
/// larger number.
pub(crate) const MAX_SPREAD_BY_DEFAULT: u32 = 32;

/// The containers of a pool that accept agents or are about to, by usable engine. One that its engine has not reported is `None`.
type Coverage<'a> = BTreeMap<EngineId, Vec<Option<&'a Container>>>;

fn is_coming(record: &Option<&Container>) -> bool {
    record.is_none_or(|one| {
        one.waits_for_runner() || one.state == ContainerState::Ready && one.assessment.is_none()
    })
}

impl State {
    /// The engines with these names that are still watched, or all engines if there is no name.
    pub fn engines_named<'a>(&'a self, names: &'a [Name]) -> impl Iterator<Item = &'a Arc<Engine>> {
        let all = names.is_empty().then(|| self.engines()).into_iter().flatten();
        all.chain(names.iter().filter_map(|name| self.find_engine(name)))
    }

    /// The engines that a pool was given, as far as they are still watched.
    pub fn engines_of<'a>(&'a self, pool: &'a Pool) -> impl Iterator<Item = &'a Arc<Engine>> {
        self.engines_named(&pool.spec.engines)
    }

    /// The engines of a pool that can get a new container now.
    pub(super) fn usable_engines<'a>(&'a self, pool: &'a Pool) -> impl Iterator<Item = &'a Arc<Engine>> {
        self.engines_of(pool)
            .filter(|engine| self.engine_obstacle(engine).is_none())
    }

    /// The engine for a pool's new container: that of its project, or else each usable engine in turn.
    pub fn engine_for(&self, pool: &Pool, number: u64) -> Option<EngineId> {
        self.engine_choices(pool, number).first().copied()
    }

    /// The engines that could get a pool's new container, the preferred one first.
    pub(crate) fn engine_choices(&self, pool: &Pool, number: u64) -> Vec<EngineId> {
        if let Some(chosen) = self.project_engine(pool) {
            return Vec::from_iter(chosen.ok());
        }
        // The emptiest engine may be the one that fails, so a failing pool tries them all.
        let (mut engines, turn) = if pool.spec.engines.is_empty() && pool.trouble.is_none() {
            (self.engines_by_load(pool), number.saturating_sub(pool.next))
        } else {
            (
                self.usable_engines(pool).map(|engine| engine.id).collect(),
                number,
            )
        };
        let turn = turn.checked_rem(engines.len() as u64).unwrap_or(0);
        engines.rotate_left(turn as usize);
        engines
    }

    /// A pool's usable engines, ordered by the number of its own containers and then of those of all pools.
    fn engines_by_load(&self, pool: &Pool) -> Vec<EngineId> {
        let (own, mut all) = (self.coverage(pool), BTreeMap::<EngineId, usize>::new());
        for member in self.pools().flat_map(|pool| pool.members.values()) {
            *all.entry(member.engine).or_default() += usize::from(!member.leaving);
        }
        let mut engines: Vec<_> = self.usable_engines(pool).map(|engine| engine.id).collect();
        engines.sort_by_key(|id| (own.get(id).map_or(0, Vec::len), all.get(id).copied().unwrap_or(0)));
        engines
    }

    fn coverage<'a>(&'a self, pool: &Pool) -> Coverage<'a> {
        let mut coverage = Coverage::new();
        for (number, member) in pool.members.iter().filter(|(_, member)| !member.leaving) {
            let record = self.pool_container(pool, *number).map(Arc::as_ref);
            let is_usable = self
                .engine(member.engine)
                .is_some_and(|one| self.engine_obstacle(one).is_none());
            if is_usable && record.is_none_or(|one| one.cordoned.is_none() && one.drain.is_none()) {
                coverage.entry(member.engine).or_default().push(record);
            }
        }
        coverage
    }

    /// The number of an agent's replicas if they are to be spread over engines, and otherwise zero.
    fn replicas_to_spread(&self, agent: &Agent) -> usize {
        let spec = &agent.spec;
        let wants_it =
            spec.spread.is_some() || matches!(spec.strategy, Strategy::LeastLoaded | Strategy::Spread);
        // A service has one container for each replica in any case.
        let is_spread = wants_it
            && spec.container.is_none()
            && spec.affinity.is_empty()
            && (2..=MAX_SPREAD_BY_DEFAULT).contains(&spec.replicas);
        let is_active = || {
            self.placements_of(agent.id).any(|one| !one.is_terminal())
                || agent.replica_ids().any(|id| self.is_pending(id))
        };
        if is_spread && is_active() {
            agent.replicas.len()
        } else {
            0
        }
    }

    /// The number of engines on which a pool should have a container.
    fn spread_width(&self, pool: &Pool) -> usize {
        if !pool.spec.engines.is_empty() || pool.deleted {
            return 0;
        }
        let users = self
            .index
            .image_users
            .get(&pool.spec.image_key())
            .into_iter()
            .flatten();
        let widths = users.filter_map(|id| Some(self.replicas_to_spread(self.agent(*id)?)));
        self.usable_engines(pool).take(widths.max().unwrap_or(0)).count()
    }

    /// The engines on which a pool should add a container to spread replicas.
    pub fn uncovered_engines(&self, pool: &Pool) -> Vec<EngineId> {
        let width = self.spread_width(pool);
        if width < 2 {
            return Vec::new();
        }
        let (coverage, mut engines) = (self.coverage(pool), self.engines_by_load(pool));
        engines.retain(|id| !coverage.contains_key(id));
        if pool.trouble.is_some() {
            let turn = pool.next.checked_rem(engines.len() as u64).unwrap_or(0);
            engines.rotate_left(turn as usize);
        }
        engines.truncate(width.saturating_sub(coverage.len()));
        engines
    }

    /// The containers that a pool keeps even when they are empty, because it would add them again to spread replicas.
    pub fn kept_for_spread(&self, pool: &Pool) -> BTreeSet<ContainerId> {
        let width = self.spread_width(pool);
        if width < 2 {
            return BTreeSet::new();
        }
        let (coverage, own) = (self.coverage(pool), pool.spec.image_key());
        let has_other_image = |agent: &Agent| agent.spec.image_key().is_some_and(|key| key != own);
        let is_in_the_way =
            self.pool_room(pool) == 0 && self.pending().any(|(_, agent)| has_other_image(agent));
        if is_in_the_way || coverage.len() > width {
            return BTreeSet::new();
        }
        let sole = coverage.values().filter(|all| all.len() == 1);
        sole.filter_map(|all| Some(all[0]?.id)).collect()
    }

    /// Whether an agent's pool is adding a container on a further engine, for which its replicas should wait.
    pub(crate) fn awaits_further_engine(&self, agent: &Agent) -> bool {
        if agent.spec.replicas < 2 {
            return false;
        }
        let pool = agent.spec.image_key().and_then(|key| self.image_pool(&key));
        let Some(pool) = pool.filter(|pool| pool.spec.engines.is_empty() && pool.trouble.is_none()) else {
            return false;
        };
        let width = self
            .usable_engines(pool)
            .take(self.replicas_to_spread(agent))
            .count();
        if width < 2 {
            return false;
        }
        let coverage = self.coverage(pool);
        let coming = coverage.values().filter(|all| all.iter().all(is_coming)).count();
        let will_grow = coverage.len() < width && self.pool_room(pool) > 0;
        will_grow || coming > 0 && coverage.len() - coming < width
    }

    /// Whether a pool or an engine may have changed since `older`.
    pub(crate) fn pools_changed_since(&self, older: &Self) -> bool {
        !self.pools.ptr_eq(&older.pools) || !self.engines.ptr_eq(&older.engines)
    }
}
