//! Watches the engines and proposes what they tell.
//!
//! One task an engine, so that one that hangs holds up no other. Only what changes the state is
//! proposed: a resync of an unchanged engine writes nothing to the log.
//!
//! Where a list has a container as ended that has a runner by the state, the engine is asked about that container,
//! and only what it then answers ends the runner.
//!
//! What an engine makes this manager write has a budget ([`PROPOSED`]). One that always has other news is held back by it, and
//! heard no faster.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::StreamExt as _;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{adopt_sightings::Sightings, round_trips::RoundTripRecorder};
use crate::{
    EngineTrips, StateHandle,
    command::{Command, ContainerCommand, ControllerKind, EngineCommand},
    engine::{self, Endpoint, EngineAccess, EngineEvent},
    model::{
        Container, Engine, EngineId, EngineState, HealthStatus, Networks, ObjectKind, ObservedContainer,
        ObservedState, Revision, Tables,
    },
    rate_limit::{RateLimit, TokenBucket},
    task::SpawnBoxed,
};

/// The set of engines is looked at this often at most, and at least.
const LOOK: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Containers told of in one entry: keeps an entry well below the log's row size.
const BATCH: usize = 12;

/// Entries of one list on their way at once.
const AT_ONCE: usize = 4;

/// Bytes that may be written for one engine: enough for four thousand containers that end and start again within a minute, and
/// at once for as many that are new.
const PROPOSED: RateLimit = RateLimit {
    per_second: 256 << 10,
    saved: 8 << 20,
};

/// What each container that is told of costs beside its bytes: it is an event as well.
const EVENT: u64 = 1 << 10;

/// The longest reason, in characters.
const REASON: usize = 500;

/// How often the revision is noted, and doubts are looked into.
const TICK: Duration = Duration::from_millis(500);

/// Revisions noted for looking back: more than a list may take.
const NOTES: usize = 512;

/// Doubts that may wait for the watcher.
const ASKS: usize = 64;

pub(crate) async fn run<R: StateHandle>(
    replica: R,
    trips: Arc<EngineTrips>,
    access: EngineAccess,
    sightings: Arc<Sightings>,
) {
    let mut applied = replica.watch(Tables::of(&[ObjectKind::Engine]));
    let mut watchers: BTreeMap<EngineId, (Endpoint, JoinSet<()>)> = BTreeMap::new();
    loop {
        applied.mark_unchanged();
        let state = replica.state();
        // Dropping a watcher's set aborts it.
        watchers.retain(|id, (endpoint, task)| {
            let engine = state.engine(*id);
            engine.is_some_and(|engine| access.to(engine) == *endpoint) && task.try_join_next().is_none()
        });
        for engine in state.engines() {
            watchers.entry(engine.id).or_insert_with(|| {
                let (mut task, endpoint) = (JoinSet::new(), access.to(engine));
                let trips = RoundTripRecorder {
                    trips: trips.clone(),
                    engine: engine.id,
                };
                task.spawn_boxed(watch(replica.clone(), endpoint.clone(), trips, sightings.clone()));
                (endpoint, task)
            });
        }
        sleep(LOOK.0).await;
        // The sender lives as long as the replica, which this loop holds; a time-out is the period.
        let _ = timeout(LOOK.1, applied.changed()).await;
    }
}

/// Proposes what one engine tells, until its watcher ends.
async fn watch<R: StateHandle>(
    replica: R,
    endpoint: Endpoint,
    trips: RoundTripRecorder,
    sightings: Arc<Sightings>,
) {
    let (tell, mut news) = mpsc::channel(256);
    let (ask, asks) = mpsc::channel(ASKS);
    let mut watcher = JoinSet::new();
    watcher.spawn_boxed(engine::watch(endpoint, tell, asks));
    let mut scribe = EngineEventRecorder {
        replica,
        engine: trips.engine,
        trips,
        proposed: TokenBucket::full(PROPOSED),
        revisions: Revisions::default(),
        doubts: BTreeMap::new(),
        ask,
        sightings,
    };
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            next = news.recv() => match next {
                Some(next) => if !scribe.take(next).await { return },
                None => return,
            },
            _ = tick.tick() => {
                // The moment comes second: at it, this much was applied for certain.
                let revision = scribe.replica.state().revision();
                scribe.revisions.note(Instant::now(), revision);
                scribe.look_into_doubts();
            }
        }
    }
}

