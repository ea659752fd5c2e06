//! The open sessions of this manager, and one shared check of the state for changes that affect them.
//!
//! While containers and placements are unchanged, a check costs three pointer comparisons, regardless of the number of
//! sessions. Otherwise it looks up each session's container and placed agents in the state: two tree searches and two pointer
//! comparisons (1.3 µs unoptimised, measured with 5,000 sessions). It then sleeps nine times as long as it ran, so checks use
//! at most a tenth of one core. Only the sessions that are affected by a change are woken to read their agents.
//!
//! Wake-ups are paced, because thousands at once would delay Raft's heartbeats, and they slow down while the reports of earlier
//! lists are queued. A session that has to wait sends a single list for all changes in the meantime, to which its runner
//! responds with one batch of reports.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use imbl::{OrdMap, OrdSet};
use rand::seq::IteratorRandom;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::open::SessionParams;
use crate::{
    consensus::Consensus,
    model::{Container, ContainerId, ObjectKind, PlacementId, Revision, RoundTrip, Tables},
    session::{
        agents::report_window::ReportWindow,
        streams::{OpenError, Slot},
    },
    state::State,
    telemetry,
    wire::streams::Mux,
};

/// Between looks at least.
const REST: Duration = Duration::from_millis(5);

/// A rest is this many times as long as the look before it.
const REST_SHARE: u32 = 9;

/// Sessions that are woken together, and the shortest pause after them: at most 4,000 a second.
const WOKEN_TOGETHER: usize = 32;
const AFTER_WAKING: Duration = Duration::from_millis(8);

/// A session as the rest of this manager sees it.
#[derive(Debug)]
pub(in crate::session) struct Handle {
    pub container: ContainerId,
    /// Which start of the runner speaks.
    pub boot: u64,
    /// The revision at which the session was opened.
    pub opened: Revision,
    wake: Notify,
    /// The latest heartbeat that was counted, and the lease that came of it.
    counted: Mutex<(u64, Duration)>,
    /// How long the last echo took, in microseconds; zero before the first.
    trip: AtomicU64,
    changed: AtomicBool,
    /// Whether a later session has its place, or it has ended.
    replaced: AtomicBool,
    seen: Mutex<Option<LastState>>,
    /// The manager that its runner is to be told of.
    preferred: Mutex<Option<String>>,
    /// When its runner was first sent away, because a save did not fit here.
    lacked_room: OnceLock<Instant>,
    /// Its second connection.
    pub streams: Slot,
}

/// What was last seen of a session's container. Holding on to it keeps its pointers from being given
/// to something else.
#[derive(Debug)]
struct LastState {
    container: Option<Arc<Container>>,
    placements: Option<OrdSet<PlacementId>>,
}

impl LastState {
    fn of(state: &State, id: ContainerId) -> Self {
        Self {
            container: state.container(id).cloned(),
            placements: state.placed(id).map(|placed| placed.placements.clone()),
        }
    }

    /// Whether nothing changed. The set of a container's placements becomes another one with each
    /// change of any of them that its runner has to hear of, so its identity stands for all of them.
    fn holds(&self, state: &State, id: ContainerId) -> bool {
        let container = match (&self.container, state.container(id)) {
            (Some(seen), Some(now)) => Arc::ptr_eq(seen, now),
            (None, None) => true,
            _ => false,
        };
        let placements = match (&self.placements, state.placed(id)) {
            (Some(seen), Some(now)) => seen.ptr_eq(&now.placements),
            (None, None) => true,
            _ => false,
        };
        container && placements
    }
}

impl Handle {
    pub(in crate::session) fn new(container: ContainerId, boot: u64) -> Self {
        Self {
            container,
            boot,
            opened: 0,
            wake: Notify::new(),
            counted: Mutex::default(),
            trip: AtomicU64::new(0),
            // The first list is always due.
            changed: AtomicBool::new(true),
            replaced: AtomicBool::new(false),
            seen: Mutex::new(None),
            preferred: Mutex::default(),
            lacked_room: OnceLock::new(),
            streams: Slot::default(),
        }
    }

