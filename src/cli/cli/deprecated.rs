//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`CliCommand`](super::CliCommand).
#[deprecated(note = "use `cli::CliCommand`")]
pub use super::CliCommand as Noun;
