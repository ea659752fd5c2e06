//! Argument handling that commands share: names, units, input files, confirmation, list options, help and shell completion.

pub(super) mod completion;
pub(super) mod confirm;
pub(super) mod help;
pub(super) mod input;
pub(super) mod listing;
pub(super) mod names;
pub(super) mod removal;
pub(super) mod units;
