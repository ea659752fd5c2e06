//! Multiplexes many byte streams over one connection, with per-stream, credit-based flow control.
//!
//! [`Mux::new`] takes any bidirectional byte stream. Either side can open a stream, with a header that states its purpose,
//! and the other side accepts it. A [`Stream`] implements `AsyncRead` and `AsyncWrite`.
//!
//! Guarantees:
//!
//! - Unread data causes backpressure on the sender: a stalled reader blocks only its own stream, and uses no more memory than
//!   its window. The total size of a connection's windows is limited.
//! - Streams with data to send are served round-robin, 16 KiB at a time.
//! - Each direction is closed independently (`shutdown`). A stream that is dropped before it is closed is reset, and the
//!   other side gets an error, so truncated data is never mistaken for complete data.
//! - An idle stream is reset after a timeout. A connection is closed when it has had no streams for some time, or when the
//!   other side is unresponsive or stops reading.
//! - Memory use is limited for any input, and a protocol violation closes the connection with a reason.
//!
//! The `yamux` crate (0.13.10) was evaluated first. In it, a reset stream and a broken connection read like a clean close, a
//! stream that is dropped after a write leaves the other side waiting for credit indefinitely, and small frames use several
//! times the window in memory.
//!
//! This module does not authenticate the other side or interpret the data.

mod driver;
mod flow;
mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use std::{
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Notify,
    time::Instant,
};

use self::{frame::ResetReason, table::Table};
pub use self::{
    frame::{MAX_HEADER_BYTES, Violation},
    stream::Stream,
};

/// A limit for the send buffer of TLS below a [`Mux`]. With rustls's 64 KiB, the heads of a batch's frames would need a packet of their own.
pub const TLS_BUFFER: usize = 72 << 10;

/// Which side of a connection this is. Both may open streams; their ids are odd here and even there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// This side dialled.
    Dialled,
    /// This side was called.
    Called,
}

impl Role {
    fn other(self) -> Self {
        match self {
            Self::Dialled => Self::Called,
            Self::Called => Self::Dialled,
        }
    }

    /// The id of the first stream that this side opens.
    fn first(self) -> u32 {
        match self {
            Self::Dialled => 1,
            Self::Called => 2,
        }
    }
}

/// What a connection may cost this side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Streams of the other side at a time. With none it may open none.
    pub incoming: u32,
    /// Streams of this side at a time; the other side may allow fewer.
    pub outgoing: u32,
    /// What the other side may send on a new stream before anything is read, in bytes.
    pub window: u32,
    /// What it may be at most, for who reads as fast as the other side sends.
    pub widest: u32,
    /// What all windows may be together, in bytes. No less than each stream's first one.
    pub bytes: u32,
    /// Without any stream.
    pub idle: Duration,
    /// Without any byte on a stream, in either direction.
    pub stream_idle: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            incoming: 64,
            outgoing: 64,
            window: 32 << 10,
            widest: 512 << 10,
            bytes: 8 << 20,
            idle: Duration::from_secs(60),
            stream_idle: Duration::from_secs(300),
        }
    }
}

/// Why there is no stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The connection is over.
    #[error("the stream connection is closed: {0}")]
    Closed(Arc<str>),
    /// As many as there may be are open.
    #[error("all {0} streams of the connection are in use; try again when some have closed")]
    TooMany(u32),
    /// The header is too long.
    #[error("a stream header of {0} bytes is over the limit of {MAX_HEADER_BYTES}")]
    Header(usize),
    /// The header has no form on the wire.
    #[error("cannot encode a stream header")]
    Encode,
}

/// What the connection's task, its streams and its owner share.
#[derive(Debug)]
struct Shared {
    table: Mutex<Table>,
    /// There is something to send, or the connection is over.
    send: Notify,
    /// A stream was opened by the other side, its settings arrived, or the connection is over.
    changed: Notify,
    /// The task has ended.
    gone: Notify,
}

