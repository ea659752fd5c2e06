//! Placing the replicas that wait.
//!
//! Replicas that ask for the same (resources, constraints and strategy) stand in one line, from plan to plan. In a
//! plan a line is a class: it filters the containers once and keeps those that qualify in a heap by score; a
//! container whose score has become worse since it was pushed is pushed again when it comes up, and one that became
//! better is pushed when that happens. So a placement costs about one heap operation, however many containers there
//! are.
//!
//! A line that fits nowhere sleeps until a container has changed that could take one of it. Before that nobody in it
//! is looked at: a plan costs what it places and what has changed, however many wait in vain.
//!
//! An agent that is in a namespace, or cares who else is there, has a line of its own, and each of its replicas is placed by itself
//! ([`super::choice`]). Lines of a higher priority come first, and one that fits nowhere may displace others.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set},
    mem,
    sync::Arc,
};

use super::{
    choice::{Choice, is_particular},
    class::{Class, OwnedKey},
    fleet::Fleet,
    preempt,
};
use crate::{
    State,
    command::{AgentCommand, Binding, Command, Preemption},
    fit::{self, Offer},
    model::{Agent, AgentId, ContainerId, ReplicaId, Resources, Timestamp},
};

/// Containers that are weighed one by one in a plan, about: some tens of milliseconds.
const WEIGHINGS: usize = 200_000;

/// What a state's waiting replicas should get.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Who is to get what.
    pub bindings: Vec<Binding>,
    /// Those that were found to fit nowhere now.
    pub waiting: Vec<Waiting>,
    /// How many replicas were looked at.
    pub looked_at: usize,
    /// Who is to displace whom. A plan has this or bindings.
    pub preemption: Option<Preemption>,
}

impl Plan {
    /// The command that makes it so, if there is anything to do.
    pub fn command(self) -> Option<Command> {
        let place = (!self.bindings.is_empty()).then_some(AgentCommand::Place(self.bindings));
        place
            .or(self.preemption.map(AgentCommand::Preempt))
            .map(Command::Agent)
    }
}

/// Replicas that ask for the same and fit nowhere now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The first of them.
    pub replica: ReplicaId,
    /// How many more there are.
    pub more: usize,
    /// Why, for a person to act on.
    pub reason: Arc<str>,
}

/// Plans placements, and remembers from plan to plan who waits in vain.
#[derive(Debug, Default)]
pub struct Planner {
    lines: BTreeMap<LineKey, Line>,
    /// The state that the lines are of.
    seen: Option<Arc<State>>,
    /// What the last plan left free in the containers that it used. It may never have come true.
    left: BTreeMap<ContainerId, Resources>,
}

/// Lines are served in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey {
    tier: Tier,
    /// Whose line it is, if it is one agent's.
    agent: Option<AgentId>,
    asked: OwnedKey,
}

/// Lines that are planned together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tier {
    priority: Reverse<u16>,
    by_class: bool,
}

/// Who waits and asks for the same.
#[derive(Debug, Default)]
struct Line {
    replicas: BTreeSet<ReplicaId>,
    /// No container can take any of them.
    sleeps: bool,
    /// All of them are known as unschedulable.
    told: bool,
}

/// A line in one plan.
struct Turn<'a> {
    asked: &'a OwnedKey,
    replicas: btree_set::Iter<'a, ReplicaId>,
    sleeps: &'a mut bool,
    /// Once somebody of it is looked at.
    class: Option<Class<'a>>,
}

impl Planner {
    /// One that plans for one agent of this state only.
    pub(super) fn of_agent(state: &Arc<State>, id: AgentId) -> Self {
        let mut planner = Self {
            seen: Some(state.clone()),
            ..Self::default()
        };
        planner.enter(state, id);
        planner
    }

