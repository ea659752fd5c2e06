//! Timers: named, durable alarms that arrive as messages.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{MissedPolicy, Recurrence, require, value::is_json_line};
use crate::{
    Timestamp,
    encoding::named::named,
    hub::{HubError, HubErrorKind},
    text::is_plain,
};

/// The maximum number of timers of one key or replica.
pub const MAX_TIMERS_PER_OWNER: usize = 1000;

/// The longest delay and the longest period: 100 years.
pub const MAX_TIMER_MILLIS: u64 = 36_525 * 24 * 3600 * 1000;

/// The first moment of the year 3000.
const LATEST: Timestamp = Timestamp(32_503_680_000_000);

const MAX_PAYLOAD_BYTES: usize = 4 << 10;

/// The time of a timer's first firing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerStart {
    /// At this time, or immediately if it has passed.
    At(Timestamp),
    /// This many milliseconds after the commit.
    After(u64),
}

/// A timer that a commit sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct TimerSpec {
    /// The name, which is unique within the timer's owner.
    pub name: SmolStr,
    /// The first firing. Without it, the first occurrence of `repeat` is used.
    pub start: Option<TimerStart>,
    /// The rule for later firings.
    pub repeat: Option<Arc<Recurrence>>,
    /// The treatment of late firings.
    #[serde(default)]
    pub missed: MissedPolicy,
    /// The JSON payload of each firing.
    pub payload: Option<Arc<str>>,
}

named!(TimerSpec, omit & ["start", "repeat", "missed", "payload"]);

pub(super) fn check_timer_name(name: &str) -> Result<(), HubError> {
    require(
        (1..=128).contains(&name.len()) && is_plain(name),
        "a timer's name must have 1 to 128 bytes, and no control characters",
    )
}

impl TimerSpec {
    pub(super) fn check(&self) -> Result<(), HubError> {
        check_timer_name(&self.name)?;
        let is_cron = matches!(self.repeat.as_deref(), Some(Recurrence::Cron { .. }));
        match self.start {
            None => require(
                self.repeat.is_some(),
                "a timer needs `at`, `after_seconds`, `every_seconds` or `cron`",
            ),
            Some(_) if is_cron => require(false, "`cron` cannot be combined with `at` or `after_seconds`"),
            Some(TimerStart::At(at)) => require(
                at < LATEST,
                "`at` must be before the year 3000, in milliseconds since the Unix epoch",
            ),
            Some(TimerStart::After(millis)) => require(
                millis <= MAX_TIMER_MILLIS,
                "`after_seconds` must be between 0 and 100 years",
            ),
        }?;
        let fits = |json: &str| json.len() <= MAX_PAYLOAD_BYTES && is_json_line(json);
        require(
            self.payload.as_deref().is_none_or(fits),
            "a timer's `json` is limited to 4 KiB and 100 levels of nesting: keep larger data in the state",
        )?;
        let checked = self.repeat.as_deref().map_or(Ok(()), Recurrence::check);
        checked.map_err(|why| HubErrorKind::Invalid.because(why))
    }
}

/// A stored timer. There can be millions, so it is encoded without field names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    /// The version of the commit that set the timer.
    pub serial: u64,
    /// The next firing. Until the timer is `scheduled`, the time at which it was set.
    pub due: Timestamp,
    /// False for a cron timer until the leader has computed its first firing.
    pub scheduled: bool,
    /// The time of the leader's next action: `due`, or later if the mailbox was full.
    pub wake: Timestamp,
    /// The number of firings that were merged or skipped since the last message.
    pub unreported: u32,
    /// The rule for later firings.
    pub repeat: Option<Arc<Recurrence>>,
    /// The treatment of late firings.
    pub missed: MissedPolicy,
    /// The JSON payload of each firing.
    pub payload: Option<Arc<str>>,
}

impl Timer {
    /// The next firing. This may evaluate a cron expression, so apply must not call it.
    pub fn next_firing(&self) -> Option<Timestamp> {
        match self.scheduled {
            true => Some(self.due),
            false => self.repeat.as_ref()?.next_after(self.due),
        }
    }
}

/// The firing of a timer that a message reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimerFiring {
    /// The timer's name.
    #[schema(value_type = String)]
    pub name: SmolStr,
    /// The time for which this firing was scheduled.
    pub due: Timestamp,
    /// The number of firings that were merged or skipped since the timer's previous message. For `cron`, at most 100 are counted
    /// for one interruption.
    pub missed: u32,
}
