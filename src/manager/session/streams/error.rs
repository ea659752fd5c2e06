//! Why there is no stream to a container.

use crate::{
    model::ManagerId,
    wire::{WireError, streams::StreamError},
};

/// Why a stream to a container was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Nobody holds its session.
    #[error("the container has no open session: its runner is offline or reconnecting")]
    NoSession,
    /// The session ended while the stream was opened.
    #[error("the container's session closed")]
    SessionEnded,
    /// Something took too long.
    #[error("{0} in time")]
    Late(&'static str),
    /// The connection for streams is over or full.
    #[error(transparent)]
    Connection(#[from] StreamError),
    /// The stream broke before it was answered.
    #[error("the stream failed before a response arrived")]
    Broken(#[source] WireError),
    /// Another manager is not reached.
    #[error("cannot reach manager {id}")]
    Manager {
        /// Which.
        id: ManagerId,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The other end does not want it.
    #[error("{0}")]
    Refused(String),
}
