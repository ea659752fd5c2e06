//! Moves the replicas whose placement rules no longer hold: constraints, a namespace's selector, anti-affinity and `spread`.
//!
//! The moves follow the rules of a drain without a deadline: a replica keeps running until it has a target, its turn and a saved state
//! directory. A move for anti-affinity or `spread` breaks no such rule of another agent, so repairs cannot chase each other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    drain::{plan_move, target_among},
    survey::{BACK_FOR, Survey},
};
use crate::{
    State,
    command::{Command, MigrationCommand, Move},
    fit::{FilterFailure, TopologyCounts},
    model::{
        Agent, Container, HostInfo, MACHINE_KEY, MigrationCause, MigrationStep, Placement, ReplicaId,
        Strategy,
    },
};

/// The time between a move that was undone and the next attempt at a repair.
const AFTER_UNDO: Duration = Duration::from_secs(60);

/// A replica in a container that its rules exclude.
#[derive(Debug, Clone, Copy)]
pub struct Misplaced<'a> {
    pub placement: &'a Arc<Placement>,
    /// The rule that the container breaks.
    pub rule: FilterFailure<'a>,
}

/// The repairs that can begin now. Each is planned on a state that has those before it.
pub fn repairs(state: &State) -> Vec<MigrationCommand> {
    let survey = Survey::of(state);
    let mut supposed = state.clone();
    let mut stopped = BTreeMap::new();
    let mut commands = Vec::new();
    // An older manager could not read the new cause.
    let cause = if state.is_v5() {
        MigrationCause::Repair
    } else {
        MigrationCause::Operator
    };
    for Misplaced { placement, rule } in misplaced(state) {
        if was_just_undone(state, placement.replica) {
            continue;
        }
        let begun = match rule {
            FilterFailure::AntiAffinity { .. } => separate(&mut supposed, &survey, placement),
            _ => plan_move(&mut supposed, placement, cause, &mut stopped).ok(),
        };
        commands.extend(begun);
    }
    for agent in services(state).filter(|agent| state.is_v5() && asks_for_spread(agent)) {
        if has_just_failed_over(state, agent) {
            continue;
        }
        let may_go = |one: &Placement| !was_just_undone(state, one.replica) && supposed.has_turn(one).is_ok();
        let spread = survey.spreading_move(&supposed, agent, may_go, |to| survey.has_settled(to));
        commands.extend(spread.and_then(|wanted| begin(&mut supposed, Move { cause, ..wanted })));
    }
    commands
}

/// Applies a move to a supposed state, and returns its command unless it is rejected.
pub(super) fn begin(supposed: &mut State, wanted: Move) -> Option<MigrationCommand> {
    let begin = MigrationCommand::Begin(wanted);
    supposed.simulate(&Command::Migration(begin.clone())).ok()?;
    Some(begin)
}

fn was_just_undone(state: &State, replica: ReplicaId) -> bool {
    state.last_migration(replica).is_some_and(|last| {
        last.step == MigrationStep::Undone && state.now().since(last.stepped_at) < AFTER_UNDO
    })
}

/// A container that fails and joins as a new one each time has no outages on its record.
fn has_just_failed_over(state: &State, agent: &Agent) -> bool {
    let placements = state.placements_of(agent.id);
    let mut last = placements.filter_map(|one| state.last_migration(one.replica));
    last.any(|one| one.cause == MigrationCause::Failover && state.now().since(one.stepped_at) < BACK_FOR)
}

fn asks_for_spread(agent: &Agent) -> bool {
    let spec = &agent.spec;
    (spec.spread.is_some() || spec.strategy == Strategy::Spread) && spec.rebalance != Some(false)
}

/// Moves a replica away from one that it must avoid, unless an earlier move of this plan has dealt with that.
fn separate(supposed: &mut State, survey: &Survey<'_>, source: &Arc<Placement>) -> Option<MigrationCommand> {
    let agent = supposed.agent(source.replica.agent)?;
    let host = supposed.container(source.container)?;
    too_close(supposed, &shunned(supposed, agent), agent, host)?;
    let is_welcome = survey.welcomes(supposed, agent);
    let to = target_among(supposed, source, is_welcome).ok()?;
    let wanted = Move {
        replica: source.replica,
        from: source.container,
        to,
        cause: MigrationCause::Repair,
    };
    begin(supposed, wanted)
}

/// A job finishes where it is. An agent with containers of its own moves only with its project, which has its volumes.
pub(super) fn services(state: &State) -> impl Iterator<Item = &Arc<Agent>> {
    let all = state.agents(None);
    all.filter(|agent| !agent.spec.is_job() && !agent.spec.has_own_containers())
}

/// The placements that have to leave their container, and could if they had a target.
pub fn misplaced(state: &State) -> impl Iterator<Item = Misplaced<'_>> {
    let has_selectors = state.has_namespace_selectors();
    let has_rules = move |agent: &&Arc<Agent>| {
        has_selectors || !agent.spec.constraints.is_empty() || !agent.spec.anti_affinity.is_empty()
    };
    services(state).filter(has_rules).flat_map(move |agent| {
        let shunned = shunned(state, agent);
        state.placements_of(agent.id).filter_map(move |placement| {
            // A drain plans its own moves, and may be paused.
            let host = state
                .container(placement.container)
                .filter(|host| host.drain.is_none())?;
            let rule = mismatch(state, agent, host).or_else(|| too_close(state, &shunned, agent, host))?;
            let is_movable = state.movable(placement.replica).is_ok();
            is_movable.then_some(Misplaced { placement, rule })
        })
    })
}

/// The selector of an agent or its namespace that a container is known not to match.
fn mismatch<'a>(state: &'a State, agent: &'a Agent, host: &'a Container) -> Option<FilterFailure<'a>> {
    // A runner that has just started has not reported its facts yet, and that must move nothing.
    let is_detected =
        |term: &str| term.starts_with(MACHINE_KEY) || term.starts_with("cap.") || HostInfo::decides(term);
    let is_known = |term: &&str| host.assessment.is_some() || !is_detected(term);
    let namespace = state.namespace_of(&agent.spec.name).filter(|_| state.is_v4());
    if let Some(namespace) = namespace
        && state.excluding_term(namespace, host).filter(is_known).is_some()
    {
        let selector = &namespace.spec.containers;
        return Some(FilterFailure::OutsideNamespace { selector });
    }
    let constraints = &agent.spec.constraints;
    let term = constraints.failing(|key| host.fact(key))?;
    (state.is_v5() && Survey::is_described(host)).then_some(FilterFailure::Mismatch { constraints, term })
}

fn shunned<'a>(state: &'a State, agent: &'a Agent) -> Vec<TopologyCounts<'a>> {
    TopologyCounts::named(state, agent, &agent.spec.anti_affinity)
}

/// The anti-affinity rule that a replica in `host` breaks.
fn too_close<'a>(
    state: &'a State,
    shunned: &[TopologyCounts<'a>],
    agent: &Agent,
    host: &'a Container,
) -> Option<FilterFailure<'a>> {
    let broken = shunned.iter().find(|others| {
        let itself = usize::from(*others.agent == agent.spec.name);
        // A replica that moves is counted in two containers, and may be the one that is leaving.
        let is_at_rest = || {
            let other = state.find_agent(others.agent);
            other.is_some_and(|other| Survey::is_at_rest(state, other))
        };
        others.near(host) > itself && is_at_rest()
    })?;
    let rule = FilterFailure::AntiAffinity {
        agent: broken.agent,
        by: broken.by,
    };
    (state.is_v5() && Survey::is_described(host)).then_some(rule)
}
