//! The frames of a multiplexed connection: nine bytes of head, and a body for some kinds.
//!
//! ```text
//! | kind u8 | stream u32 | number u32 | body |
//! ```
//!
//! | kind | stream | number | body |
//! |---|---|---|---|
//! | settings, first and once | streams that the other side may open | credit that each of them begins with | |
//! | open | its id | bytes of the header | the header |
//! | data | its id | bytes | the bytes |
//! | credit | its id | bytes that may follow | |
//! | end | its id | 0 | |
//! | cut | its id | which ways, and why | |
//! | alive | 0 | 0 | |
//! | close | 0 | bytes of the reason | the reason, text |

use bytes::{BufMut, BytesMut};

/// Bytes of a head.
pub(super) const HEAD: usize = 9;

/// Bytes of data in one frame at most: after that it is another stream's turn.
pub(super) const CHUNK: usize = 16 << 10;

/// Bytes of a stream's header at most.
pub const MAX_HEADER_BYTES: usize = 4 << 10;

/// Bytes of the reason for a close at most.
pub(super) const MAX_REASON: usize = 512;

/// The most credit that a stream can have.
pub(super) const MAX_CREDIT: u32 = 1 << 30;

/// A bit of a cut's number: nothing more is sent.
pub(super) const CUT_SENDING: u32 = 1;

/// A bit of a cut's number: nothing more is read.
pub(super) const CUT_READING: u32 = 2;

/// What no correct peer sends. The connection is closed because of it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// There is no such kind of frame.
    #[error("protocol violation: unknown frame kind {0}")]
    Kind(u8),
    /// A body is longer than its kind allows.
    #[error("protocol violation: {what} of {size} bytes, the limit is {limit}")]
    TooLong {
        /// Of what.
        what: &'static str,
        /// Announced.
        size: u32,
        /// Allowed.
        limit: usize,
    },
    /// A frame without data or credit, which is of no use but to keep this side busy.
    #[error("protocol violation: empty frame for stream {0}")]
    Empty(u32),
    /// The first frame is something else, or a later one is settings.
    #[error("protocol violation: the settings frame was not sent first, or was sent twice")]
    Settings,
    /// More credit than a stream can have.
    #[error("protocol violation: the flow-control credit for stream {0} exceeds the maximum")]
    Credit(u32),
    /// More data than there was credit for.
    #[error("protocol violation: the data on stream {0} exceeds its flow-control credit")]
    Overrun(u32),
    /// A stream's id is not one that it may open, or not greater than the one before.
    #[error("protocol violation: stream {0} was opened with an invalid or out-of-order id")]
    Turn(u32),
    /// A frame for a stream that never was.
    #[error("protocol violation: frame for stream {0}, which was never opened")]
    Never(u32),
    /// Something came after the end of a stream.
    #[error("protocol violation: frame for stream {0} after the end of that stream")]
    AfterEnd(u32),
    /// It opens streams although it is told that there is no room.
    #[error("protocol violation: repeated attempts to open streams beyond the limit")]
    TooManyOpens,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameKind {
    Settings = 1,
    Open,
    Data,
    Credit,
    End,
    Cut,
    Alive,
    Close,
}

/// The reason why a stream was reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResetReason {
    /// The stream was dropped before it was closed.
    Dropped,
    /// The stream was idle for too long.
    Idle,
    /// The receiver had too many open streams.
    Full,
    /// The receiver could not decode the stream's header.
    Header,
}

impl ResetReason {
    fn code(self) -> u32 {
        match self {
            Self::Dropped => 0,
            Self::Idle => 1,
            Self::Full => 2,
            Self::Header => 3,
        }
    }

    /// Codes of later versions count as a plain drop.
    fn of(code: u32) -> Self {
        match code {
            1 => Self::Idle,
            2 => Self::Full,
            3 => Self::Header,
            _ => Self::Dropped,
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Dropped => "the stream was reset by the other side",
            Self::Idle => "the stream was reset: it was idle for too long",
            Self::Full => "the stream was rejected: the other side has too many open streams",
            Self::Header => "the stream was rejected: the other side does not understand its header",
        }
    }
}

/// The head of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub kind: FrameKind,
    pub id: u32,
    pub number: u32,
}

impl Head {
    pub fn new(kind: FrameKind, id: u32, number: u32) -> Self {
        Self { kind, id, number }
    }

    pub fn cut(id: u32, ways: u32, why: ResetReason) -> Self {
        Self::new(FrameKind::Cut, id, ways | why.code() << 8)
    }

    /// Which ways a cut closes, and why.
    pub fn cuts(self) -> (u32, ResetReason) {
        (
            self.number & (CUT_SENDING | CUT_READING),
            ResetReason::of(self.number >> 8),
        )
    }

    pub fn put(self, out: &mut BytesMut) {
        out.put_u8(self.kind as u8);
        out.put_u32(self.id);
        out.put_u32(self.number);
    }

    /// Reads a head; a length that is not allowed is refused before its bytes are awaited.
    pub fn parse(bytes: [u8; HEAD]) -> Result<Self, Violation> {
        let [kind, a, b, c, d, e, f, g, h] = bytes;
        let (id, number) = (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
        let kind = match kind {
            1 => FrameKind::Settings,
            2 => FrameKind::Open,
            3 => FrameKind::Data,
            4 => FrameKind::Credit,
            5 => FrameKind::End,
            6 => FrameKind::Cut,
            7 => FrameKind::Alive,
            8 => FrameKind::Close,
            other => return Err(Violation::Kind(other)),
        };
        let bound = |what, limit| match number as usize > limit {
            true => Err(Violation::TooLong {
                what,
                size: number,
                limit,
            }),
            false => Ok(()),
        };
        match kind {
            FrameKind::Open => bound("a stream header", MAX_HEADER_BYTES)?,
            FrameKind::Data => bound("data", CHUNK)?,
            FrameKind::Close => bound("a close reason", MAX_REASON)?,
            _ => {}
        }
        if matches!(kind, FrameKind::Data | FrameKind::Credit) && number == 0 {
            return Err(Violation::Empty(id));
        }
        Ok(Self { kind, id, number })
    }

    /// Bytes of the body.
    pub fn body(self) -> usize {
        match self.kind {
            FrameKind::Open | FrameKind::Data | FrameKind::Close => self.number as usize,
            _ => 0,
        }
    }
}
