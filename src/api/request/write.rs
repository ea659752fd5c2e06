//! Writes: propose, then answer from the reply.
//!
//! The answer is built from the reply and never from what a later read shows, so that a repeated
//! request gets the first answer again. A client that goes away cancels nothing: the proposal is
//! on its way as soon as it was made.

use std::sync::Arc;

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::Response,
};
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    context::{self, Origin},
    headers::{IDEMPOTENCY_REPLAYED, QUORATE_REVISION},
    read::CATCH_UP,
};
use crate::{
    App,
    command::{Command, Outcome, Rejection},
    http::{Code, Problem, precondition::etag},
    model::Revision,
    state::State,
};

/// A write that took effect.
#[derive(Debug)]
pub struct Accepted {
    /// The revision it took effect at.
    pub revision: Revision,
    /// Whether it did so for an earlier request with the same key.
    pub replayed: bool,
    /// What it did.
    pub outcome: Outcome,
}

impl App {
    /// Proposes a command. When its condition does not hold, the problem shows the object as
    /// `current` sees it.
    ///
    /// # Errors
    /// The rejection, or what kept the command from being decided.
    pub async fn write(
        &self,
        origin: Origin,
        command: Command,
        current: impl FnOnce(&State) -> Option<(Revision, Value)>,
    ) -> Result<Accepted, Problem> {
        match self.decide(origin, command).await {
            Ok(accepted) => Ok(accepted),
            Err((problem, None)) => Err(problem),
            Err((problem, Some(state))) => Err(with_current(problem, current(&state))),
        }
    }

    /// The part of [`Self::write`] that does not depend on its closure, and so is compiled once.
    ///
    /// A failed precondition comes with a state that includes what the write saw. If this manager takes too long to catch up,
    /// there is no state, and the problem has only the version.
    async fn decide(
        &self,
        Origin { by, key }: Origin,
        command: Command,
    ) -> Result<Accepted, (Problem, Option<Arc<State>>)> {
        let proposed = self.consensus().propose(by, key, command).await;
        let reply = proposed.map_err(|error| (error.into(), None))?;
        let (revision, replayed) = (reply.revision, reply.replayed);
        let rejection = match reply.result {
            Ok(outcome) => {
                return Ok(Accepted {
                    revision,
                    replayed,
                    outcome,
                });
            }
            Err(rejection) => rejection,
        };
        let conditional = matches!(rejection, Rejection::Condition { .. });
        let mut problem = Problem::from(rejection).header(QUORATE_REVISION, revision.into());
        if replayed {
            problem = problem.header(IDEMPOTENCY_REPLAYED, HeaderValue::from_static("true"));
        }
        if !conditional {
            return Err((problem, None));
        }
        // Boxed, because this rare path would enlarge the future of every write.
        let seen = Box::pin(self.consensus().at_least(revision, Instant::now() + CATCH_UP));
        Err((problem, seen.await.ok()))
    }
}

/// Adds an object and its version to the problem of a failed precondition.
fn with_current(problem: Problem, current: Option<(Revision, Value)>) -> Problem {
    match current {
        Some((version, object)) => problem
            .with("current", object)
            .header(header::ETAG, etag(version)),
        None => problem,
    }
}

impl Accepted {
    /// The answer to the write.
    pub fn json<T: Serialize>(&self, status: StatusCode, value: &T) -> Response {
        let mut response = context::json(status, self.revision, value);
        if self.replayed {
            response
                .headers_mut()
                .insert(IDEMPOTENCY_REPLAYED, HeaderValue::from_static("true"));
        }
        response
    }

    /// The answer to a write that left an object behind, at the version of this write.
    pub fn object<T: Serialize>(&self, status: StatusCode, value: &T) -> Response {
        let mut response = self.json(status, value);
        response.headers_mut().insert(header::ETAG, etag(self.revision));
        response
    }

    /// An outcome that does not belong to the command: a defect, told as one.
    pub fn unexpected(&self) -> Problem {
        tracing::error!(outcome = ?self.outcome, revision = self.revision, "a command returned an outcome of the wrong type");
        Problem::new(
            Code::Internal,
            "the change was applied, but its result could not be interpreted: read the object to see its state",
        )
    }
}
