//! Isolates agents from the runner and from each other: users, privileges, CPU and memory limits, and GPUs.

pub(super) mod account;
pub(super) mod confinement;
pub(super) mod gpus;
pub(super) mod groups;
pub(super) mod level;
pub(super) mod limits;
pub(super) mod memory_watch;
mod own_users;
pub(super) mod user_db;
pub(crate) mod view;
