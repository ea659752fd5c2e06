//! The pool controller's progress with one container, and when it gives that container up.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{adopt::PREPARED, pool_work::Failure};
use crate::{
    model::{Container, EngineId, MAY_ADOPT, Pool},
    state::State,
};

/// How long a container's runner may take to join after the container's start, or after the first attempt to install it.
const JOINED_WITHIN: Duration = Duration::from_secs(120);

/// How long an engine that has reconnected may take to report a container as exited.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// A container that keeps dying or failing to start may be damaged, and is replaced.
const MAX_ATTEMPTS: usize = 3;
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(600);

/// How many consecutive calls about a container are repeated because its engine was unavailable.
const MAX_RETRIES: u32 = 3;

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
    /// The consecutive calls that found its engine unavailable.
    retries: u32,
    /// When it was last seen waiting for the first attempt to install its runner.
    installing_at: Option<Instant>,
}

/// The steps of starting a dead container again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revival {
    Start,
    Wait,
}

impl TrackedContainer {
    /// Records the result of a call that creates or starts the container.
    pub(super) fn note(&mut self, result: Result<(), Failure>) {
        // Until the engine has done any work for it, another engine may as well be tried.
        let may_exist = self.started.is_some() || self.retries > 0;
        let may_retry = self.retries < MAX_RETRIES;
        match result {
            Ok(()) => (self.started, self.retries) = (self.started.or(Some(Instant::now())), 0),
            Err(Failure::Interrupted(_)) if may_retry => self.retries += 1,
            Err(Failure::Unreachable(_)) if may_retry && may_exist => self.retries += 1,
            Err(failure) => self.failure = Some(failure.into_reason()),
        }
    }

    /// Extends the time to join while a connected engine is still installing the runner. Any result of that is in `adoption`.
    pub(super) fn note_adoption(&mut self, state: &State, engine: EngineId, record: &Container) {
        let is_pending = record.waits_for_runner() && record.adoption.is_none();
        if is_pending && record.labels.engine.get(MAY_ADOPT) != Some("false") && state.engine_responds(engine)
        {
            self.installing_at = Some(Instant::now());
        }
    }

    fn is_late(&self) -> bool {
        self.started.is_some_and(|started| {
            let installed = self
                .installing_at
                .unwrap_or(started)
                .clamp(started, started + PREPARED);
            installed.elapsed() >= JOINED_WITHIN
        })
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

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[test]
    fn an_unknown_outcome_is_retried_before_the_container_is_given_up() {
        let mut interrupted = TrackedContainer::default();
        interrupted.note(Err(Failure::Interrupted("silent".into())));
        for _ in 0..MAX_RETRIES {
            assert_eq!(interrupted.failure, None);
            interrupted.note(Err(Failure::Unreachable("down".into())));
        }
        assert_eq!(interrupted.failure.as_deref(), Some("down"));
        for failure in [Failure::Unreachable, Failure::Failed] {
            let mut new = TrackedContainer::default();
            new.note(Err(failure("no".into())));
            assert_eq!(new.failure.as_deref(), Some("no"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_installation_extends_the_time_to_join_up_to_a_limit() {
        let mut container = TrackedContainer::default();
        container.note(Ok(()));
        advance(PREPARED).await;
        assert!(container.is_late());
        container.installing_at = Some(Instant::now());
        assert!(!container.is_late());
        advance(JOINED_WITHIN).await;
        container.installing_at = Some(Instant::now());
        assert!(container.is_late());
    }
}
