//! Tests of manager ids, the event log and the wording of stored reasons.

mod backups;
pub(super) mod events;
mod managers;
mod reasons;
mod settings;
