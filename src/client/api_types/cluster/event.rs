//! Events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Event, EventId, EventType, Name, ObjectKind, Timestamp, sentences, text::without_output};

/// An event: one change of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// The event's position among all events: its revision and its index within that revision. Pass it as `after` or
    /// `Last-Event-ID` to resume after this event.
    pub id: EventId,
    /// The time of the event, by the leader's clock.
    pub at: Timestamp,
    /// The kind of object: `container`, `agent`, `engine`, `breaker`, `pool`, `mailbox`, or `cluster` for an emergency stop.
    pub kind: ObjectKind,
    /// The object's id; null for the circuit breaker and for mailboxes.
    pub object: Option<String>,
    /// The object's name; null for the circuit breaker.
    pub name: Option<Name>,
    /// The event type: the object's new state, such as `suspect`, or a change such as `removed`, `fenced`, `cordoned` or
    /// `opened`.
    pub event: EventType,
    /// A human-readable reason.
    pub reason: String,
    /// Whether this `failed` event reports a restore that was cancelled, because it would have overwritten unsaved volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore_cancelled: bool,
}

impl From<&Event> for EventView {
    fn from(event: &Event) -> Self {
        Self {
            id: event.id,
            at: event.at,
            kind: event.subject.kind(),
            object: event.subject.id(),
            name: event.name.clone(),
            event: event.what,
            // Events from before cluster version 2 may quote output.
            reason: without_output(&event.reason),
            restore_cancelled: sentences::is_cancelled_restore(event.what, &event.reason),
        }
    }
}

/// One message in a stream of server-sent events.
#[derive(Debug, Clone, ToSchema)]
pub struct StreamMessage {
    /// The message type, if the stream has more than one.
    pub event: Option<String>,
    /// The position in the stream. Pass it as `Last-Event-ID` to resume after this message.
    pub id: String,
    /// The data, as one line of JSON.
    pub data: String,
}

/// Sent at the beginning of a stream and while nothing happens: everything up to here was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// Where the stream is: a revision, or a place within one.
    pub id: EventId,
}
