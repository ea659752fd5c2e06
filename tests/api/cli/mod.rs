//! The command line, against a real manager.

mod dashboard;
pub(super) mod everyday;
mod exit_codes;
mod files;
mod namespaces;
mod wrong_place;
