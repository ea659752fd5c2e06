//! Errors, progress bars, input files and units, which both the commands and the code that reads projects use.

pub(crate) mod error;
pub(crate) mod input;
pub(crate) mod progress;
pub(crate) mod units;