/// Which revision was applied here at a moment past.
#[derive(Debug, Default)]
struct Revisions {
    notes: VecDeque<(Instant, Revision)>,
}

impl Revisions {
    fn note(&mut self, now: Instant, revision: Revision) {
        self.notes.push_back((now, revision));
        if self.notes.len() > NOTES {
            self.notes.pop_front();
        }
    }

    /// A revision that was applied at `moment`; zero when none is known.
    fn at(&self, moment: Instant) -> Revision {
        let before = self.notes.iter().rev().find(|(noted, _)| *noted <= moment);
        before.map_or(0, |(_, revision)| *revision)
    }
}

/// Records one engine's events in the replicated state.
struct EngineEventRecorder<R> {
    replica: R,
    engine: EngineId,
    trips: RoundTripRecorder,
    /// Limits the rate of proposals for this engine.
    proposed: TokenBucket,
    revisions: Revisions,
    /// Containers that appear to have exited but still have a runner in the state, and when to query the engine about each.
    doubts: BTreeMap<String, Instant>,
    ask: mpsc::Sender<String>,
    sightings: Arc<Sightings>,
}

impl<R: StateHandle> EngineEventRecorder<R> {
    /// Writes it down; `false` when nothing more may be taken from this watcher.
    async fn take(&mut self, news: EngineEvent) -> bool {
        match news {
            EngineEvent::Met { own_id } => {
                let id = self.engine;
                let command = EngineCommand::Identify { id, own_id };
                // Another manager may have met another engine at this address, and have been first.
                return report(&self.replica, Command::Engine(command)).await;
            }
            EngineEvent::Told { asked_at, found } => {
                let as_of = self.revisions.at(asked_at);
                self.observe(as_of, &[&found]).await;
                self.doubt(&[found]);
            }
            EngineEvent::Removed { mut found } => {
                // It cannot come back, so it is not reported as lost.
                found.in_order = true;
                // Whoever was in it by now is dead, however late this is heard.
                let as_of = self.replica.state().revision();
                self.observe(as_of, &[&found]).await;
            }
            EngineEvent::Listed {
                asked_at,
                round_trip,
                found,
                untold,
            } => {
                self.trips.trips.note(self.engine, round_trip);
                let as_of = self.revisions.at(asked_at);
                let told: BTreeSet<&str> = found.iter().map(|one| one.container.as_str()).collect();
                let has = |theirs: &str| told.contains(theirs) || untold.contains(theirs);
                self.sightings.keep(self.engine, has);
                let gone = self.gone(has);
                let all: Vec<_> = gone.iter().chain(&found).collect();
                self.observe(as_of, &all).await;
                self.doubt(&found);
                self.set_state(
                    EngineState::Connected,
                    "the engine is responding and its event stream is open",
                )
                .await;
            }
            EngineEvent::Unreachable { reason } => {
                self.trips.trips.forget(self.engine);
                self.set_state(EngineState::Unreachable, &reason).await;
            }
        }
        true
    }

    /// The containers of the state that the engine does not have.
    fn gone(&self, has: impl Fn(&str) -> bool) -> Vec<ObservedContainer> {
        let gone = |container: &Arc<Container>| {
            let place = container.engine.as_ref()?;
            let here = place.engine == self.engine;
            (here && !has(&place.container)).then(|| ObservedContainer {
                id: container.id,
                container: place.container.clone(),
                name: container.engine_name.as_ref().unwrap_or(&container.name).clone(),
                image: container.image.clone().unwrap_or_default(),
                labels: container.labels.engine.clone(),
                labels_left_out: container.labels.left_out,
                networks: Some(Networks::default()),
                health: Some(HealthStatus::Unchecked),
                state: ObservedState::NotRunning,
                // The event of its removal may have been missed. Only a container that is fenced already is affected.
                in_order: container.fenced,
                detail: "gone".into(),
            })
        };
        self.replica.state().containers(None).filter_map(gone).collect()
    }

