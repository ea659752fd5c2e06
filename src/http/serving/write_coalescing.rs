//! Answers that are ready together leave an HTTP/2 connection in one write.
//!
//! Requests end in batches: one round of consensus answers many of them. Each request is a task, and wakes its connection when it
//! ends. Tokio runs the task that was woken last before all others, so the connection would write each answer by itself, with a
//! system call and a packet for each. So it first goes to the end of the queue, behind the requests that are ready.
//!
//! It waits for no time and for no request that is not ready.
//!
//! Where a stream takes vectored writes, h2 also writes at once after each body of 256 bytes or more. Elsewhere it copies bodies of
//! up to 1 KiB together. So it is given a stream that takes none.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

use super::activity::Activity;

/// Lets the requests of one connection run before it.
#[derive(Debug, Default)]
pub(in crate::http) struct Gather {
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
pub(in crate::http) struct Unvectored<T>(BufWriter<T>);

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
