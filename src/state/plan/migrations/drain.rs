//! Where a replica moves to, and the next moves of all drains, roll-outs and preemptions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    State,
    command::{Command, MigrationCommand, Move},
    model::{
        Agent, AgentId, ContainerId, DrainState, Migration, MigrationCause, MigrationStep, Placement,
        text::{sanitize, without_output},
    },
    plan::agents::choice::Choice,
};

/// Between a migration that was undone and the next try.
const AFTER_UNDO: Duration = Duration::from_secs(5);

/// How long a drain or a repair avoids a container in which a moved replica of the agent has failed.
const AVOIDED: Duration = Duration::from_secs(3600);

/// The container that a placement's replica would get if it had to go elsewhere now. One to which its last migration did not get is
/// taken last.
///
/// # Errors
/// Why no other container fits.
pub fn target(state: &State, source: &Arc<Placement>) -> Result<ContainerId, String> {
    target_among(state, source, |_| true)
}

pub(super) fn target_among(
    state: &State,
    source: &Arc<Placement>,
    is_candidate: impl Fn(ContainerId) -> bool,
) -> Result<ContainerId, String> {
    if state.counts().containers < 2 {
        return Err("there is no other container".into());
    }
    let without = state.without(source);
    let agent = without
        .agent(source.replica.agent)
        .ok_or("the replica is not placed in a container")?;
    let choice = Choice::of(&without, agent, None)
        .with_files(source.replica)
        .avoiding(undone(state, source).map(|last| last.to));
    let is_other = |id| id != source.container && is_candidate(id);
    let failed = failed_targets(state, agent, AVOIDED);
    if !failed.is_empty()
        && let Ok(best) = choice.best_of(|id| is_other(id) && !failed.contains(&id))
    {
        return Ok(best);
    }
    let best = choice.best_of(is_other).map_err(|why| why.to_string())?;
    if failed.contains(&best) {
        let name = state.container_name(best);
        return Err(format!(
            "no container fits except where the agent failed in the last hour; `quorate agent migrate {} --replica {} --to {name}` \
             tries that again",
            agent.spec.name, source.replica.ordinal
        ));
    }
    Ok(best)
}

/// The containers in which a replica of an agent has lately failed after it was moved there.
pub(super) fn failed_targets(state: &State, agent: &Agent, within: Duration) -> BTreeSet<ContainerId> {
    let all = agent.replicas.iter().flat_map(|replica| &replica.avoids);
    let recent = all.filter(|one| state.now().since(one.at) < within);
    recent.map(|one| one.container).collect()
}

fn undone<'a>(state: &'a State, source: &Placement) -> Option<&'a Arc<Migration>> {
    let last = state.last_migration(source.replica);
    last.filter(|last| last.step == MigrationStep::Undone)
}

/// What all drains can do now: migrations, and word of what is in the way. Each is planned on a state that has those before it.
pub fn drains(state: &State) -> Vec<MigrationCommand> {
    let (mut supposed, mut commands) = (state.clone(), Vec::new());
    // What stops one replica of an agent stops the next, and finding it may take a look at all containers.
    let mut stopped: BTreeMap<AgentId, String> = BTreeMap::new();
    for container in state.draining() {
        let drain = container.drain.as_ref();
        let Some(drain) = drain.filter(|drain| drain.state == DrainState::Draining) else {
            continue;
        };
        let mut obstacle = None;
        let staying = state.staying_in(container.id);
        let (jobs, others): (Vec<_>, Vec<_>) = staying.partition(|one| state.awaits_job(one, state.now()));
        for source in others {
            match plan_move(&mut supposed, source, MigrationCause::Drain, &mut stopped) {
                Ok(begin) => commands.push(begin),
                Err(why) => obstacle = obstacle.or_else(|| words(state, source, &why)),
            }
        }
        if obstacle.is_none() && state.has_tied_replica(container.id) {
            obstacle = Some(
                "it has a state directory that is not saved; `quorate cluster health` names the replica; to discard it, \
                 drain with `--deadline 1s --on-deadline force`"
                    .into(),
            );
        }
        // While replicas leave, those that wait for their turn are no news.
        let gets_on = supposed.moving().any(|one| one.from == container.id);
        let obstacle = obstacle
            .or_else(|| waiting_for(state, &jobs))
            .filter(|_| !gets_on);
        if obstacle != drain.obstacle {
            let id = container.id;
            commands.push(MigrationCommand::NoteObstacle { id, obstacle });
        }
    }
    commands
}

