//! The writing half of a connection. The connection's task and the threads of busy streams take turns to use it.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use tokio::{io::AsyncWrite, time::Instant};
use tokio_util::io::poll_write_buf;

pub(super) struct Output {
    io: Pin<Box<dyn AsyncWrite + Send>>,
    /// Frames that the connection has not taken yet.
    pub frames: BytesMut,
    /// Whether the connection has taken bytes that it has not flushed.
    is_unflushed: bool,
    /// When the connection last took bytes.
    pub moved: Instant,
    /// Kept for the connection's task, because another thread may have been the one to meet it.
    failure: Option<String>,
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Output")
    }
}

impl Output {
    pub fn new(io: impl AsyncWrite + Send + 'static) -> Self {
        Self {
            io: Box::pin(io),
            frames: BytesMut::new(),
            is_unflushed: false,
            moved: Instant::now(),
            failure: None,
        }
    }

    /// Whether everything has been sent.
    pub fn is_idle(&self) -> bool {
        self.frames.is_empty() && !self.is_unflushed && self.failure.is_none()
    }

    /// Writes and flushes all frames.
    pub fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), String>> {
        if self.failure.is_none()
            && let Err(error) = ready!(self.poll_write(context))
        {
            self.failure = Some(format!("the connection failed: {error}"));
        }
        Poll::Ready(self.failure.clone().map_or(Ok(()), Err))
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.frames.is_empty() {
            if ready!(poll_write_buf(self.io.as_mut(), context, &mut self.frames))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.is_unflushed = true;
            self.moved = Instant::now();
        }
        if self.is_unflushed {
            ready!(self.io.as_mut().poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    pub fn poll_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(context)
    }
}
