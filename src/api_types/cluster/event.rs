//! Events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Event, EventId, EventType, Millis, Name, ObjectKind, text::without_output};

/// A fact about one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// Its place in the order of all events: the revision, and the place among the events of that revision. `after`
    /// and `Last-Event-ID` go on behind it.
    pub id: EventId,
    /// When, by the leader's clock.
    pub at: Millis,
    /// What it is about: `container`, `agent`, `engine`, `breaker`, `pool` or `mailbox`.
    pub kind: ObjectKind,
    /// The id of what it is about; null for the breaker and for mailboxes.
    pub object: Option<String>,
    /// The name of what it is about; null for the breaker.
    pub name: Option<Name>,
    /// What happened: the state it has now, such as `suspect`, or `removed`, `fenced`, `cordoned`, `opened`, …
    pub event: EventType,
    /// Why, for a person to read.
    pub reason: String,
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
        }
    }
}

/// One message of a stream of server-sent events, as the description shows it.
#[derive(Debug, Clone, ToSchema)]
pub struct StreamMessage {
    /// What happened, where there is more than one kind of message.
    pub event: Option<String>,
    /// Where the stream is: `Last-Event-ID` goes on behind it.
    pub id: String,
    /// JSON, on one line.
    pub data: String,
}

/// Sent at the beginning of a stream and while nothing happens: everything up to here was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// Where the stream is: a revision, or a place within one.
    pub id: EventId,
}
