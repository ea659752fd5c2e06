//! The life cycle of a runner's connection to this manager: accept, handshake, serve and close.

pub(super) mod accept;
mod channel;
mod end;
pub(super) mod introduction;
pub(super) mod open;
pub(super) mod outbox;
pub(super) mod pacer;
pub(super) mod rebalance;
pub(super) mod registry;
pub(super) mod serve;
mod source;
