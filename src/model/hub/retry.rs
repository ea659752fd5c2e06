//! The schedule on which failed messages and timer firings are retried.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DEFAULT_TTL_SECONDS, MailboxPolicy, MessageKind, OutgoingMessage};
use crate::{AgentSpec, SpecError, agents::spec::validation::within, encoding::named::named};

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
    #[schema(maximum = 604800, default = 900)]
    pub message_seconds: u32,
    /// Replaces `message_seconds` for webhooks, and for messages with an ordering key or to a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 604800)]
    pub ordered_seconds: Option<u32>,
    /// Replaces `message_seconds` and `ordered_seconds` for requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 604800)]
    pub request_seconds: Option<u32>,
}

named!(RetryPolicy, omit & ["ordered_seconds", "request_seconds"]);

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            first_delay_seconds: 1,
            max_delay_seconds: 300,
            timer_seconds: 86_400,
            message_seconds: Self::STANDARD.message_seconds,
            ordered_seconds: None,
            request_seconds: None,
        }
    }
}

impl RetryPolicy {
    /// The schedule of a new agent, and of an inbox. Apply uses it for inboxes, so its values must not change.
    pub const STANDARD: Self = Self {
        first_delay_seconds: 1,
        max_delay_seconds: 300,
        timer_seconds: 86_400,
        message_seconds: 900,
        ordered_seconds: Some(86_400),
        request_seconds: Some(0),
    };

    /// Whether it has a field of cluster version 5. Such a schedule also applies to JetStream, and to messages that have waited.
    pub fn is_by_kind(&self) -> bool {
        self.ordered_seconds.is_some() || self.request_seconds.is_some()
    }

    /// How long a message other than a timer firing is retried, in seconds.
    pub fn window_seconds(&self, post: &OutgoingMessage) -> u32 {
        let is_ordered = post.key.is_some() || post.to.key().is_some();
        match (self.request_seconds, self.ordered_seconds) {
            (Some(seconds), _) if post.kind == MessageKind::Request => seconds,
            (_, Some(seconds)) if is_ordered => seconds,
            _ => self.message_seconds,
        }
    }

    /// The sum of the delays between so many attempts.
    pub fn total_delay(&self, attempts: u32) -> Duration {
        // Any delay has reached its maximum after this many attempts.
        const GROWING: u32 = 32;
        let growing: Duration = (1..attempts.min(GROWING)).map(|one| self.delay(one)).sum();
        growing + self.delay(GROWING) * attempts.saturating_sub(GROWING)
    }

    /// The delay after so many failed attempts.
    pub fn delay(&self, attempts: u32) -> Duration {
        let factor = 2_u32.saturating_pow(attempts.saturating_sub(1));
        let seconds = self.first_delay_seconds.saturating_mul(factor);
        Duration::from_secs(seconds.min(self.max_delay_seconds).into())
    }
}

impl MailboxPolicy {
    /// Whether `max_attempts` is below its default. It then replaces [`RetryPolicy::STANDARD`].
    pub fn limits_attempts(&self) -> bool {
        self.max_attempts < Self::default().max_attempts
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
        within(
            "retry.ordered_seconds",
            retry.ordered_seconds.unwrap_or(0),
            0..=week,
        )?;
        within(
            "retry.request_seconds",
            retry.request_seconds.unwrap_or(0),
            0..=week,
        )?;
        within("retry.message_seconds", retry.message_seconds, 0..=week)
    }
}
