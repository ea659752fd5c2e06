//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`EngineEvent`](super::EngineEvent).
#[deprecated(note = "use `engine::EngineEvent`")]
pub use super::EngineEvent as EngineNews;
