//! The hub's endpoints.

mod input;
pub(super) mod messages;
mod readers;