    /// Adds the parameters with which the session was opened.
    pub(super) fn with(self, terms: &SessionParams) -> Self {
        Self {
            opened: terms.opened,
            ..self
        }
    }

    /// The connection for streams, which the runner is asked for if there is none.
    pub(in crate::session) async fn streams(&self) -> Result<Arc<Mux>, OpenError> {
        self.streams.get(|| self.wake.notify_one()).await
    }

    /// Waits until there is something to look at.
    pub(in crate::session) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// A heartbeat was counted by a confirmed leader.
    pub(in crate::session) fn acknowledge(&self, seq: u64, lease: Duration) {
        let mut counted = self.lock_counted();
        if seq > counted.0 {
            *counted = (seq, lease);
        }
        drop(counted);
        self.wake.notify_one();
    }

    pub(in crate::session) fn counted(&self) -> u64 {
        self.lock_counted().0
    }

    /// The latest heartbeat that was counted, and how long after its sending exclusive agents may act.
    pub(in crate::session) fn lease(&self) -> (u64, Duration) {
        *self.lock_counted()
    }

    fn lock_counted(&self) -> MutexGuard<'_, (u64, Duration)> {
        // Nothing panics while it is held.
        self.counted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An echo came back.
    pub(super) fn echoed(&self, trip: RoundTrip) {
        self.trip.store(trip.0.max(1), Ordering::Relaxed);
    }

    fn round_trip(&self) -> Option<RoundTrip> {
        match self.trip.load(Ordering::Relaxed) {
            0 => None,
            micros => Some(RoundTrip(micros)),
        }
    }

    /// Whether what the state says of the container may have changed since the last call.
    pub(super) fn take_changed(&self) -> bool {
        self.changed.swap(false, Ordering::SeqCst)
    }

    fn prefer(&self, manager: &str) {
        *self.preferred.lock().unwrap_or_else(PoisonError::into_inner) = Some(manager.to_owned());
        self.wake.notify_one();
    }

    /// The manager that the runner is to be told of now.
    pub(super) fn take_preferred(&self) -> Option<String> {
        self.preferred
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    pub(in crate::session) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    fn replace(&self) {
        self.replaced.store(true, Ordering::Release);
        self.streams.end();
        self.wake.notify_one();
    }

    /// Notes the state that the session has read. It may be newer than the one that it was woken for.
    pub(super) fn has_read(&self, state: &State) {
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(LastState::of(state, self.container));
    }

    /// Wakes the session if the state is not what was seen before, and says whether it did.
    fn look(&self, state: &State) -> bool {
        // Held for a comparison only.
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        // A session that has been woken but has not read its list yet, such as one that waits for its first, will read a later state.
        let is_due = self.changed.load(Ordering::SeqCst);
        if seen
            .as_ref()
            .is_some_and(|s| is_due || s.holds(state, self.container))
        {
            return false;
        }
        *seen = Some(LastState::of(state, self.container));
        self.changed.store(true, Ordering::Release);
        self.wake.notify_one();
        true
    }
}

/// This manager's open sessions, by container.
pub struct SessionRegistry {
    sessions: Mutex<OrdMap<ContainerId, Arc<Handle>>>,
    gauge: metrics::Gauge,
    /// When any runner last sent a heartbeat.
    heard: Mutex<Option<Instant>>,
}

impl Default for SessionRegistry {
    fn default() -> Self {
        Self {
            sessions: Mutex::default(),
            gauge: metrics::gauge!(telemetry::SESSIONS),
            heard: Mutex::default(),
        }
    }
}

impl std::fmt::Debug for SessionRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Roster").finish_non_exhaustive()
    }
}

/// A session's entry in the roster, until it is dropped.
#[derive(Debug)]
pub(in crate::session) struct RosterEntry<'a> {
    roster: &'a SessionRegistry,
    handle: Arc<Handle>,
}

impl SessionRegistry {
    /// The containers whose sessions are open here, with the round trip to each runner that is known.
    pub fn open(&self) -> Vec<(ContainerId, Option<RoundTrip>)> {
        let sessions = self.with(|sessions| sessions.clone());
        sessions
            .iter()
            .map(|(id, handle)| (*id, handle.round_trip()))
            .collect()
    }

