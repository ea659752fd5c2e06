//! Names of earlier releases, kept so that programs which use them still compile.

use super::ProbeResult;

/// The former name of [`ProbeResult`].
#[deprecated(note = "use `probe::ProbeResult`")]
pub type Seen = ProbeResult;
