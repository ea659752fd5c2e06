//! The JSON of commits, states and timers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{
    Commit, Key, MissedPolicy, OwnerSnapshot, Recurrence, StateValue, Timer, TimerSpec, TimerStart, require,
    value::one_line,
};
use crate::{
    Timestamp,
    hub::{HubError, NewMessage, OutgoingMessage, shapes::even_null},
};

/// The body of `POST /v1/commit`. [`Commit`] describes the fields.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CommitRequest {
    /// The deduplication id.
    pub id: Option<SmolStr>,
    /// The key.
    pub key: Option<Key>,
    /// The version that the state must have.
    pub if_version: Option<u64>,
    /// The new state.
    #[serde(deserialize_with = "even_null")]
    pub state: Option<Box<RawValue>>,
    /// Whether the state and all timers are deleted.
    pub delete: bool,
    /// The messages to acknowledge.
    pub ack: Vec<u64>,
    /// The messages to send.
    pub send: Vec<NewMessage>,
    /// The changes of timers.
    pub timers: TimerChanges,
}

/// The timers that a commit sets and cancels.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TimerChanges {
    /// The timers to set or replace.
    pub set: Vec<NewTimer>,
    /// The names of the timers to cancel.
    pub cancel: Vec<SmolStr>,
}

/// A timer to set.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTimer {
    /// The timer's name.
    pub name: SmolStr,
    /// The first firing, in milliseconds since the Unix epoch.
    pub at: Option<Timestamp>,
    /// The delay until the first firing.
    pub after_seconds: Option<f64>,
    /// The period.
    pub every_seconds: Option<f64>,
    /// A cron expression.
    pub cron: Option<String>,
    /// The time zone of `cron`. Defaults to UTC.
    pub timezone: Option<String>,
    /// The treatment of late firings.
    #[serde(default)]
    pub missed: MissedPolicy,
    /// The payload of each firing.
    pub json: Option<Box<RawValue>>,
}

/// Rounds up, so that a timer is never early. A negative number becomes one that validation rejects.
fn millis(seconds: f64) -> u64 {
    match seconds >= 0.0 {
        true => (seconds * 1000.0).ceil() as u64,
        false => u64::MAX,
    }
}

impl NewTimer {
    fn into_spec(self) -> Result<TimerSpec, HubError> {
        require(
            self.at.is_none() || self.after_seconds.is_none(),
            "a timer cannot have both `at` and `after_seconds`",
        )?;
        require(
            self.cron.is_none() || self.every_seconds.is_none(),
            "a timer cannot have both `cron` and `every_seconds`",
        )?;
        require(
            self.cron.is_some() || self.timezone.is_none(),
            "`timezone` applies only to a timer with `cron`",
        )?;
        let timezone = self.timezone.unwrap_or_else(|| "UTC".into());
        let cron = self
            .cron
            .map(|expression| Recurrence::Cron { expression, timezone });
        let every = self.every_seconds.map(millis).map(Recurrence::Every);
        let after = self.after_seconds.map(millis).map(TimerStart::After);
        Ok(TimerSpec {
            name: self.name,
            start: self.at.map(TimerStart::At).or(after),
            repeat: cron.or(every).map(Arc::new),
            missed: self.missed,
            payload: self.json.map(|json| one_line(json.get())),
        })
    }
}

impl CommitRequest {
    /// Builds the commit. `send` replaces the field of that name, and `id` is used if the request has none.
    ///
    /// # Errors
    /// `Invalid` for a timer whose fields contradict each other. [`Commit::check`] does all other validation.
    pub fn into_commit(self, id: SmolStr, send: Vec<OutgoingMessage>) -> Result<Commit, HubError> {
        let timers = self.timers.set.into_iter().map(NewTimer::into_spec);
        Ok(Commit {
            id: self.id.unwrap_or(id),
            key: self.key,
            if_version: self.if_version,
            state: self.state.as_deref().map(StateValue::from_json),
            delete: self.delete,
            ack: self.ack,
            send,
            set_timers: timers.collect::<Result<_, _>>()?,
            cancel_timers: self.timers.cancel,
        })
    }
}

/// The response to `POST /v1/commit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The commit's id.
    pub id: SmolStr,
    /// The state's version after the commit; 0 after `delete`.
    pub version: u64,
    /// Whether a commit with this id was accepted before. If so, this is the response to that commit.
    pub repeated: bool,
}

/// A timer of a key or a replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TimerView {
    /// The timer's name.
    pub name: String,
    /// The next firing. It is in the past while the agent is stopped or its mailbox is full.
    pub due: Option<Timestamp>,
    /// The period, if the timer has one.
    pub every_seconds: Option<f64>,
    /// The cron expression, if the timer has one.
    pub cron: Option<String>,
    /// The time zone of `cron`.
    pub timezone: Option<String>,
    /// The treatment of late firings.
    pub missed: MissedPolicy,
}

impl TimerView {
    /// The view of a stored timer.
    pub fn new(name: &str, timer: &Timer) -> Self {
        let (every_seconds, cron, timezone) = match timer.repeat.as_deref().cloned() {
            None => (None, None, None),
            Some(Recurrence::Every(millis)) => (Some(millis as f64 / 1000.0), None, None),
            Some(Recurrence::Cron { expression, timezone }) => (None, Some(expression), Some(timezone)),
        };
        Self {
            name: name.into(),
            due: timer.next_firing(),
            every_seconds,
            cron,
            timezone,
            missed: timer.missed,
        }
    }
}

/// The response to `GET /v1/state`.
#[derive(Debug, Clone, Serialize)]
pub struct StateView {
    /// The version to pass as `if_version`; 0 before the first commit.
    pub version: u64,
    /// The state; null if there is none.
    pub state: Option<Box<RawValue>>,
    /// The timers, ordered by name.
    pub timers: Vec<TimerView>,
}

impl From<&OwnerSnapshot> for StateView {
    fn from(OwnerSnapshot { state, timers }: &OwnerSnapshot) -> Self {
        let timers = timers.iter().map(|(name, timer)| TimerView::new(name, timer));
        Self {
            version: state.version,
            state: state.value.to_json(),
            timers: timers.collect(),
        }
    }
}