    /// Plans at most `limit` placements for the most important replicas that can have one, in the order of their ids.
    pub fn plan(&mut self, state: &Arc<State>, limit: usize) -> Plan {
        self.follow(state);
        let mut plan = Plan::default();
        let awake = self.lines.iter().filter(|(_, line)| !line.sleeps && limit > 0);
        for tier in awake.map(|(key, _)| key.tier).collect::<BTreeSet<_>>() {
            let known = plan.waiting.len();
            if tier.by_class {
                self.plan_classes(state, tier, limit, &mut plan);
            } else {
                self.plan_each(state, tier, limit, &mut plan);
            }
            let waiting: Vec<_> = plan.waiting[known..].iter().map(|one| one.replica).collect();
            for id in waiting.into_iter().filter(|_| tier.priority.0 > 0) {
                self.displace(state, id, &mut plan);
            }
            if !plan.bindings.is_empty() || plan.preemption.is_some() {
                break;
            }
        }
        plan
    }

    /// Looks for whom a replica can displace. Its line sleeps only once it is known that there is nobody.
    fn displace(&mut self, state: &State, id: ReplicaId, plan: &mut Plan) {
        let Some(agent) = state.agent(id.agent) else {
            return;
        };
        if plan.bindings.is_empty() && plan.preemption.is_none() {
            let Some((container, victims)) = preempt::victims(state, agent, id) else {
                return;
            };
            plan.preemption = binding(state, id, container).map(|binding| Preemption { binding, victims });
        }
        self.line(state, agent).sleeps = false;
    }

    /// Places replicas one by one, each on a state that has those before it.
    fn plan_each(&mut self, state: &State, tier: Tier, limit: usize, plan: &mut Plan) {
        let limit = limit.min(1 + WEIGHINGS / state.counts().containers.max(1_000));
        let mut supposed = state.clone();
        for (_, line) in self
            .lines
            .iter_mut()
            .filter(|(key, line)| key.tier == tier && !line.sleeps)
        {
            for (before, id) in line.replicas.iter().enumerate().take(limit - plan.bindings.len()) {
                let Some(agent) = state.agent(id.agent) else { break };
                plan.looked_at += 1;
                let best = Choice::of(&supposed, agent, agent.replica(id.ordinal))
                    .for_replica(*id)
                    .best();
                match best.map(|container| Vec::from_iter(binding(state, *id, container))) {
                    Ok(bindings) => {
                        plan.bindings.extend(&bindings);
                        line.sleeps = false;
                        // Bindings are refused one by one; the command never is.
                        let _ = supposed.simulate(&Command::Agent(AgentCommand::Place(bindings)));
                    }
                    Err(reason) => {
                        // What this plan supposes may never come true.
                        line.sleeps = plan.bindings.is_empty();
                        let is_tied = has_own_restriction(state, *id, &line.replicas);
                        let more = if is_tied {
                            0
                        } else {
                            line.replicas.len() - before - 1
                        };
                        plan.waiting.push(Waiting {
                            replica: *id,
                            more,
                            reason,
                        });
                        if !is_tied {
                            break;
                        }
                    }
                }
            }
        }
    }

    fn plan_classes(&mut self, state: &State, tier: Tier, limit: usize, plan: &mut Plan) {
        let awake = self
            .lines
            .iter_mut()
            .filter(|(key, line)| key.tier == tier && !line.sleeps);
        let mut turns: Vec<_> = awake.map(|(key, line)| Turn::of(&key.asked, line)).collect();
        let mut fleet = Fleet::of(state);
        let firsts = turns.iter_mut().enumerate();
        let mut next: BinaryHeap<_> = firsts.filter_map(|(n, turn)| turn.next(n)).collect();
        while plan.bindings.len() < limit
            && let Some(Reverse((id, n))) = next.pop()
        {
            let turn = &mut turns[n];
            plan.looked_at += 1;
            let class = turn
                .class
                .get_or_insert_with(|| Class::of(turn.asked.key(), &mut fleet));
            match class.choose(&mut fleet) {
                Ok(at) => {
                    let Offer { container, free } = fleet.host(at).offer();
                    self.left.insert(container.id, free);
                    plan.bindings.extend(binding(state, id, container.id));
                    next.extend(turn.next(n));
                }
                Err(reason) => {
                    // Within a plan no room comes back.
                    *turn.sleeps = true;
                    plan.waiting.push(Waiting {
                        replica: id,
                        more: turn.replicas.len(),
                        reason,
                    });
                }
            }
        }
    }

