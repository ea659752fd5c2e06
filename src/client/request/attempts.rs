//! What the managers made of one request: whether to ask one of them again, and what to tell when none took it.
//!
//! The last manager that was asked is often a dead one, and says least. So the error is the most telling of all.

use std::time::Duration;

use tokio::time::Instant;

use super::send::Repeat;
use crate::{ClientError, Problem, setup::Limits};

/// The least time that is worth asking a manager again.
const LEAST: Duration = Duration::from_millis(250);

/// The result of the last attempt on one manager.
#[derive(Clone, Default)]
struct EndpointStatus {
    /// The duration of the attempt.
    took: Option<Duration>,
    /// The reason why no manager responded to the attempt.
    silence: Option<String>,
}

/// The attempts of one request.
pub(crate) struct Attempts {
    limits: Limits,
    deadline: Instant,
    managers: Vec<EndpointStatus>,
    /// The most telling refusal.
    refusal: Option<Box<Problem>>,
    /// Why the request may have been taken.
    unsure: Option<String>,
    /// An answer that no manager would give.
    strange: Option<ClientError>,
}

/// A manager that has a quorum knows more than one that has none, and one that stops knows nothing.
fn weight(problem: &Problem) -> u8 {
    match problem.code.as_str() {
        "stopping" => 0,
        "no_quorum" | "behind" => 1,
        _ => 2,
    }
}

impl Attempts {
    pub fn new(limits: Limits, managers: usize) -> Self {
        Self {
            limits,
            deadline: Instant::now() + limits.total,
            managers: vec![EndpointStatus::default(); managers],
            refusal: None,
            unsure: None,
            strange: None,
        }
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// How long a manager may take now. `None` where a strict deadline would cut it short: that would make an unknown
    /// outcome of a write that it is about to refuse.
    pub fn allowed(&self, manager: usize, repeat: Repeat) -> Option<Duration> {
        if !self.limits.strict {
            return Some(self.limits.attempt);
        }
        let left = self.left();
        let needed = self.managers[manager]
            .took
            .map_or(self.limits.connect, |took| LEAST.max(took + took / 4));
        // A silent manager must leave time for the others.
        let shared = self.managers.len() > 1 && repeat == Repeat::Always;
        let share = self.limits.attempt.min(self.limits.total * 3 / 5);
        (left > needed).then(|| if shared { left.min(share) } else { left })
    }

    /// Notes that a manager certainly did not take the request.
    pub fn not_taken(&mut self, manager: usize, took: Duration, error: ClientError) {
        let mut silence = None;
        match error {
            ClientError::Refused(problem) => {
                if self
                    .refusal
                    .as_ref()
                    .is_none_or(|best| weight(&problem) >= weight(best))
                {
                    self.refusal = Some(problem);
                }
            }
            ClientError::Unavailable(why) => silence = Some(why),
            strange => self.strange = Some(strange),
        }
        self.managers[manager] = EndpointStatus {
            took: Some(took),
            silence,
        };
    }

    /// Notes that a manager may have taken the request.
    pub fn unsure(&mut self, manager: usize, took: Duration, why: String) {
        self.not_taken(manager, took, ClientError::Unavailable(why.clone()));
        self.unsure = Some(why);
    }

    /// What to tell of a request that `changes` something, or not.
    pub fn error(self, changes: bool) -> ClientError {
        let silent: Vec<_> = self.managers.into_iter().filter_map(|one| one.silence).collect();
        let silent = silent.join("; ");
        match (self.unsure.filter(|_| changes), self.refusal) {
            (Some(why), None) => ClientError::Unknown(why),
            (Some(why), Some(problem)) => {
                ClientError::Unknown(format!("{why}; another attempt failed with `{}`", problem.code))
            }
            (None, Some(problem)) => ClientError::Refused(problem),
            (None, None) if !silent.is_empty() => ClientError::Unavailable(silent),
            (None, None) => self.strange.unwrap_or_else(|| {
                ClientError::Unavailable("the timeout was too short to contact a manager".into())
            }),
        }
    }
}
