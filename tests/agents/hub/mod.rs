//! Messages between agents.

mod keys;
mod mailboxes;
mod messages;
mod messages_faults;
mod sleep;
