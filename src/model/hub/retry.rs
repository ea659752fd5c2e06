//! The schedule on which failed messages and timer firings are retried.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::DEFAULT_TTL_SECONDS;
use crate::{AgentSpec, SpecError, agents::spec_validation::within, encoding::named::named};

/// The retry schedule. A message becomes a dead letter when both its time here and `mailbox.max_attempts` are used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct RetryPolicy {
    /// The delay after the first failed attempt, in seconds. It doubles with each further one.
    #[schema(minimum = 1, maximum = 86400, default = 1)]
    pub first_delay_seconds: u32,
    /// The longest delay, in seconds.
    #[schema(minimum = 1, maximum = 86400, default = 300)]
    pub max_delay_seconds: u32,
    /// How long a timer firing is retried, in seconds. Other messages pass it meanwhile.
    #[schema(maximum = 604800, default = 86400)]
    pub timer_seconds: u32,
    /// How long any other message is retried, in seconds. The messages that must follow it wait meanwhile.
    #[schema(maximum = 604800)]
    pub message_seconds: u32,
}

named!(RetryPolicy, omit & []);

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            first_delay_seconds: 1,
            max_delay_seconds: 300,
            timer_seconds: 86_400,
            message_seconds: 0,
        }
    }
}

impl RetryPolicy {
    /// The delay after so many failed attempts.
    pub fn delay(&self, attempts: u32) -> Duration {
        let factor = 2_u32.saturating_pow(attempts.saturating_sub(1));
        let seconds = self.first_delay_seconds.saturating_mul(factor);
        Duration::from_secs(seconds.min(self.max_delay_seconds).into())
    }
}

impl AgentSpec {
    pub(crate) fn check_retry(&self) -> Result<(), SpecError> {
        let Some(retry) = &self.retry else { return Ok(()) };
        let week = u64::from(DEFAULT_TTL_SECONDS);
        within("retry.first_delay_seconds", retry.first_delay_seconds, 1..=86_400)?;
        let delays = retry.first_delay_seconds.into()..=86_400;
        within("retry.max_delay_seconds", retry.max_delay_seconds, delays)?;
        within("retry.timer_seconds", retry.timer_seconds, 0..=week)?;
        within("retry.message_seconds", retry.message_seconds, 0..=week)
    }
}
