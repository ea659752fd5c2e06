//! A connection to a process, whose output can be read only after the save that follows it.
//!
//! Output is held in two batches. While one waits for its save, the next one is read ahead, so that a later save covers all of it.
//! When both are full, the process's writes to the connection block. The end of the output is held too, because it can complete a
//! response.

use std::{
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tokio_util::io::poll_read_buf;

use super::Barrier;
use crate::http::{Code, Problem};

/// The size limit of a batch, and the steps in which its buffer grows.
const BATCH_BYTES: usize = 128 << 10;
const READ_BYTES: usize = 4 << 10;

/// The cause is left to the replica's status, because it can name files, and the caller may be anyone.
const WITHHELD: &str = "the agent may have handled the request, but its files could not be saved, so its response was withheld; \
     `quorate agent get` shows the cause";

#[derive(Default)]
struct Batch {
    bytes: BytesMut,
    /// How the output ends after these bytes.
    end: Option<io::Result<()>>,
    /// When the last of it was read, unless it is empty.
    read_at: Option<Instant>,
}

/// The position of a connection in an HTTP exchange, as far as its first bytes in each direction show it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// The process spoke last, or nobody has.
    Idle,
    /// The caller has begun a request, and has received nothing since.
    Requested,
    Other,
}

pub(crate) struct Held<S> {
    connection: S,
    barrier: Arc<Barrier>,
    released: Bytes,
    /// How the output ends after the released bytes.
    end: Option<io::Result<()>>,
    waiting: Option<(Batch, BoxFuture<'static, Result<(), String>>)>,
    next: Batch,
    has_read_end: bool,
    turn: Turn,
}

impl<S> Held<S> {
    pub(super) fn new(connection: S, barrier: Arc<Barrier>) -> Self {
        Self {
            connection,
            barrier,
            released: Bytes::new(),
            end: None,
            waiting: None,
            next: Batch::default(),
            has_read_end: false,
            turn: Turn::Idle,
        }
    }

