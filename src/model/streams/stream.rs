//! What streams into containers are for, and who may open the connection that carries them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ContainerId, OutputQuery, PlacementId, ProxyTarget};

/// What a runner does with a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamService {
    /// Sends back what comes: measures the way to a container.
    Echo,
    /// Answers each [`OutputPull`](crate::OutputPull) with the next lines of a placement's log.
    Logs(OutputQuery),
    /// Runs a command as the agent of a placement runs, or else as the runner's user.
    Exec(Option<PlacementId>),
    /// Connects to a target, and says so with a `Result<(), ProxyError>`. The bytes that follow are that connection's.
    Proxy(ProxyTarget),
    /// The same for the request of an agent. The manager says in a frame who that is, and the runner puts it into the request.
    Call(ProxyTarget),
    /// The same as `Proxy`, for the gateway. These streams have their own limit, and one may carry several requests in turn.
    Gateway(ProxyTarget),
    /// Responds with the resource usage of a placement's processes, if it has any. Runners before 0.3 cannot read this header.
    Usage(PlacementId),
    /// Connects to the Docker Engine at the runner's `engine.socket`. The stream has no idle limit, because events may be rare.
    Engine,
    /// The same as `Proxy`, for another agent's link. The stream has no idle limit, and the target does not see a loopback address.
    Link(ProxyTarget),
    /// The same as `Link`, for an outside client. These streams count against the gateway's limit.
    Tcp(ProxyTarget),
}

/// The resource usage of a placement's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessUsage {
    pub cpu_time_millis: u64,
    pub memory_bytes: u64,
}

impl StreamService {
    /// Whether it is one of the proxy. There may be many of those, and they must leave room for the others.
    pub fn is_proxied(self) -> bool {
        matches!(self, Self::Proxy(_) | Self::Call(_))
    }

    /// Whether it carries a connection that may stay open for days, so that no drain waits for it.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Link(_) | Self::Tcp(_))
    }

    /// Whether it carries a call to a program. Such a stream may finish after its session has closed.
    pub fn is_call(self) -> bool {
        self.is_proxied() || self.is_lasting() || matches!(self, Self::Gateway(_))
    }
}

/// The header of a stream, from manager to manager and from a manager to a runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamHeader {
    /// The container it leads to.
    pub container: ContainerId,
    /// What is to be done with it there.
    pub service: StreamService,
}

/// The first frame on a stream, from the side that accepted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamResponse {
    /// The stream is open. All further data belongs to the service.
    Open,
    /// The manager that received the request does not hold the container's session.
    NoSession,
    /// The stream was rejected.
    Refused {
        /// The reason, as a message for the user.
        reason: String,
    },
}

/// Lets one runner open one connection for streams, once.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTicket(pub [u8; 16]);

impl fmt::Debug for StreamTicket {
    /// Not the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StreamTicket")
    }
}
