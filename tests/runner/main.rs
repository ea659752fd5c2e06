//! A runner against managers that a test plays, frame by frame, over real TLS; and the shim.

mod assessed;
mod details;
mod hangup;
mod joining;
mod manager;
mod played;
mod removed;
mod scripted;
mod sessions;
mod shim;
mod shutdown;
mod strangers;
#[path = "../support/mod.rs"]
mod support;
mod suspended;