    /// Looks at what no change wakes: it says of at most `limit` replicas of each line that they have waited for long, and
    /// has important lines look again for whom to displace. It is meant to be called every few seconds.
    pub fn review(&mut self, now: Timestamp, limit: usize) -> Vec<Command> {
        let Some(state) = &self.seen else {
            return Vec::new();
        };
        let mut commands = Vec::new();
        for (key, line) in self.lines.iter_mut().filter(|(_, line)| line.sleeps) {
            // Disk space that was promised to another replica is released by time alone.
            let has_files = key.agent.is_some() && line.replicas.iter().any(|id| state.files_bytes(*id) > 0);
            line.sleeps = key.tier.priority.0 == 0 && !has_files;
            if !line.told {
                commands.extend(line.overdue(state, now, limit));
            }
        }
        commands
    }

    /// Brings the lines up to date, and wakes those that could get a container now.
    fn follow(&mut self, state: &Arc<State>) {
        // A change of namespaces or of full disks can move any agent to another line.
        let older = self.seen.replace(state.clone());
        let changed = older
            .filter(|older| state.same_namespaces(older))
            .and_then(|older| {
                let changes = state.changes_since(&older);
                let is_same = |id: &ContainerId| state.has_full_disk(*id) == older.has_full_disk(*id);
                changes.containers.iter().all(is_same).then_some((older, changes))
            });
        let Some((older, changes)) = changed else {
            self.lines.clear();
            let agents: BTreeSet<_> = state.pending().map(|(id, _)| id.agent).collect();
            return agents.into_iter().for_each(|id| self.enter(state, id));
        };
        let agents_changed = !changes.agents.is_empty();
        for id in changes.agents {
            if let Some(agent) = older.agent(id)
                && let Some(line) = self.lines.get_mut(&LineKey::of(&older, agent))
            {
                for id in agent.replica_ids() {
                    line.replicas.remove(&id);
                }
            }
            self.enter(state, id);
        }
        let company_changed = !changes.containers.is_empty();
        let pools_changed = state.pools_changed_since(&older);
        let left = mem::take(&mut self.left);
        let changed = left.keys().copied().chain(changes.containers);
        let (mut offers, mut groups) = (Vec::new(), BTreeSet::new());
        for id in changed {
            let offer = risen(id, &older, state, left.get(&id));
            if offer.is_some() || state.container(id).is_none() {
                groups.extend(older.memory_group(id));
            }
            offers.extend(offer);
        }
        // Memory that was released in one container is also free in its neighbours.
        if !groups.is_empty() && self.lines.values().any(|line| line.sleeps) {
            let shares = |id| state.memory_group(id).is_some_and(|group| groups.contains(group));
            let neighbours = state.containers(None).filter(|one| shares(one.id));
            offers.extend(neighbours.map(|one| state.offer(one)));
        }
        self.lines.retain(|key, line| {
            let could_take = |offer: &Offer<'_>| fit::check(key.asked.needs(), *offer).is_ok();
            let wakes = || {
                if key.tier.by_class {
                    offers.iter().any(could_take)
                } else {
                    let agent = key.agent.and_then(|id| state.agent(id));
                    company_changed
                        || (pools_changed && agent.is_some_and(|one| one.spec.image.is_some()))
                        || (agents_changed && agent.is_some_and(|one| !one.spec.depends_on.is_empty()))
                }
            };
            line.sleeps = line.sleeps && !wakes();
            !line.replicas.is_empty()
        });
    }

    /// Puts the replicas of an agent that wait into their line.
    fn enter(&mut self, state: &State, id: AgentId) {
        let Some(agent) = state.agent(id) else { return };
        let mut waiting = agent.replica_ids().filter(|id| state.is_pending(*id)).peekable();
        if waiting.peek().is_some() {
            let line = self.line(state, agent);
            line.replicas.extend(waiting);
            line.told = false;
            // The key of its own line does not tell all that it asks for.
            line.sleeps &= !is_particular(state, agent);
        }
    }

