//! Plans the moves that spread replicas and even out the load of containers.
//!
//! A replica of the fullest container moves where it would be placed today, if that narrows the gap between the two. So a rebalance
//! does nothing against constraints, spreading or anti-affinity. Two things keep it from swinging: a gap has to be a tenth of the
//! fuller container's load at least, and a replica that was moved stays for ten minutes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    repair::{begin, services},
    survey::{BACK_FOR, Survey},
};
use crate::{
    State,
    command::{AgentCommand, Binding, Command, MigrationCommand, Move},
    fit,
    model::{
        AgentSpec, AgentState, Container, ContainerId, MigrationCause, POOL_LABEL, Placement, ReplicaId,
        Strategy,
    },
    plan::agents::fleet::Host,
};

/// How long a rebalance leaves a replica in place after a migration, so that it is not moved back and forth.
const STAYS: Duration = Duration::from_secs(600);

/// Containers that are weighed in one plan, about.
const WEIGHINGS: usize = 2_000_000;

/// The same for health, which is asked for often.
const HEALTH_WEIGHINGS: usize = 50_000;

/// What a rebalance would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalancePlan {
    /// In their order.
    pub moves: Vec<Move>,
    /// The replicas that stay in containers that are fuller than others, beginning with the fullest.
    pub left: Vec<Left>,
    /// The [`imbalance`] now.
    pub before: u64,
    /// The same once all moves are made.
    pub after: u64,
}

/// A replica that a rebalance does not move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Left {
    pub replica: ReplicaId,
    pub container: ContainerId,
    pub reason: &'static str,
}

/// Who wants a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// An operator, who accepts that exclusive replicas lose their memory.
    Requested,
    /// The leader, by itself.
    Automatic,
    /// Health, which advises a rebalance only towards containers that have settled.
    Advice,
}

/// The standard deviation of the loads of all containers that take agents, in millionths of a container.
pub fn imbalance(state: &State) -> u64 {
    let shares: Vec<_> = loads(state)
        .map(|(share, _)| share.min(u64::from(u32::MAX)))
        .collect();
    let count = shares.len().max(1) as u64;
    let mean = shares.iter().sum::<u64>() / count;
    shares
        .iter()
        .map(|share| share.abs_diff(mean).pow(2) / count)
        .sum::<u64>()
        .isqrt()
}

fn loads(state: &State) -> impl Iterator<Item = (u64, ContainerId)> {
    let open = state.containers(None).filter(|one| fit::open(one).is_ok());
    open.map(|one| (Host::of(state, one).load().share, one.id))
}

fn share(state: &State, id: ContainerId) -> Option<u64> {
    Some(Host::of(state, state.container(id)?).load().share)
}

/// Whether one load is so much higher than another that a move may be worth it.
fn is_fuller(share: u64, other: u64) -> bool {
    share.saturating_sub(other) > share / 10
}

/// Plans a rebalance that an operator asks for. Budgets are left out: they say when a move is made, and not whether.
pub fn rebalance(state: &State, max_moves: usize) -> RebalancePlan {
    let mut planner = Rebalancer::new(state, Mode::Requested, max_moves);
    planner.run();
    RebalancePlan {
        left: planner.left(),
        before: imbalance(state),
        after: imbalance(&planner.supposed),
        moves: planner.moves,
    }
}

/// The moves that the leader begins now without being asked.
pub fn automatic_moves(state: &State, max_moves: usize) -> Vec<MigrationCommand> {
    // While many machines are silent, nobody knows which containers are left.
    if !state.is_v5() || state.rebalance().is_some() || state.breaker().open.is_some() {
        return Vec::new();
    }
    let mut planner = Rebalancer::new(state, Mode::Automatic, max_moves);
    planner.run();
    let mut supposed = state.clone();
    let moves = planner.moves.into_iter();
    moves.filter_map(|wanted| begin(&mut supposed, wanted)).collect()
}

/// The first move of a rebalance, if one is due.
pub fn due_rebalance(state: &State) -> Option<Move> {
    if state.rebalance().is_some() {
        return None;
    }
    let mut planner = Rebalancer::new(state, Mode::Advice, 1);
    planner.run();
    planner.moves.pop()
}

/// One plan while it is made.
struct Rebalancer<'a> {
    state: &'a State,
    survey: Survey<'a>,
    mode: Mode,
    max_moves: usize,
    /// The state once the migrations that are under way, and `moves`, have ended.
    supposed: State,
    moves: Vec<Move>,
    /// How many more scans of all containers the plan may make.
    tries: usize,
    /// Whether the plan includes the replicas that `update.min_healthy` holds back for now.
    waits_for_budgets: bool,
    /// The replicas that were looked at, with the reason if they stay.
    tried: BTreeMap<ReplicaId, Option<&'static str>>,
}