    /// How many sessions are open here.
    pub(in crate::session) fn count(&self) -> usize {
        self.with(|sessions| sessions.len())
    }

    pub(super) fn note_heartbeat(&self) {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(in crate::session) fn has_heard_within(&self, limit: Duration) -> bool {
        let heard = *self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.is_some_and(|at| at.elapsed() < limit)
    }

    /// Redirects up to `count` runners to another manager. They are chosen at random, because some may not reach it. A runner with
    /// open streams is chosen only for a drain.
    pub(in crate::session) fn send_to(&self, manager: &str, count: usize, is_drain: bool) {
        let sessions = self.with(|sessions| sessions.clone());
        let free = sessions.values().filter(|one| is_drain || !one.streams.is_used());
        for handle in free.sample(&mut rand::rng(), count) {
            handle.prefer(manager);
        }
    }

    /// Redirects a runner to a manager with room for its save. Returns the time since its session was first redirected for that.
    pub(in crate::session) fn redirect_for_room(&self, container: ContainerId, manager: &str) -> Duration {
        self.session(container).map_or(Duration::ZERO, |handle| {
            handle.prefer(manager);
            handle.lacked_room.get_or_init(Instant::now).elapsed()
        })
    }

    /// The session of a container, if it is open here.
    pub(in crate::session) fn session(&self, container: ContainerId) -> Option<Arc<Handle>> {
        self.with(|sessions| sessions.get(&container).cloned())
    }

    /// Notes a session. An earlier one of the same container is told to end.
    pub(in crate::session) fn enter(&self, handle: Arc<Handle>) -> RosterEntry<'_> {
        let former = self.with(|sessions| sessions.insert(handle.container, handle.clone()));
        if let Some(former) = former {
            former.replace();
        }
        self.gauge.increment(1.0);
        RosterEntry { roster: self, handle }
    }

    /// Looks at the state after each change, for all sessions, for ever.
    pub(in crate::session) async fn fan_out(&self, consensus: &Consensus, reports: &ReportWindow) {
        let mut applied = consensus.watch(Tables::of(&[ObjectKind::Container, ObjectKind::Placement]));
        let mut last = Arc::clone(&consensus.objects());
        while applied.changed().await.is_ok() {
            let state = Arc::clone(&consensus.objects());
            let mut rest = REST;
            if !state.same_placing(&last) {
                rest = rest.max(self.look(|| Arc::clone(&consensus.objects()), reports).await * REST_SHARE);
            }
            last = state;
            sleep(rest).await;
        }
    }

    /// Wakes the sessions that are affected by a change. Returns how long it has worked since its last pause.
    async fn look(&self, latest: impl Fn() -> Arc<State>, reports: &ReportWindow) -> Duration {
        let sessions = self.with(|sessions| sessions.clone());
        let (mut state, mut woken, mut began) = (latest(), 0, Instant::now());
        for handle in sessions.values() {
            woken += usize::from(handle.look(&state));
            if woken == WOKEN_TOGETHER {
                sleep(AFTER_WAKING.max(began.elapsed() * REST_SHARE)).await;
                reports.caught_up().await;
                (state, woken, began) = (latest(), 0, Instant::now());
            }
        }
        began.elapsed()
    }

    fn with<T>(&self, act: impl FnOnce(&mut OrdMap<ContainerId, Arc<Handle>>) -> T) -> T {
        // Nothing panics while it is held.
        act(&mut self.sessions.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for RosterEntry<'_> {
    fn drop(&mut self) {
        // Its last heartbeat is no sign of life any more: it must not be counted later.
        self.handle.replace();
        self.roster.gauge.decrement(1.0);
        self.roster.with(|sessions| {
            let mine = sessions.get(&self.handle.container);
            if mine.is_some_and(|known| Arc::ptr_eq(known, &self.handle)) {
                sessions.remove(&self.handle.container);
            }
        });
    }
}

#[cfg(test)]
mod tests;
