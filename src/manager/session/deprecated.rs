//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`SessionRegistry`](super::SessionRegistry).
#[deprecated(note = "use `session::SessionRegistry`")]
pub type Roster = super::SessionRegistry;
