//! Accepts and serves HTTP connections: listeners, limits, idle timeouts and graceful shutdown.

mod abort;
mod activity;
mod close_signal;
mod first_bytes;
pub(super) mod hosts;
pub(super) mod idle_timer;
pub(super) mod listener;
mod repoll;
pub(super) mod server;
mod streams;
mod unread;
mod write_coalescing;
