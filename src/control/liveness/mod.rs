//! Judges containers by the heartbeats of their runners.
//!
//! Heartbeats never enter the log. Each manager sends the leader a digest of them, the leader counts
//! it in a [`LivenessTable`] on its own monotonic clock, and this loop proposes what follows: a
//! container that turns suspect, lost, fenced, or ready again. When too many fall silent together
//! (`breaker`) it proposes that instead, and until they are back or an operator lifts the breaker none is
//! lost by silence: neither proposed here nor taken by apply.
//!
//! Why a fenced container's agents have stopped: the runner counts from the sending of the last
//! heartbeat that was acknowledged, the leader from its receipt, and the runner's limit is the
//! shorter. Both limits are in the state ([`Liveness`](crate::model::Liveness)), and the leader gives the runner's with each
//! acknowledgement. A verdict only counts in the term it was made in (`Judge` names it), and a new leader
//! grants everything a fresh window, as does one that finds it was itself asleep.

mod breaker;
#[cfg(test)]
mod breaker_tests;
mod deprecated;
mod earlier_fence;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

pub use self::deprecated::*;
use super::StateHandle;
use crate::{
    command::{Command, ContainerCommand, ControllerKind},
    model::{Container, ContainerId, ContainerState, LivenessTimeouts, ManagerId, Revision},
    peers::{PeerRequest, QuestionId},
    plan::{self, LivenessTransition, Quiet, Tally},
    state::State,
    task::SpawnBoxed,
};

/// How often the loop looks.
const PERIOD: Duration = Duration::from_millis(250);

/// Waking this much too late means the process was stopped: silences measured across it mean nothing.
const ASLEEP: Duration = Duration::from_secs(1);

/// Verdicts proposed and not answered yet, at most.
const IN_FLIGHT: usize = 256;

/// Runners that no manager has told of for this long are forgotten.
const FORGET: Duration = Duration::from_secs(300);

/// Between two looks for what is to be forgotten.
const TIDY: Duration = Duration::from_secs(60);

/// Which runners of one manager sent a heartbeat: each with its session's latest `seq`. As a question to the
/// leader it is answered once the leader has counted it and a quorum has confirmed it after that: with the containers
/// whose heartbeats are of another start than the one that the state holds, or of one that is fenced. They are neither
/// counted nor acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HeartbeatBatch {
    /// Who sends it.
    pub from: ManagerId,
    /// Container, start of its runner, latest heartbeat.
    pub heartbeats: Vec<(ContainerId, u64, u64)>,
}

impl PeerRequest for HeartbeatBatch {
    const ID: QuestionId = QuestionId(50);
    type Answer = HeartbeatBatchAck;
}

/// The leader's word on a digest that it has counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatBatchAck {
    /// So long after the sending of these heartbeats their runners' exclusive agents may act.
    pub lease: Duration,
    /// The containers whose heartbeats did not count all the same.
    pub strangers: Vec<ContainerId>,
}

impl HeartbeatBatch {
    /// Takes out the heartbeats that must not be counted or acknowledged, and gives their containers.
    pub fn take_strangers(&mut self, state: &State) -> Vec<ContainerId> {
        let held = |id, boot| state.container(id).is_some_and(|known| known.holds(boot));
        let strange = self.heartbeats.extract_if(.., |(id, boot, _)| !held(*id, *boot));
        strange.map(|(id, ..)| id).collect()
    }
}

/// When each runner was last heard, on this manager's monotonic clock. Only the leader's says anything.
#[derive(Debug, Default)]
pub struct LivenessTable {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    granted: Option<Instant>,
    heard: HashMap<(ContainerId, u64), LastHeartbeat>,
}

#[derive(Debug)]
struct LastHeartbeat {
    at: Instant,
    /// When a manager last told of it, be it with nothing new: while one repeats a heartbeat, its number
    /// must be known, or the repetition would pass for a sign of life.
    told: Instant,
    /// The latest heartbeat that each manager told of. A manager repeats it in digest after digest;
    /// only another number is a new sign of life. Numbers start again with each session.
    seqs: Vec<(ManagerId, u64)>,
}

impl LivenessTable {
    /// Counts the heartbeats of a digest as heard now. Call it before the quorum round that confirms
    /// this leader, and acknowledge the digest only after that round.
    pub fn count(&self, digest: &HeartbeatBatch) {
        self.count_at(digest, Instant::now());
    }

    fn count_at(&self, digest: &HeartbeatBatch, now: Instant) {
        let mut inner = self.lock();
        for (container, boot, seq) in &digest.heartbeats {
            let heard = inner
                .heard
                .entry((*container, *boot))
                .or_insert_with(|| LastHeartbeat {
                    at: now,
                    told: now,
                    seqs: Vec::new(),
                });
            heard.told = now;
            match heard.seqs.iter_mut().find(|(from, _)| *from == digest.from) {
                Some((_, known)) if *known == *seq => continue,
                Some((_, known)) => *known = *seq,
                None => heard.seqs.push((digest.from, *seq)),
            }
            heard.at = now;
        }
    }

