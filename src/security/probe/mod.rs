//! The handshake between a manager that scans a network for runners and a runner that has not joined the cluster yet.
//!
//! ```text
//!  manager (connects)                                      runner (listens until it has joined)
//!     ── TLS 1.3; the runner presents its own key, and neither side trusts the other ──
//!     ProbeHello { versions, nonce }                ──>
//!                                                   <──    ProbeReply { name, token's id or none, nonce }
//!     Prove { HMAC(K, "manager", transcript) }      ──>    verifies it
//!                   verifies it                     <──    Proved { HMAC(K, "runner", transcript, theirs) }
//!     Invite { managers' addresses }                ──>
//!                                                   <──    Taken, then joins like any other runner
//! ```
//!
//! `K` is derived from the hash of the join token's secret, which the runner computes and the managers store. The
//! transcript contains both nonces, the version, the token's id, the runner's name and key, and a secret of the
//! TLS connection ([`crate::channel_binding`]). A runner without a token is recorded as a candidate (not trusted yet).
//! Once an operator has approved its key, a manager connects again, verifies that key, and sends an invitation
//! with a join token for this one runner.
//!
//! # Threat model
//!
//! - *A scanner* learns a listening runner's name, its key and the public half of its token. Without the token's
//!   hash it cannot make the runner accept an invitation. Even with the hash it cannot take over the runner,
//!   which joins over TLS that its token pins to the cluster's CA.
//! - *A fake runner* obtains one HMAC, which is bound to its own connection and useless elsewhere, and becomes a
//!   candidate at most. A proof alone admits no runner: joining still requires the token.
//! - *A man in the middle* has two connections with different secrets, so a proof for one is invalid on the other.
//! - *A runner without a token* has no secret with which to authenticate a manager. It accepts an invitation only
//!   with a token for the CA in its configuration (`probe.ca`, which is public). A forged invitation only makes it
//!   connect to an address where TLS then fails. It checks several invitations concurrently, one per source and
//!   each for a few seconds, and follows only one that leads to a manager. With `probe.trust_first` it follows
//!   the first invitation, so that setting is only for networks without untrusted hosts.
//! - *Approval* applies to a key. A candidate that uses another container's name gets its own record, never that
//!   container's.
//! - *A flood* of the port costs the runner a few concurrent handshakes. Connections are limited in number (in total
//!   and per source), bytes and time, and idle ones are closed first. An attacker who sends data from many sources
//!   can block a scan. One who responds on every address of a network only fills the small, bounded table of candidates.
//!
//! Choosing the addresses and rate of a scan (`control`) and joining itself (`runner`, `session`) are handled elsewhere.

mod answer;
mod connect;
mod dial;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod message;
mod open_engine;
mod proof;
#[cfg(test)]
mod tests;

use std::{io, time::Duration};

pub use self::{
    answer::{Host, Invitation, answer},
    dial::{Opened, ProbeResult, Prober},
};
use crate::{SecurityError, model::Versions, wire::WireError};

/// The versions of the messages that are spoken here.
const PROTOCOL: Versions = Versions::only(1);

/// For a connection to be made, of a scan. In a network nearby it takes milliseconds; a lost first packet is
/// sent again after a second.
const CONNECT: Duration = Duration::from_secs(2);

/// For all that is said over it, on either side.
pub const TALK: Duration = Duration::from_secs(5);

/// Bytes of a message, at most: the longest is an invitation.
const FRAME_BYTES: usize = 16 << 10;

/// Managers in an invitation, at most.
const MAX_MANAGERS: usize = 32;

/// Bytes of a manager's address, at most.
const MAX_ADDRESS_BYTES: usize = 300;

/// Why a talk came to nothing.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// Nobody is there, or the connection broke.
    #[error("nothing responds at that address, or the connection failed")]
    Io(#[from] io::Error),
    /// It took too long.
    #[error("the peer did not complete the handshake within {TALK:?}")]
    Slow,
    /// Another program.
    #[error("the peer is not a runner that is waiting to join")]
    Foreign,
    /// The other side breaks the rules.
    #[error("the peer violated the probe protocol")]
    Garbage(#[source] WireError),
    /// The other side broke them in a way that decodes.
    #[error("unexpected message from the peer: {0}")]
    Unexpected(&'static str),
    /// The versions differ.
    #[error(
        "the peer uses probe protocol version {theirs}, but this side uses version {PROTOCOL}: upgrade the older one"
    )]
    Version {
        /// The other side's.
        theirs: Versions,
    },
    /// Somebody without the token.
    #[error("the peer could not prove that it holds the join token")]
    Unproven,
    /// The key is not the one that was asked for.
    #[error(
        "the runner presented another key than the one that was discovered: scan again, and check who owns the new key"
    )]
    OtherKey,
    /// Nobody needs to approve it.
    #[error("the runner now has a join token and needs no approval: scan again")]
    HasToken,
    /// The other side does not want it.
    #[error("the runner rejected the request: {0}")]
    Refused(&'static str),
    /// Keys and certificates.
    #[error("cannot set up TLS")]
    Security(#[from] SecurityError),
}

impl From<WireError> for ProbeError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Io(error) => Self::Io(error),
            other => Self::Garbage(other),
        }
    }
}