    async fn observe(&mut self, as_of: Revision, found: &[&ObservedContainer]) {
        self.sightings.note(self.engine, found.iter().copied());
        let (replica, engine) = (&self.replica, self.engine);
        let state = replica.state();
        let matters = |one: &&&ObservedContainer| state.observation_matters(engine, as_of, one);
        let mut news: Vec<&ObservedContainer> = found.iter().filter(matters).copied().collect();
        // Ends first: somebody waits for them, and for their names.
        news.sort_by_key(|one| matches!(one.state, ObservedState::Running | ObservedState::Paused));
        for one in &news {
            tracing::info!(%engine, name = %one.name, state = ?one.state, detail = %one.detail, "engine reported a container");
        }
        let entries = news.chunks(BATCH).map(|chunk| {
            Command::Container(ContainerCommand::Observe {
                engine,
                as_of,
                found: chunk.iter().map(|one| (*one).clone()).collect(),
            })
        });
        let entries: Vec<_> = entries.collect();
        let bytes = entries.iter().map(Command::bytes).sum::<usize>() as u64;
        let wait = self.proposed.spend(bytes + news.len() as u64 * EVENT);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        futures::stream::iter(entries)
            .for_each_concurrent(AT_ONCE, async |entry| {
                report(replica, entry).await;
            })
            .await;
    }

    /// Notes which containers seem to have ended and still have a runner by the state: a list proves nothing, the runner
    /// was too young for the news, or the proposal failed.
    fn doubt(&mut self, found: &[ObservedContainer]) {
        let (state, now) = (self.replica.state(), Instant::now());
        for one in found {
            let ask_at = match one.state {
                ObservedState::NotRunning => now,
                // By then a revision is noted that covers what was too young.
                ObservedState::Dead => now + 2 * TICK,
                ObservedState::Running | ObservedState::Paused => continue,
            };
            let proven = ObservedContainer {
                state: ObservedState::Dead,
                ..one.clone()
            };
            if state.observation_matters(self.engine, Revision::MAX, &proven) {
                self.doubts.entry(one.container.clone()).or_insert(ask_at);
            }
        }
    }

    /// Has the engine asked about what is in doubt.
    fn look_into_doubts(&mut self) {
        let (now, ask) = (Instant::now(), &self.ask);
        self.doubts
            .retain(|container, ask_at| *ask_at > now || ask.try_send(container.clone()).is_err());
    }

    async fn set_state(&self, state: EngineState, reason: &str) {
        // Shortened here, so that it can be compared with what is known.
        let reason: String = reason.chars().take(REASON).collect();
        let now = self.replica.state();
        let told = |engine: &Arc<Engine>| engine.state == state && engine.reason == reason;
        if now.engine(self.engine).is_none_or(told) {
            return;
        }
        tracing::info!(engine = %self.engine, ?state, reason, "an engine's state changed");
        let command = EngineCommand::SetState {
            id: self.engine,
            state,
            reason,
        };
        report(&self.replica, Command::Engine(command)).await;
    }
}

/// Proposes it; whether it took effect.
async fn report<R: StateHandle>(replica: &R, command: Command) -> bool {
    match replica.propose(ControllerKind::Discover, command).await {
        Ok(reply) => {
            if let Err(rejection) = &reply.result {
                tracing::debug!(%rejection, "an engine update was rejected");
            }
            reply.result.is_ok()
        }
        Err(error) => {
            tracing::warn!(%error, "an engine update was not confirmed");
            false
        }
    }
}

#[cfg(test)]
#[path = "discover_tests.rs"]
mod tests;
