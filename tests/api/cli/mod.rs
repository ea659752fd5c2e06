//! The command line, against a real manager.

pub(super) mod everyday;
mod exit_codes;
mod files;
mod wrong_place;