/// For each placement that has to give way: a migration, or its stop where none can begin. A roll-out waits for its turn, and tries
/// its own container first. A preemption tries once.
pub fn handovers(state: &State) -> Vec<MigrationCommand> {
    let mut supposed = state.clone();
    let plan = |(source, cause): (Arc<Placement>, MigrationCause)| {
        if cause == MigrationCause::Update && !supposed.may_hand_over(&source) {
            return None;
        }
        let (replica, from) = (source.replica, source.container);
        let tried = supposed.undone_for(&source, MigrationCause::Preemption).is_some();
        let targets = [Ok(from), target(&supposed, &source)]
            .into_iter()
            .flatten()
            .filter(|_| !tried);
        let mut begins = targets.map(|to| {
            MigrationCommand::Begin(Move {
                replica,
                from,
                to,
                cause,
            })
        });
        let begin = begins.find(|begin| supposed.simulate(&Command::Migration(begin.clone())).is_ok());
        Some(begin.unwrap_or(MigrationCommand::Evict(source.id)))
    };
    state.giving_way().into_iter().filter_map(plan).collect()
}

pub(super) fn plan_move(
    supposed: &mut State,
    source: &Arc<Placement>,
    cause: MigrationCause,
    stopped: &mut BTreeMap<AgentId, String>,
) -> Result<MigrationCommand, String> {
    let replica = source.replica;
    supposed.movable(replica)?;
    if let Some(last) =
        undone(supposed, source).filter(|last| supposed.now().since(last.stepped_at) < AFTER_UNDO)
    {
        return Err(without_output(&supposed.awaited(last)));
    }
    // A replica with larger files may not fit where another one does.
    let is_like_others = supposed.files_bytes(replica) == 0;
    if let Some(why) = stopped.get(&replica.agent) {
        return Err(why.clone());
    }
    supposed.has_turn(source)?;
    let to = target(supposed, source)
        .map_err(|why| pool_trouble(supposed, replica.agent).unwrap_or(why))
        .inspect_err(|why| stopped.extend(is_like_others.then(|| (replica.agent, why.clone()))))?;
    let begin = MigrationCommand::Begin(Move {
        replica,
        from: source.container,
        to,
        cause,
    });
    let begun = supposed.simulate(&Command::Migration(begin.clone()));
    begun.map(|_| begin).map_err(|rejection| rejection.to_string())
}

/// Why the pool of an agent's image cannot create a container.
fn pool_trouble(state: &State, agent: AgentId) -> Option<String> {
    let key = state.agent(agent)?.spec.image_key()?;
    state.image_pool(&key)?.trouble.clone()
}

/// Names the running jobs that a drain waits for.
fn waiting_for(state: &State, jobs: &[&Arc<Placement>]) -> Option<String> {
    let replica = jobs.first()?.replica;
    let name = &state.agent(replica.agent)?.spec.name;
    let more = match jobs.len() - 1 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!(
        "waiting for job {name}/{}{more} to finish; `quorate agent stop {name}` cancels it",
        replica.ordinal
    ))
}

/// An obstacle as the state keeps it, so that the two can be compared.
fn words(state: &State, source: &Placement, why: &str) -> Option<String> {
    let name = &state.agent(source.replica.agent)?.spec.name;
    let words = format!("cannot move {name}/{}: {why}", source.replica.ordinal);
    Some(sanitize(&words, 400).trim_end().into())
}
