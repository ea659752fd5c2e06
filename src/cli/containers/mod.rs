//! `quorate container`: list, inspect and manage containers.

pub(super) mod container;
mod details;
pub(super) mod inspection;
pub(super) mod machine;
mod stats;
