//! The hub's endpoints.

mod input;
mod messages;
mod readers;