    fn line(&mut self, state: &State, agent: &Agent) -> &mut Line {
        self.lines.entry(LineKey::of(state, agent)).or_default()
    }
}

impl LineKey {
    fn of(state: &State, agent: &Agent) -> Self {
        let own = is_particular(state, agent).then_some(agent.id);
        Self {
            tier: Tier {
                priority: Reverse(state.granted_priority(&agent.spec)),
                by_class: own.is_none(),
            },
            agent: own,
            asked: OwnedKey::of(&agent.spec),
        }
    }
}

impl Line {
    /// The command that tells of those who have waited for long, and why.
    fn overdue(&mut self, state: &State, now: Timestamp, limit: usize) -> Option<Command> {
        let all = self
            .replicas
            .iter()
            .filter_map(|id| Some((*id, state.agent(id.agent)?.replica(id.ordinal)?)));
        let mut untold = all.filter(|(_, replica)| !replica.unschedulable).peekable();
        self.told = untold.peek().is_none();
        let overdue =
            untold.filter(|(id, replica)| now.since(replica.waiting_since) >= state.unschedulable_after(*id));
        let replicas: Vec<_> = overdue.map(|(id, _)| id).take(limit).collect();
        let reason = Choice::of(state, state.agent(replicas.first()?.agent)?, None)
            .for_replica(replicas[0])
            .best()
            .err()?
            .to_string();
        Some(Command::Agent(AgentCommand::Unschedulable { replicas, reason }))
    }
}

impl<'a> Turn<'a> {
    fn of(asked: &'a OwnedKey, line: &'a mut Line) -> Self {
        Self {
            asked,
            replicas: line.replicas.iter(),
            sleeps: &mut line.sleeps,
            class: None,
        }
    }

    /// Who comes next in this line, the `n`th.
    fn next(&mut self, n: usize) -> Option<Reverse<(ReplicaId, usize)>> {
        Some(Reverse((*self.replicas.next()?, n)))
    }
}

/// Whether later replicas of a line may fit where this one does not, because of its files.
fn has_own_restriction(state: &State, id: ReplicaId, line: &BTreeSet<ReplicaId>) -> bool {
    state.tie(id).is_some()
        || state.files_bytes(id) > 0
        || state.rebooting_container(id).is_some()
        || line
            .range(id..)
            .any(|later| state.full_homes(*later).next().is_some())
        || state.needs_runner_0_4(id) && !line.range(id..).all(|later| state.needs_runner_0_4(*later))
}

fn binding(state: &State, replica: ReplicaId, container: ContainerId) -> Option<Binding> {
    let agent = state.agent(replica.agent)?;
    Some(Binding {
        replica,
        after: agent.replica(replica.ordinal)?.epoch,
        generation: agent.generation,
        container,
    })
}

/// What a container offers, if it may be more than when lines fell asleep, or something else. `left` is what a plan
/// since then had left of it.
fn risen<'a>(
    id: ContainerId,
    older: &State,
    state: &'a State,
    left: Option<&Resources>,
) -> Option<Offer<'a>> {
    let container = state.container(id)?;
    let offer = state.offer(container);
    let same = older.container(id).filter(|known| Arc::ptr_eq(known, container));
    let known = same.map(|known| left.copied().unwrap_or_else(|| older.offer(known).free));
    let risen = known.is_none_or(|free| !offer.free.fits(free));
    risen.then_some(offer)
}

/// A plan of somebody who remembers nothing.
#[cfg(test)]
pub(in crate::plan) fn place(state: &State, limit: usize) -> Plan {
    Planner::default().plan(&Arc::new(state.clone()), limit)
}

#[cfg(test)]
#[path = "place_tests.rs"]
mod tests;
#[cfg(test)]
#[path = "waiting_tests.rs"]
mod waiting_tests;
