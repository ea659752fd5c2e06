//! The `/api/v1/hub` endpoints of the hub (the message broker): send and receive messages, watch topics, and inspect mailboxes
//! (the recipients' queues) and dead letters (undeliverable messages).

pub(super) mod dead_letters;
pub(super) mod keys;
pub(super) mod messages;
pub(super) mod stats;
pub(super) mod traffic;
pub(super) mod watch;
