//! Chooses the containers that get a runner next, and remembers how earlier attempts ended.
//!
//! The container that has waited longest is next. In any fixed order, those that fail first would keep the
//! slots of their engine from the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::Instant};

use super::{adopt::Adopter, adopt_sightings::Sightings};
use crate::{
    backoff::Backoff,
    engine::{Endpoint, EngineAccess, adopt::is_meant},
    model::{Container, ContainerId, ContainerState, Engine, EngineId, EngineState},
    state::State,
};

/// After an attempt for which there was nothing to do.
const IDLE: Duration = Duration::from_secs(1);

/// Pauses between attempts at one container.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// How long a runner that was started may take to join before it is looked at again.
pub(super) const JOINING: Duration = Duration::from_secs(10);

/// How long a container must have had a runner until its failures are forgotten.
const SETTLED: Duration = Duration::from_secs(60);

/// The adoption attempts for one container, and their backoff.
#[derive(Debug)]
pub(crate) struct AttemptHistory {
    engine: EngineId,
    under_way: bool,
    backoff: Backoff,
    pub(crate) not_before: Instant,
}

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptEnd {
    /// There was nothing to do.
    Idle,
    /// A runner is in it, and has to join.
    Runs,
    /// None is in it, or nobody knows: the next attempt comes later than this one did.
    Failed,
}

/// A container to try, and since when it is its turn.
struct Due {
    since: Instant,
    engine: EngineId,
    container: Arc<Container>,
}

/// The attempts that are under way, and what came of the others.
#[derive(Debug, Default)]
pub(crate) struct AdoptionQueue {
    pub(crate) tried: BTreeMap<ContainerId, AttemptHistory>,
    pub(crate) work: JoinSet<(ContainerId, AttemptEnd)>,
}

impl AdoptionQueue {
    /// Containers that are gone or have had a runner for long enough begin anew.
    pub(crate) fn forget(&mut self, state: &State) {
        let now = Instant::now();
        self.tried.retain(|id, tried| {
            let settled = |container: &Arc<Container>| {
                container.state == ContainerState::Ready && now > tried.not_before + SETTLED
            };
            tried.under_way || state.container(*id).is_some_and(|known| !settled(known))
        });
    }

    /// The containers to try now.
    pub(super) fn choose(
        &mut self,
        state: &State,
        sightings: &Sightings,
        access: &EngineAccess,
        adopter: &Adopter,
    ) -> Vec<(Arc<Container>, Endpoint)> {
        let now = Instant::now();
        let mut due = self.due(now, state, sightings, adopter);
        due.sort_by_key(|due| due.since);
        let mut busy: BTreeMap<EngineId, usize> = BTreeMap::new();
        for tried in self.tried.values().filter(|tried| tried.under_way) {
            *busy.entry(tried.engine).or_default() += 1;
        }
        let mut chosen = Vec::new();
        for Due {
            engine, container, ..
        } in due
        {
            let Some(watched) = state.engine(engine) else {
                continue;
            };
            let there = busy.entry(engine).or_default();
            if *there >= adopter.at_once {
                continue;
            }
            *there += 1;
            let tried = self.tried.entry(container.id).or_insert(AttemptHistory {
                engine,
                under_way: true,
                backoff: PAUSES,
                not_before: now,
            });
            tried.under_way = true;
            tried.engine = engine;
            chosen.push((container, access.to(watched)));
        }
        chosen
    }

    /// All whose turn it would be, if there were room.
    fn due(&self, now: Instant, state: &State, sightings: &Sightings, adopter: &Adopter) -> Vec<Due> {
        let running = sightings.running(state);
        let mut due = Vec::new();
        for (engine, containers) in running.iter() {
            let answers = |engine: &Arc<Engine>| engine.state != EngineState::Unreachable;
            if !state.engine(*engine).is_some_and(answers) {
                continue;
            }
            for (theirs, seen) in containers {
                let known = state.engine_container(*engine, theirs);
                let Some(container) = known.filter(|known| lacks_runner(known)) else {
                    continue;
                };
                let tried = self.tried.get(&container.id);
                let under_way = tried.is_some_and(|tried| tried.under_way);
                if under_way || !is_meant(&adopter.selector, |key| seen.labels.get(key)) {
                    continue;
                }
                let graced = seen.since + adopter.grace;
                let since = tried.map_or(graced, |tried| graced.max(tried.not_before));
                if since <= now {
                    due.push(Due {
                        since,
                        engine: *engine,
                        container: container.clone(),
                    });
                }
            }
        }
        due
    }

    /// Takes note of an attempt's end.
    pub(crate) fn ended(&mut self, id: ContainerId, end: AttemptEnd) {
        let Some(tried) = self.tried.get_mut(&id) else {
            return;
        };
        tried.under_way = false;
        let pause = match end {
            // The engine tells when the container goes on; this is for news that were lost.
            AttemptEnd::Idle => IDLE,
            AttemptEnd::Runs => tried.backoff.next_max_delay().max(JOINING),
            AttemptEnd::Failed => tried.backoff.next_max_delay(),
        };
        tried.not_before = Instant::now() + pause;
    }
}

/// Whether a runner may have to be brought in, if the container runs.
fn lacks_runner(container: &Container) -> bool {
    match container.state {
        ContainerState::Candidate | ContainerState::Registered => true,
        ContainerState::Ready => false,
        // A runner that came by itself may come again by itself.
        ContainerState::Suspect | ContainerState::Lost | ContainerState::Stopped => {
            container.adoption.is_some()
        }
    }
}