impl Shared {
    /// A panic while it is held would leave the table whole: nothing in it panics.
    fn with<T>(&self, act: impl FnOnce(&mut Table) -> T) -> T {
        act(&mut self.table.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Ends the connection, if it has not ended before.
    fn close(&self, reason: &str, tell: bool) {
        let mut woken = Vec::new();
        self.with(|table| table.close(reason, tell, &mut woken));
        woken.into_iter().for_each(std::task::Waker::wake);
        self.changed.notify_waiters();
        self.send.notify_one();
    }

    /// Asks until there is an answer, each time something changed.
    async fn until<T>(&self, mut ask: impl FnMut(&mut Table) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // From here on no change is missed.
            changed.as_mut().enable();
            if let Some(answer) = self.with(&mut ask) {
                return answer;
            }
            changed.await;
        }
    }
}

/// A connection with streams. Dropping it closes the connection and cuts its streams.
#[derive(Debug)]
pub struct Mux {
    shared: Arc<Shared>,
}

impl Mux {
    /// Begins, over a connection on which nothing else is said any more. Needs a runtime.
    pub fn new<T>(io: T, role: Role, limits: Limits) -> Self
    where
        T: AsyncRead + AsyncWrite + Send + 'static,
    {
        let shared = Arc::new(Shared {
            table: Mutex::new(Table::new(role, limits, Instant::now())),
            send: Notify::new(),
            changed: Notify::new(),
            gone: Notify::new(),
        });
        tokio::spawn(driver::run(io, shared.clone(), limits));
        Self { shared }
    }

    /// Opens a stream. Waits only for the first word of the other side.
    ///
    /// # Errors
    /// [`StreamError`]. Whether the other side takes the stream shows when it is used.
    pub async fn open<T: Serialize + ?Sized>(&self, header: &T) -> Result<Stream, StreamError> {
        self.open_leaving(header, 0).await
    }

    /// As [`Self::open`], where `spare` places are left for others afterwards.
    ///
    /// # Errors
    /// [`StreamError`].
    pub async fn open_leaving<T: Serialize + ?Sized>(
        &self,
        header: &T,
        spare: u32,
    ) -> Result<Stream, StreamError> {
        let header = postcard::to_vec(header).map_err(|_| StreamError::Encode)?;
        let header = Bytes::from(header);
        let opened = self
            .shared
            .until(|table| table.open(&header, spare, Instant::now()));
        let id = opened.await?;
        self.shared.send.notify_one();
        Ok(Stream::new(self.shared.clone(), id))
    }

    /// The next stream that the other side opens. One whose header is no `T` is refused, and the next awaited:
    /// a later version may know headers that this one does not.
    ///
    /// # Errors
    /// `Closed`.
    pub async fn accept<T: DeserializeOwned>(&self) -> Result<(T, Stream), StreamError> {
        loop {
            let (id, header) = self.shared.until(Table::accept).await?;
            let mut stream = Stream::new(self.shared.clone(), id);
            match super::decode(&header) {
                Ok(header) => return Ok((header, stream)),
                Err(_) => stream.leave(ResetReason::Header),
            }
        }
    }

    /// Why the connection is over, if it is.
    pub fn ended(&self) -> Option<Arc<str>> {
        self.shared
            .with(|table| table.ended().map(|end| end.reason.clone()))
    }

    /// Whether a stream is open.
    pub fn is_used(&self) -> bool {
        self.shared.with(|table| table.streams() > 0)
    }

    /// Resets the streams that were marked with [`Stream::mark_expendable`].
    pub fn reset_expendable(&self) {
        let mut woken = Vec::new();
        self.shared
            .with(|table| table.reset(|flow| flow.expendable, ResetReason::Dropped, &mut woken));
        woken.into_iter().for_each(std::task::Waker::wake);
        self.shared.send.notify_one();
    }

    /// Ends the connection and its streams, and tells the other side why.
    pub fn close(&self, reason: &str) {
        self.shared.close(reason, true);
    }

    /// Waits until the connection is over, its last word said or given up, and tells why it ended.
    pub fn closed(&self) -> impl Future<Output = Arc<str>> + Send + 'static {
        let shared = self.shared.clone();
        async move {
            let reason = shared
                .until(|table| table.ended().map(|end| end.reason.clone()))
                .await;
            // Kept for a later call.
            shared.gone.notified().await;
            shared.gone.notify_one();
            reason
        }
    }
}

impl Drop for Mux {
    fn drop(&mut self) {
        self.close("the connection is no longer needed");
    }
}