    /// Grants everything a fresh window.
    pub(super) fn grant(&self, now: Instant) {
        self.lock().granted = Some(now);
    }

    /// Forgets runners that nobody speaks of any more, and those of removed containers.
    fn tidy(&self, state: &State, now: Instant) {
        self.lock().heard.retain(|(container, _), heard| {
            let fresh = now.saturating_duration_since(heard.told) < FORGET;
            fresh && state.container(*container).is_some()
        });
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Nothing panics while it is held; if something did, the table still only holds times.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the loop remembers of a container between its looks.
#[derive(Debug)]
struct Tracked {
    /// Which session it had. A new one, like a new leader, starts a fresh window.
    connected: Revision,
    granted: Instant,
    state: ContainerState,
    /// Since when it is in this state, as far as this leader saw.
    since: Instant,
    /// When its silence passed the suspect window; `None` while it is heard, and for one that was lost
    /// before this leader heard of it.
    fell: Option<Instant>,
    /// Its place among the calm ones.
    calm_until: Option<Instant>,
}

/// What one look found.
#[derive(Debug)]
struct CheckResult {
    /// The verdicts that are due.
    verdicts: Vec<(Arc<Container>, LivenessTransition)>,
    /// How many are silent.
    tally: Tally,
}

/// The containers as the loop saw them last.
///
/// A look takes as long as there is something to see, however many containers there are: whoever is ready and was
/// heard is calm, and is not looked at again until its record changes or its silence may have grown too long.
#[derive(Debug, Default)]
struct Watched {
    /// The state at the last look.
    last: Arc<State>,
    /// All that have a runner.
    seen: BTreeMap<ContainerId, Tracked>,
    /// The calm ones, by when their silence passes the suspect window if they are not heard before.
    calm: BTreeSet<(Instant, ContainerId)>,
    /// The others: each look looks at them.
    restless: BTreeSet<ContainerId>,
    /// The suspect window that the calm ones were told by.
    suspect: Duration,
}

impl Watched {
    /// Judges the containers. None is called lost while the breaker is open, would open now or, as the
    /// caller knows, is `opening`.
    fn look(
        &mut self,
        state: &Arc<State>,
        table: &LivenessTable,
        windows: &LivenessTimeouts,
        opening: bool,
        now: Instant,
    ) -> CheckResult {
        self.follow(state, now);
        if mem::replace(&mut self.suspect, windows.suspect) != windows.suspect {
            self.wake(None);
        }
        self.wake(Some(now));
        let inner = table.lock();
        let mut signs = Vec::new();
        for id in mem::take(&mut self.restless) {
            let (Some(container), Some(seen)) = (state.container(id), self.seen.get_mut(&id)) else {
                continue;
            };
            let heard = inner.heard.get(&(id, container.boot)).map(|h| h.at);
            let alive = [heard, inner.granted].into_iter().flatten();
            let alive = alive.fold(seen.granted, Instant::max);
            let silence = now.saturating_duration_since(alive);
            let fell = seen.fall(silence, windows, now);
            if container.state == ContainerState::Ready && silence < windows.suspect {
                let until = alive + windows.suspect;
                seen.calm_until = Some(until);
                self.calm.insert((until, id));
                continue;
            }
            self.restless.insert(id);
            let back_for = heard.map_or(Duration::ZERO, |at| at.saturating_duration_since(seen.since));
            signs.push((container, Quiet { silence, fell }, back_for));
        }
        drop(inner);
        let quiet = signs.iter().map(|(container, quiet, _)| (&***container, *quiet));
        let mut tally = plan::tally(state.breaker(), windows, quiet);
        // There are far fewer containers than u32::MAX.
        tally.fleet += self.calm.len() as u32;
        let one_of_many = opening || state.breaker().open.is_some() || tally.is_mass(&windows.mass);
        let judged = signs.into_iter().filter_map(|(container, quiet, back_for)| {
            let judgement = plan::judge(container, quiet.silence, back_for, one_of_many, windows)?;
            Some((container.clone(), judgement))
        });
        CheckResult {
            verdicts: judged.collect(),
            tally,
        }
    }

    /// Takes in which containers changed since the last look.
    fn follow(&mut self, state: &Arc<State>, now: Instant) {
        for id in state.containers_since(&self.last) {
            if let Some(until) = self.seen.get_mut(&id).and_then(|seen| seen.calm_until.take()) {
                self.calm.remove(&(until, id));
            }
            if let Some(container) = state.container(id).filter(|c| c.boot != 0) {
                self.note(container, now);
                self.restless.insert(id);
            } else {
                self.seen.remove(&id);
                self.restless.remove(&id);
            }
        }
        self.last = state.clone();
    }

    /// Finds those who may have been silent for too long by now, or all of them.
    fn wake(&mut self, now: Option<Instant>) {
        while let Some((until, id)) = self.calm.pop_first() {
            if now.is_some_and(|now| until > now) {
                self.calm.insert((until, id));
                return;
            }
            if let Some(seen) = self.seen.get_mut(&id) {
                seen.calm_until = None;
            }
            self.restless.insert(id);
        }
    }

    fn note(&mut self, container: &Container, now: Instant) {
        let seen = self.seen.entry(container.id).or_insert_with(|| Tracked {
            connected: container.connected,
            granted: now,
            state: container.state,
            since: now,
            fell: None,
            calm_until: None,
        });
        if seen.connected != container.connected {
            seen.connected = container.connected;
            seen.granted = now;
        }
        if seen.state != container.state {
            seen.state = container.state;
            seen.since = now;
        }
    }
}

impl Tracked {
    /// How long ago it fell silent. A lost one falls no more: it stays fallen, or was lost before.
    fn fall(&mut self, silence: Duration, windows: &LivenessTimeouts, now: Instant) -> Option<Duration> {
        match silence.checked_sub(windows.suspect) {
            None => self.fell = None,
            Some(ago) if self.fell.is_none() && self.state != ContainerState::Lost => {
                self.fell = now.checked_sub(ago);
            }
            Some(_) => {}
        }
        self.fell.map(|at| now.saturating_duration_since(at))
    }
}

pub(super) async fn run<R: StateHandle>(replica: R, table: Arc<LivenessTable>, term: u64) {
    let mut watched = Watched::default();
    let mut breaker = breaker::Watch::default();
    let mut breaking = JoinSet::new();
    let mut earlier = earlier_fence::Waiting::default();
    let mut proposing = JoinSet::new();
    let mut in_flight = BTreeSet::new();
    let mut due = Instant::now() + PERIOD;
    let mut tidy_at = due;
    loop {
        sleep_until(due).await;
        let now = Instant::now();
        let late = now.saturating_duration_since(due);
        due = now + PERIOD;
        while let Some(answered) = proposing.try_join_next() {
            match answered {
                Ok(id) => in_flight.remove(&id),
                // A proposal task does not panic; if one did, its container may be judged again.
                Err(_) => {
                    in_flight.clear();
                    false
                }
            };
        }
        if late > ASLEEP {
            tracing::warn!(?late, "this manager was paused; restarting the heartbeat timers");
            table.grant(now);
            breaker.begin_again();
            continue;
        }
        while breaking.try_join_next().is_some() {}
        let state = replica.state();
        if now >= tidy_at {
            table.tidy(&state, now);
            tidy_at = now + TIDY;
        }
        earlier.look(&replica, state.liveness(), term);
        let windows = state.liveness().in_force();
        let CheckResult { verdicts, tally } =
            watched.look(&state, &table, &windows, !breaking.is_empty(), now);
        let change = breaker.look(state.breaker(), &tally, &windows.mass, term, now);
        if let Some(change) = change.filter(|_| breaking.is_empty()) {
            breaking.spawn_boxed(breaker::propose(replica.clone(), change));
        }
        for (container, judgement) in verdicts {
            if in_flight.len() == IN_FLIGHT {
                break;
            }
            if in_flight.insert(container.id) {
                proposing.spawn_boxed(propose(replica.clone(), term, container, judgement));
            }
        }
    }
}

async fn propose<R: StateHandle>(
    replica: R,
    term: u64,
    container: Arc<Container>,
    judgement: LivenessTransition,
) -> ContainerId {
    let LivenessTransition {
        state,
        fenced,
        reason,
    } = judgement;
    let command = ContainerCommand::Judge {
        id: container.id,
        version: container.version,
        term,
        state,
        fenced,
        reason: reason.clone(),
    };
    match replica
        .propose(ControllerKind::Liveness, Command::Container(command))
        .await
    {
        Ok(reply) => {
            // Not before: without a quorum the same verdict is proposed again and again.
            tracing::info!(container = %container.name, ?state, fenced, %reason, "proposed a liveness change for a container");
            if let Err(rejection) = reply.result {
                tracing::debug!(container = %container.name, %rejection, "a liveness change was rejected as outdated");
            }
        }
        Err(error) => {
            tracing::warn!(tried = %container.name, %error, "a liveness change was not confirmed");
        }
    }
    container.id
}

#[cfg(test)]
mod tests;
