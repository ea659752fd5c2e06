//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`StateHandle`](super::StateHandle).
#[deprecated(note = "use `control::StateHandle`")]
pub use super::StateHandle as Replica;
