//! Coalesces the responses that are ready at the same time into one write on an HTTP/2 connection.
//!
//! Requests finish in batches, because one consensus round completes many of them. Where each request is a task, it wakes its
//! connection when it finishes. Tokio runs the most recently woken task first, so the connection would write each response
//! separately, with one system call and one packet each. To avoid that, it first yields to the end of the run queue, behind the
//! ready requests.
//!
//! The connection never waits for a timer, or for a request that is not ready.
//!
//! If a stream supports vectored writes, h2 also writes immediately after each body of 256 bytes or more. Otherwise it copies
//! bodies of up to 1 KiB into one buffer. It is therefore given a stream without vectored writes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

use super::activity::Activity;

/// Lets the requests of one connection run before it.
#[derive(Debug, Default)]
pub(crate) struct Gather {
    has_yielded: bool,
}

impl Gather {
    /// Ready when it is the connection's turn. That is at least every second time, and always while no request is under way.
    pub fn poll_turn(&mut self, activity: &Activity, context: &Context<'_>) -> Poll<()> {
        self.has_yielded = !self.has_yielded && activity.is_answering();
        if self.has_yielded {
            // A task that wakes itself is queued last.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

/// A stream without vectored writes. Its buffer joins what h2 then writes apart: a larger body, and the frames before it.
pub(crate) struct Unvectored<T>(BufWriter<T>);

impl<T: AsyncWrite> Unvectored<T> {
    pub fn new(stream: T) -> Self {
        Self(BufWriter::new(stream))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Unvectored<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Unvectored<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
