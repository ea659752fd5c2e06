//! The messages: postcard in frames of at most [`FRAME_BYTES`](super::FRAME_BYTES).
//!
//! The first of each side begins with its versions and keeps its form for ever, so that another version is
//! told as one.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{FRAME_BYTES, ProbeError};
use crate::{
    model::{Name, Versions},
    wire,
};

/// Random bytes of one side, so that no proof is ever good twice.
pub type Nonce = [u8; 32];

/// The first message of the handshake, sent by the manager.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct ProbeHello {
    pub protocol: Versions,
    pub nonce: Nonce,
}

/// The runner's response to a [`ProbeHello`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum ProbeReply {
    /// The two sides have no protocol version in common. The runner supports these versions.
    Versions(Versions),
    /// The runner's identity.
    Runner {
        /// The negotiated protocol version.
        version: u16,
        /// The name that the runner claims.
        name: Name,
        /// The public id of the runner's join token, if it has one.
        token: Option<u64>,
        nonce: Nonce,
    },
}

/// A message that the manager sends after the [`ProbeReply`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum ProbeFollowUp {
    /// The manager's proof that it knows the runner's join token.
    Prove([u8; 32]),
    /// An invitation to join the cluster.
    Invite {
        /// The managers' session addresses.
        managers: Vec<String>,
        /// A join token for a runner that has none.
        token: Option<String>,
    },
}

/// What the runner says then.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// Its own proof.
    Proved([u8; 32]),
    /// It follows the invitation.
    Taken,
    /// It does not: the manager's proof, or the invitation, is not good.
    Refused(Refusal),
}

/// Why a runner follows no invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The proof is wrong.
    Unproven,
    /// It holds a token and wants a proof, or holds none and was given none.
    Token,
    /// The token is for a CA that is not the one in its configuration.
    OtherCa,
    /// It follows another invitation just now.
    Busy,
    /// The addresses are none.
    Addresses,
}

impl Refusal {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Unproven => "the proof does not match the runner's join token",
            Self::Token => {
                "a runner with a join token requires proof of that token, and a runner without one requires a valid token"
            }
            Self::OtherCa => {
                "the join token is for another cluster: its CA does not match the runner's `probe.ca`"
            }
            Self::Busy => "another invitation is in progress; try again in a few seconds",
            Self::Addresses => "the managers' addresses are not usable",
        }
    }
}

/// Reads the next message.
///
/// # Errors
/// `Io` also at the end of the stream; `Garbage`.
pub async fn read<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T, ProbeError> {
    let message = wire::read_frame(stream, FRAME_BYTES).await?;
    message.ok_or_else(|| ProbeError::Io(std::io::ErrorKind::UnexpectedEof.into()))
}

/// Sends a message.
///
/// # Errors
/// `Io`.
pub async fn write<T: Serialize>(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &T,
) -> Result<(), ProbeError> {
    Ok(wire::write_frame(stream, message, FRAME_BYTES).await?)
}
