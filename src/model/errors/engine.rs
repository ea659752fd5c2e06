//! The error of a request that a user makes of a Docker Engine.

/// Why an engine did not do what it was asked to, in words of our own: its own are in this manager's log. Only after
/// `Unknown` may it have done so.
#[derive(Debug, thiserror::Error)]
pub enum EngineCallError {
    /// It was not reached.
    #[error("cannot reach the engine: {0}")]
    Unreachable(String),
    /// It knows no such thing.
    #[error("the engine cannot find {0}")]
    NotFound(String),
    /// It has that already.
    #[error("the engine already has {0}")]
    Exists(String),
    /// It refuses, as things are.
    #[error(
        "the engine rejected the request for {0}: the network may be predefined or have connected containers"
    )]
    Refused(String),
    /// What it was asked for makes no sense to it.
    #[error(
        "the engine rejected the request for {0} as invalid (the driver may be missing, for example); see this manager's log"
    )]
    Invalid(String),
    /// It tried and failed, or answered nonsense to a question.
    #[error("the engine failed: {0}")]
    Failed(String),
    /// It was asked, and its answer did not come.
    #[error("the outcome is unknown: {0}; list the networks before you try again")]
    Unknown(String),
    /// This manager waits for as many answers as it may, of this engine or of all.
    #[error("too many pending requests from this manager to this engine or to all engines: try again soon")]
    Overloaded,
}