    /// Replaces a whole HTTP response with an error. Any other output is cut off, which the caller sees as a reset.
    fn withhold(&mut self, batch: &Batch, why: String) {
        if self.turn != Turn::Requested || !batch.bytes.starts_with(b"HTTP/1.") {
            self.end = Some(Err(io::Error::other(why)));
            return;
        }
        let (status, body) = (
            Code::OutcomeUnknown.status(),
            Problem::new(Code::OutcomeUnknown, WITHHELD).json().to_string(),
        );
        let response = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        (self.released, self.end) = (response.into(), Some(Ok(())));
    }
}

impl<S: AsyncRead + Unpin> Held<S> {
    fn read_ahead(&mut self, context: &mut Context<'_>) {
        while !self.has_read_end && self.next.bytes.len() < BATCH_BYTES {
            let room = BATCH_BYTES - self.next.bytes.len();
            self.next.bytes.reserve(READ_BYTES.min(room));
            let mut buffer = (&mut self.next.bytes).limit(room);
            match poll_read_buf(Pin::new(&mut self.connection), context, &mut buffer) {
                Poll::Pending => return,
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(end) => (self.next.end, self.has_read_end) = (Some(end.map(drop)), true),
            }
            self.next.read_at = Some(Instant::now());
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Held<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.released.is_empty() {
            match &this.end {
                Some(Ok(())) => return Poll::Ready(Ok(())),
                Some(Err(error)) => return Poll::Ready(Err(io::Error::new(error.kind(), error.to_string()))),
                None => this.read_ahead(context),
            }
            let Some((batch, saved)) = &mut this.waiting else {
                let Some(read_at) = this.next.read_at else {
                    return Poll::Pending;
                };
                let saved = Box::pin(this.barrier.clone().wait(read_at));
                this.waiting = Some((mem::take(&mut this.next), saved));
                continue;
            };
            let (saved, batch) = (ready!(saved.as_mut().poll(context)), mem::take(batch));
            this.waiting = None;
            match saved {
                Ok(()) => {
                    (this.released, this.end, this.turn) = (batch.bytes.freeze(), batch.end, Turn::Idle)
                }
                Err(why) => this.withhold(&batch, why),
            }
        }
        let size = this.released.len().min(buffer.remaining());
        buffer.put_slice(&this.released[..size]);
        this.released.advance(size);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Held<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.turn == Turn::Idle {
            let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
            self.turn = match line.ends_with(b" HTTP/1.1\r") {
                true => Turn::Requested,
                false => Turn::Other,
            };
        }
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
        sync::watch,
        time::advance,
    };

    use super::*;

    const REQUEST: &[u8] = b"POST / HTTP/1.1\r\n\r\n";
    const RESPONSE: &str = "HTTP/1.1 201 Created\r\n\r\n";

    fn connected() -> (Held<DuplexStream>, DuplexStream, Arc<Barrier>) {
        let ((near, process), barrier) = (duplex(READ_BYTES), Barrier::new(watch::Sender::default()));
        (Held::new(near, barrier.clone()), process, barrier)
    }

    /// Reads the output that has been released, without waiting.
    fn available(held: &mut Held<DuplexStream>) -> Option<io::Result<String>> {
        let mut bytes = [0; 1024];
        let read = held.read(&mut bytes).now_or_never()?;
        Some(read.map(|size| String::from_utf8_lossy(&bytes[..size]).into()))
    }

    async fn later() -> Instant {
        advance(Duration::from_millis(1)).await;
        let now = Instant::now();
        advance(Duration::from_millis(1)).await;
        now
    }

    #[tokio::test(start_paused = true)]
    async fn each_part_of_the_output_and_its_end_wait_for_a_later_save() {
        let (mut held, mut process, barrier) = connected();
        process.write_all(b"one").await.unwrap();
        assert!(available(&mut held).is_none());
        let began = later().await;
        process.write_all(b"two").await.unwrap();
        assert!(available(&mut held).is_none());
        barrier.record_save(began, false);
        assert_eq!(available(&mut held).unwrap().unwrap(), "one");
        assert!(available(&mut held).is_none());
        let began = later().await;
        drop(process);
        barrier.record_save(began, false);
        assert_eq!(available(&mut held).unwrap().unwrap(), "two");
        assert!(available(&mut held).is_none());
        barrier.record_save(later().await, false);
        assert_eq!(available(&mut held).unwrap().unwrap(), "");
    }

    #[tokio::test(start_paused = true)]
    async fn held_output_is_bounded() {
        let (mut held, mut process, _barrier) = connected();
        let mut taken = 0;
        for _ in 0..1000 {
            taken += process
                .write(&[0; READ_BYTES])
                .now_or_never()
                .map_or(0, Result::unwrap);
            assert!(available(&mut held).is_none());
            tokio::task::yield_now().await;
        }
        assert!(
            (BATCH_BYTES..=2 * BATCH_BYTES + READ_BYTES).contains(&taken),
            "{taken}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_save_replaces_a_response_and_cuts_off_one_that_has_begun() {
        for has_begun in [false, true] {
            let (mut held, mut process, barrier) = connected();
            held.write_all(REQUEST).await.unwrap();
            if has_begun {
                process.write_all(RESPONSE.as_bytes()).await.unwrap();
                assert!(available(&mut held).is_none());
                barrier.record_save(later().await, false);
                assert_eq!(available(&mut held).unwrap().unwrap(), RESPONSE);
            }
            process.write_all(RESPONSE.as_bytes()).await.unwrap();
            assert!(available(&mut held).is_none());
            barrier.record_failure(later().await, "the quota is full", false);
            let mut rest = String::new();
            assert_eq!(held.read_to_string(&mut rest).await.is_err(), has_begun);
            let is_error = rest.starts_with("HTTP/1.1 504 ") && rest.contains("outcome_unknown");
            assert_eq!((is_error, rest.contains("201")), (!has_begun, false), "{rest}");
        }
    }
}
