//! How a session ends.

use std::fmt;

use crate::{session::Refusal, wire::WireError};

/// How a session ended.
#[derive(Debug)]
pub(in crate::session) enum SessionEnd {
    /// The runner closed it.
    Closed,
    /// The connection failed, or the runner sent nonsense.
    Broken(WireError),
    /// The runner left for good.
    Left,
    /// The runner is silent or takes nothing.
    Stuck(&'static str),
    /// This side ended it.
    Refused(Refusal),
}

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the runner closed the connection"),
            Self::Broken(WireError::Io(error)) => write!(f, "the connection failed: {error}"),
            Self::Broken(error) => write!(f, "{error}"),
            Self::Left => f.write_str("the runner shut down"),
            Self::Stuck(how) => f.write_str(how),
            Self::Refused(refusal) => f.write_str(&refusal.reason),
        }
    }
}

impl From<WireError> for SessionEnd {
    fn from(error: WireError) -> Self {
        Self::Broken(error)
    }
}

impl From<Refusal> for SessionEnd {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
