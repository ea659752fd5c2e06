//! The pool controller's progress with one container, and when it gives that container up.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    model::{Container, EngineId, Pool},
    state::State,
};

/// How long a container's runner may take to join after the container's start.
const JOINED_WITHIN: Duration = Duration::from_secs(120);

/// How long an engine that has reconnected may take to report a container as exited.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// A container that keeps dying or failing to start may be damaged, and is replaced.
const MAX_ATTEMPTS: usize = 3;
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct TrackedContainer {
    /// When its engine first confirmed its start. It is reset when its runner has joined.
    pub started: Option<Instant>,
    /// When its engine was last called about it.
    pub asked: Option<Instant>,
    pub idle_since: Option<Instant>,
    /// Why its engine did not create or start it.
    pub failure: Option<String>,
    /// When its engine was last seen down.
    engine_down_at: Option<Instant>,
    /// The recent attempts to start it again.
    attempts: BTreeSet<Instant>,
}

/// The steps of starting a dead container again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revival {
    Start,
    Wait,
}

impl TrackedContainer {
    fn is_late(&self) -> bool {
        self.started
            .is_some_and(|started| started.elapsed() >= JOINED_WITHIN)
    }

    /// The next step for a dead container that has a replica's newest files. With `None`, a dead container is replaced.
    pub(super) fn revival(
        &mut self,
        state: &State,
        pool: &Pool,
        engine: EngineId,
        record: &Container,
    ) -> Option<Revival> {
        let responds = state.engine_responds(engine);
        // A new leader has had no reports either.
        if !responds || self.engine_down_at.is_none() {
            self.engine_down_at = Some(Instant::now());
        }
        if !record.fenced || !state.has_awaited_files(record.id) {
            return None;
        }
        if !responds {
            // The machine may have lost power again during an attempt.
            (self.started, self.failure) = (None, None);
            return (!state.can_leave_engine(pool)).then_some(Revival::Wait);
        }
        // A container keeps its boot id until it is known to have exited.
        if record.boot != 0 {
            let has_just_returned = self
                .engine_down_at
                .is_some_and(|at| at.elapsed() < REPORTED_WITHIN);
            return has_just_returned.then_some(Revival::Wait);
        }
        self.attempts
            .extend(self.failure.take().map(|_| Instant::now()).or(self.started));
        self.attempts.retain(|at| at.elapsed() < ATTEMPTS_WITHIN);
        match self.started {
            Some(_) => (!self.is_late()).then_some(Revival::Wait),
            None => (self.attempts.len() < MAX_ATTEMPTS).then_some(Revival::Start),
        }
    }

    /// Why the container is unusable, if it is.
    pub(super) fn broken(&self, pool: &Pool, number: u64, record: Option<&Arc<Container>>) -> Option<String> {
        let why = match record {
            Some(record) if record.fenced => record.reason.clone(),
            Some(record) if !record.waits_for_runner() => return None,
            Some(record) if self.is_late() => {
                format!("no runner has joined after {JOINED_WITHIN:?}: {}", record.reason)
            }
            None if self.is_late() => "not reported by its engine".into(),
            _ => return self.failure.clone(),
        };
        Some(format!("container `{}`: {why}", pool.member_name(number)))
    }
}
