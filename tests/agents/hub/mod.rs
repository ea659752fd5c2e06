//! Messages between agents.

mod mailboxes;
mod messages;
mod messages_faults;
