//! Length-delimited postcard frames over any byte stream.
//!
//! A frame is a big-endian `u32` length, followed by that many bytes of one postcard-encoded value. Connections between
//! managers and those from runners to managers both use this framing. A submodule multiplexes many byte streams over one
//! connection, and [`lasting`] sets the socket options for long-lived connections.
//!
//! Guarantees:
//!
//! - A reader never buffers more than its limit for a frame, and never more than has arrived plus a small increment, so a
//!   length prefix alone cannot force a large allocation.
//! - A frame contains exactly one value. Trailing bytes are an error, as are bytes that cannot be decoded.
//! - End of stream between two frames is a clean close (`None`). Inside a frame it is an error.
//! - After an error the stream is out of sync and must be closed.
//!
//! This module is independent of message types and transports. It does not handle versions, matching responses to requests,
//! timeouts or encryption.

mod framed;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod relayed;
mod socket;
pub mod streams;
#[cfg(test)]
mod tests;

use std::convert::Infallible;

use bytes::{BufMut, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use framed::{FramedReader, FramedWriter};
pub use relayed::RelayedTcp;
pub use socket::{give_up_after, lasting};

/// Bytes of the length in front of every frame.
pub const HEADER: usize = size_of::<u32>();

/// How far a buffer grows ahead of the bytes that have really arrived.
const STEP: usize = 64 << 10;

/// Why a frame could not be sent or received.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The frame is longer than this side allows. When writing, nothing was sent.
    #[error("a frame of {size} bytes is over the limit of {limit}")]
    TooLarge { size: usize, limit: usize },
    /// The bytes of a frame are not the value that was expected.
    #[error("cannot decode a frame")]
    Garbage(#[source] crate::model::DecodeError),
    /// A value decoded, and bytes of its frame were left over.
    #[error("a frame has {0} trailing bytes")]
    Trailing(usize),
    /// A value has no postcard form. Nothing was sent.
    #[error("cannot serialize an outgoing network message; nothing was sent")]
    Encode(#[source] crate::model::EncodeError),
    /// The stream failed, or ended inside a frame (`UnexpectedEof`).
    #[error("the stream failed while sending or receiving a network message")]
    Io(#[source] std::io::Error),
}

impl From<std::io::Error> for WireError {
    fn from(error: std::io::Error) -> Self {
        let kind = error.kind();
        // Rustls words this for programmers, with a link to its manual.
        Self::Io(if kind == std::io::ErrorKind::UnexpectedEof {
            std::io::Error::new(kind, "the other side closed the connection unexpectedly")
        } else {
            error
        })
    }
}

impl WireError {
    /// Whether the other side sent something that no correct peer sends. Such a connection is
    /// worth one log line; a stream that merely broke is not.
    pub fn is_violation(&self) -> bool {
        matches!(
            self,
            WireError::TooLarge { .. } | WireError::Garbage(_) | WireError::Trailing(_)
        )
    }
}

/// Appends one frame holding `value` to `out`.
///
/// # Errors
/// `Encode` when the value has no postcard form, `TooLarge` when it needs more than `limit` bytes;
/// `out` is then as it was.
pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut BytesMut, limit: usize) -> Result<(), WireError> {
    let start = out.len();
    out.put_u32(0);
    let result = postcard::serialize_with_flavor(value, Append(out)).map_err(WireError::Encode);
    let size = out.len() - start - HEADER;
    let limit = limit.min(u32::MAX as usize);
    let result = match result {
        Ok(()) if size > limit => Err(WireError::TooLarge { size, limit }),
        other => other,
    };
    match result {
        // The cast is exact: `size` is at most `limit`, which is at most `u32::MAX`.
        Ok(()) => out[start..start + HEADER].copy_from_slice(&(size as u32).to_be_bytes()),
        Err(_) => out.truncate(start),
    }
    result
}

/// Decodes the body of one frame.
///
/// # Errors
/// `Garbage` or `Trailing` when `body` is not exactly one `T`.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, WireError> {
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(WireError::Trailing(rest.len())),
        Err(error) => Err(WireError::Garbage(error)),
    }
}

/// Reads one frame of at most `limit` bytes and not a byte beyond it, or `None` where the stream
/// ends between frames. For hand-shakes; not safe to cancel. Use [`FramedReader`] for more.
///
/// # Errors
/// As [`WireError`] says.
pub async fn read_frame<T, R>(reader: &mut R, limit: usize) -> Result<Option<T>, WireError>
where
    T: DeserializeOwned,
    R: AsyncRead + Unpin + ?Sized,
{
    let mut header = [0; HEADER];
    // One read tells an end between frames from one inside a header.
    let first = reader.read(&mut header).await?;
    if first == 0 {
        return Ok(None);
    }
    reader.read_exact(&mut header[first..]).await?;
    let size = body_size(header, limit)?;

    let mut body = BytesMut::new();
    while body.len() < size {
        let missing = size - body.len();
        body.reserve(missing.min(STEP));
        if reader.read_buf(&mut (&mut body).limit(missing)).await? == 0 {
            return Err(ended());
        }
    }
    decode(&body).map(Some)
}

/// Writes one frame of at most `limit` bytes and flushes. Not safe to cancel; use
/// [`FramedWriter`] for more than a hand-shake.
///
/// # Errors
/// As [`WireError`] says.
pub async fn write_frame<T, W>(writer: &mut W, value: &T, limit: usize) -> Result<(), WireError>
where
    T: Serialize + ?Sized,
    W: AsyncWrite + Unpin + ?Sized,
{
    let mut frame = BytesMut::new();
    encode(value, &mut frame, limit)?;
    writer.write_all(&frame).await?;
    writer.flush().await?;
    Ok(())
}

/// The size a header announces, if it is allowed.
fn body_size(header: [u8; HEADER], limit: usize) -> Result<usize, WireError> {
    let size = u32::from_be_bytes(header) as usize;
    if size > limit {
        Err(WireError::TooLarge { size, limit })
    } else {
        Ok(size)
    }
}

/// The stream ended inside a frame.
fn ended() -> WireError {
    WireError::Io(std::io::ErrorKind::UnexpectedEof.into())
}

/// Lets postcard append to a buffer that already holds other frames.
struct Append<'a>(&'a mut BytesMut);

impl Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(data);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> Result<(), Infallible> {
        self.0.put_u8(data);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
