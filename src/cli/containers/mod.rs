//! `quorate container`: list, inspect and manage containers.

pub(super) mod container;
mod details;
mod stats;
