//! The `/api/v1/hub` endpoints: send and receive messages, watch topics, and inspect mailboxes and dead letters.

pub(super) mod dead_letters;
pub(super) mod messages;
pub(super) mod stats;
pub(super) mod watch;