impl<'a> Rebalancer<'a> {
    fn new(state: &'a State, mode: Mode, max_moves: usize) -> Self {
        // A replica that is being moved would count in two containers.
        let sources = state.moving().filter_map(|one| state.placement(one.source));
        let weighings = match mode {
            Mode::Advice => HEALTH_WEIGHINGS,
            Mode::Requested | Mode::Automatic => WEIGHINGS,
        };
        Self {
            state,
            survey: Survey::of(state),
            mode,
            max_moves,
            supposed: sources.fold(state.clone(), |state, source| state.without(source)),
            moves: Vec::new(),
            tries: weighings / state.counts().containers.max(100),
            waits_for_budgets: false,
            tried: BTreeMap::new(),
        }
    }

    fn run(&mut self) {
        self.pass();
        // A replica that must wait for its budget is planned last, so that it takes no move from one that can go now.
        if self.mode != Mode::Automatic {
            self.waits_for_budgets = true;
            let state = self.state;
            let has_budget = |id| {
                state
                    .active(id)
                    .is_some_and(|one| state.may_interrupt(one, state.now()))
            };
            self.tried
                .retain(|id, reason| reason.is_none() || has_budget(*id));
            self.pass();
        }
    }

    fn pass(&mut self) {
        self.spread();
        self.level();
    }

    fn is_done(&self) -> bool {
        self.moves.len() >= self.max_moves || self.tries == 0
    }

    fn spread(&mut self) {
        // Agents that are spread as well as possible must leave some tries for the load.
        let reserved = self.tries / 2;
        for agent in services(self.state) {
            while agent.spec.replicas > 1
                && self.obstacle_in_spec(&agent.spec).is_none()
                && !self.is_done()
                && self.tries > reserved
            {
                self.tries -= 1;
                let may_go =
                    |one: &Placement| !self.tried.contains_key(&one.replica) && self.obstacle(one).is_none();
                let is_eligible =
                    |to: &Container| self.mode == Mode::Requested || self.survey.has_settled(to);
                let found = self
                    .survey
                    .spreading_move(&self.supposed, agent, may_go, is_eligible);
                let Some((source, to)) =
                    found.and_then(|one| Some((self.state.active(one.replica)?, one.to)))
                else {
                    break;
                };
                let Some(after) = placed(self.supposed.without(source), source, to) else {
                    break;
                };
                self.record(source, to, after);
            }
        }
    }

    fn level(&mut self) {
        let state = self.state;
        let mut fullest: BTreeSet<_> = loads(&self.supposed)
            .map(|(share, id)| (Reverse(share), id))
            .collect();
        let lightest = fullest.last().map_or(0, |(Reverse(share), _)| *share);
        while let Some(&(Reverse(full), from)) = fullest.first()
            && is_fuller(full, lightest)
            && !self.is_done()
        {
            // A replica that loses its memory is the last choice.
            let untried = state
                .staying_in(from)
                .filter(|one| !self.tried.contains_key(&one.replica));
            let mut sources: Vec<_> = untried.collect();
            sources.sort_by_key(|one| !state.spec_of(one).is_some_and(|spec| moves_by_itself(spec)));
            fullest.pop_first();
            let Some((to, was)) = sources.into_iter().find_map(|source| self.try_move(source)) else {
                continue;
            };
            if fullest.remove(&(Reverse(was), to)) {
                fullest.extend(share(&self.supposed, to).map(|share| (Reverse(share), to)));
            }
            fullest.extend(share(&self.supposed, from).map(|share| (Reverse(share), from)));
        }
    }

    /// Moves a replica if that evens out the load. Returns its target, and the load that this had before.
    fn try_move(&mut self, source: &Arc<Placement>) -> Option<(ContainerId, u64)> {
        if let Some(why) = self.obstacle(source) {
            self.tried.insert(source.replica, Some(why));
            return None;
        }
        self.tries = self.tries.checked_sub(1)?;
        let why = "no emptier container fits it, keeps its replicas as far apart, and would end up less full";
        self.tried.insert(source.replica, Some(why));
        let without = self.supposed.without(source);
        let is_eligible = |to: &Container| {
            self.mode == Mode::Requested || self.survey.has_settled(to) && !is_surplus(self.state, to)
        };
        let to = self.survey.best(&without, source, &is_eligible)?;
        let full = share(&self.supposed, source.container)?;
        let light = share(&self.supposed, to).filter(|light| is_fuller(full, *light))?;
        let after = placed(without, source, to)?;
        let filled = share(&after, to)?;
        let is_narrower = share(&after, source.container)?.abs_diff(filled) < full - light;
        (is_narrower && filled < full).then(|| {
            self.record(source, to, after);
            (to, light)
        })
    }

