//! The control loop that detects failed containers from the heartbeats of their runners.
//!
//! Heartbeats never enter the log. Each manager sends them to the leader in a [`HeartbeatBatch`], and the leader records them
//! in a [`LivenessTable`], using its own monotonic clock. This loop proposes the resulting transitions: suspect, lost, fenced
//! or ready again. If too many machines become unresponsive together, it opens the circuit breaker (`breaker`), and fails them
//! over later and at a limited rate (`failover_pace`).
//!
//! A container is suspect after missed heartbeats, and lost after a longer silence. It is fenced once its exclusive agents (those
//! that must never run twice at once) are guaranteed to have stopped. The runner measures its timeout from when it sent the last
//! acknowledged heartbeat, the leader from when it received it, and the runner's timeout is the shorter one. Both timeouts are
//! in the state ([`Liveness`](crate::model::Liveness)), and the leader sends the runner's with each acknowledgement.
//!
//! A transition is valid only in the Raft term in which it was decided, which the `Judge` command carries. A new leader restarts
//! all heartbeat timers, and so does a leader that detects that it was paused.

mod breaker;
#[cfg(test)]
mod breaker_tests;
mod budget;
mod earlier_fence;
mod failover_pace;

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

use self::failover_pace::FailoverPace;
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

/// One manager's batch of runner heartbeats, with the latest `seq` of each session.
///
/// The leader responds after it has recorded the batch and a quorum has then confirmed its leadership. The response lists the
/// containers whose heartbeats came from a fenced runner process, or from one that is not current in the state. Those
/// heartbeats are neither counted nor acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HeartbeatBatch {
    /// The manager that sends the batch.
    pub from: ManagerId,
    /// The container, its runner's boot id, and the sequence number of the latest heartbeat.
    pub heartbeats: Vec<(ContainerId, u64, u64)>,
}

impl PeerRequest for HeartbeatBatch {
    const ID: QuestionId = QuestionId(50);
    type Answer = HeartbeatBatchAck;
}

/// The leader's acknowledgement of a [`HeartbeatBatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatBatchAck {
    /// How long the runners' exclusive agents may act, measured from when these heartbeats were sent.
    pub lease: Duration,
    /// The containers whose heartbeats were not counted.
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
    /// When a manager last reported this runner, even without a new heartbeat. The entry must be retained while a manager
    /// repeats a heartbeat, or the repetition would count as a new one.
    told: Instant,
    /// The latest sequence number that each manager reported. A manager repeats it in successive batches, so only a different
    /// number is a new heartbeat. Numbers restart with each session.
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

/// The result of one liveness check of all containers.
#[derive(Debug)]
struct CheckResult {
    /// The transitions that are due.
    verdicts: Vec<(Arc<Container>, LivenessTransition)>,
    /// The counts of unresponsive containers, for the circuit breaker.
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
    pace: FailoverPace,
}

impl Watched {
    /// Judges the containers. While the breaker is open, would open now or is `opening`, only those that the pace has released
    /// are marked as lost.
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
        let quiet = || signs.iter().map(|(container, quiet, _)| (&***container, *quiet));
        let mut tally = plan::tally(state.breaker(), windows, quiet());
        // The size of the fleet costs a pass over all containers, and matters only above the minimum.
        if tally.silent >= windows.mass.least {
            let calm = self.calm.iter().filter_map(|(_, id)| state.container(*id));
            let calm = calm.map(|container| (&**container, Quiet::default()));
            tally = plan::tally(state.breaker(), windows, quiet().chain(calm));
        }
        let overdue = quiet().filter(|(container, quiet)| !container.fenced && quiet.silence >= windows.lost);
        let (overdue, is_any_ready) = (overdue.map(|(container, _)| container), !self.calm.is_empty());
        self.pace.advance(state, overdue, tally.fleet, is_any_ready, now);
        let is_mass = opening || state.breaker().open.is_some() || tally.is_mass(&windows.mass);
        let judged = signs.into_iter().filter_map(|(container, quiet, back_for)| {
            // The runner of a rebooted machine is admitted once its predecessor is fenced. After a power cut of all machines, no
            // container would otherwise become ready again.
            let has_successor = container.starts.rival.is_some() && !state.breaker_holds();
            let one_of_many = is_mass && !has_successor && !self.pace.has_released(container.id);
            let judgement = plan::judge(container, quiet.silence, back_for, one_of_many, windows)?;
            Some((container.clone(), judgement))
        });
        let mut verdicts = judged.collect();
        budget::limit(&mut verdicts, state);
        CheckResult { verdicts, tally }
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
