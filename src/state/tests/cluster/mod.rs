//! Tests of manager ids and the event log.

pub(super) mod events;
mod managers;
mod reasons;