    fn record(&mut self, source: &Placement, to: ContainerId, after: State) {
        let cause = match self.mode {
            Mode::Automatic => MigrationCause::AutoRebalance,
            Mode::Requested | Mode::Advice => MigrationCause::Rebalance,
        };
        self.supposed = after;
        self.tried.insert(source.replica, None);
        self.moves.push(Move {
            replica: source.replica,
            from: source.container,
            to,
            cause,
        });
    }

    fn obstacle_in_spec(&self, spec: &AgentSpec) -> Option<&'static str> {
        let is_placed_by_load = matches!(spec.strategy, Strategy::LeastLoaded | Strategy::Spread);
        Some(if spec.rebalance == Some(false) {
            "its spec has `rebalance = false`"
        } else if spec.is_job() {
            "a job finishes where it is"
        } else if spec.has_own_containers() {
            "it has a container of its own"
        } else if !is_placed_by_load || !spec.affinity.is_empty() {
            "it is placed by its `affinity` or `strategy`, and not by load"
        } else if self.mode == Mode::Automatic && !moves_by_itself(spec) {
            "it is exclusive, and moves only on request"
        } else if !self.state.is_v5() && !moves_by_itself(spec) {
            // An older leader starts its periodic rebalances with the same command as an operator.
            "it is exclusive, and moves only after `quorate cluster finalize`"
        } else {
            return None;
        })
    }

    /// Why a placement stays, whatever the loads are.
    fn obstacle(&self, source: &Placement) -> Option<&'static str> {
        let state = self.state;
        let agent = state.agent(source.replica.agent)?;
        if let Some(why) = self.obstacle_in_spec(&agent.spec) {
            return Some(why);
        }
        if let Err(why) = state.movable(source.replica) {
            return Some(why);
        }
        let has_just_moved = state.last_migration(source.replica).is_some_and(|last| {
            let stays = match (last.cause, self.mode) {
                (MigrationCause::Failover, Mode::Requested) => Duration::ZERO,
                // A container that fails and joins as a new one each time has no outages on its record.
                (MigrationCause::Failover, _) => BACK_FOR,
                _ => STAYS,
            };
            state.now().since(last.stepped_at) < stays
        });
        if source.state != AgentState::Running {
            Some("it is not running")
        } else if agent.rollout.as_ref().is_some_and(|one| one.state.is_under_way()) {
            Some("its agent is being updated")
        } else if has_just_moved {
            Some("it has had a migration in the last 10 minutes")
        } else if self.mode == Mode::Automatic {
            // An agent without budget must not use up the moves of every round.
            state.has_turn(source).err()
        } else if !self.waits_for_budgets && !state.may_interrupt(source, state.now()) {
            Some("too few other replicas are healthy for `update.min_healthy`")
        } else {
            None
        }
    }

    fn left(&self) -> Vec<Left> {
        let mut loads: Vec<_> = loads(&self.supposed).collect();
        loads.sort_unstable_by_key(|(share, id)| (Reverse(*share), *id));
        let lightest = loads.last().map_or(0, |(share, _)| *share);
        let fuller = loads.iter().take_while(|(share, _)| is_fuller(*share, lightest));
        let staying = fuller.flat_map(|(_, id)| self.state.staying_in(*id));
        let left = staying.filter_map(|one| {
            let reason = match self.tried.get(&one.replica) {
                Some(reason) => (*reason)?,
                None => self
                    .obstacle(one)
                    .unwrap_or("the plan has reached its limit; rebalance again afterwards"),
            };
            Some(Left {
                replica: one.replica,
                container: one.container,
                reason,
            })
        });
        left.collect()
    }
}

fn moves_by_itself(spec: &AgentSpec) -> bool {
    spec.rebalance.unwrap_or(spec.may_overlap())
}

/// Whether a pool is going to remove a container for being idle. Load that moved there would keep the pool from shrinking.
fn is_surplus(state: &State, container: &Container) -> bool {
    let label = container.labels.engine.get(POOL_LABEL);
    let pool = label.and_then(|id| state.pool(id.parse().ok()?));
    state.placed(container.id).is_none()
        && pool.is_some_and(|pool| pool.staying().count() > pool.spec.min as usize)
}

/// Places the replica of `source` in a state that is without it.
fn placed(mut without: State, source: &Placement, to: ContainerId) -> Option<State> {
    let binding = Binding {
        replica: source.replica,
        after: source.epoch,
        generation: without.agent(source.replica.agent)?.generation,
        container: to,
    };
    without
        .simulate(&Command::Agent(AgentCommand::Place(vec![binding])))
        .ok()?;
    without.active(source.replica)?;
    Some(without)
}
