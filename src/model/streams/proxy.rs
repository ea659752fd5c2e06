//! What managers and runners say to each other before the bytes of a call through the proxy flow. `docs/reference/proxy.md` says what holds.

use serde::{Deserialize, Serialize};

use crate::{
    Name, PlacementId, Revision,
    hub::{HubError, ProcessIdentity},
};

/// The largest frame of these, in bytes.
pub const MAX_PROXY_FRAME_BYTES: usize = 4 << 10;

/// Calls that go into one container at a time. Half of them may be for one agent.
pub const PROXIED_IN: u32 = 128;

/// Calls that the agents of one container make at a time. Half of them may be of one agent.
pub const PROXIED_OUT: u32 = 64;

/// What a runner is to connect a stream to. It has no host and no path, so nothing outside the container can be named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyTarget {
    /// A port on the container's loopback.
    Port(u16),
    /// The process of a placement.
    Agent {
        /// Which.
        placement: PlacementId,
        /// The epoch that it has to act under.
        epoch: Revision,
        /// A port on the container's loopback, or else the placement's socket.
        port: Option<u16>,
    },
}

/// What a caller may choose of an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyChoice {
    /// The ordinal of a replica, or else any that runs.
    pub replica: Option<u32>,
    /// One of the ports of its spec, or else the first one.
    pub port: Option<u16>,
}

/// The first frame of a runner whose agent calls another one. The manager answers with `Result<ProxyPeer, ProxyError>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyCall {
    /// Who calls.
    pub stamp: ProcessIdentity,
    /// The name or id of the agent that is called.
    pub agent: Name,
    /// Which replica and port.
    pub choice: ProxyChoice,
}

/// Who is at the other end of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyPeer {
    /// The name of the agent or the container.
    pub name: Name,
    /// The ordinal and the epoch of a replica.
    pub replica: Option<(u32, Revision)>,
    /// The port, where it is no socket.
    pub port: Option<u16>,
}

/// Why a call was not passed on. Nothing of it has reached its target. Variants are only added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProxyError {
    /// It is refused as a message would be: for who calls, or for what is named.
    #[error(transparent)]
    Refused(#[from] HubError),
    /// No process acts for the replica.
    #[error("{0}")]
    NotRunning(String),
    /// Nothing takes connections there.
    #[error("{0}")]
    Unreachable(String),
    /// As many calls are under way as there may be.
    #[error("{0}")]
    Full(String),
    /// No manager holds the session of the container.
    #[error("{0}")]
    NoSession(String),
    /// There is no stream to the container.
    #[error("{0}")]
    NoStream(String),
}
