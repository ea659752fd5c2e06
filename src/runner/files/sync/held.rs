//! A connection to a process, whose output can be read only after the save that follows it.
//!
//! Output is held in two batches. While one waits for its save, the next one is read ahead, so that a later save covers all of it.
//! When both are full, the process's writes to the connection block. The end of the output is held too, because it can complete a
//! response.
//!
//! While saves fail, the response to a read passes if no file has changed during its request. Users can then still see the site,
//! and find the file that is in the way.

use std::{
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use tokio_util::io::poll_read_buf;

use super::{Barrier, exchange::Exchange, upload::Upload};

/// The first size limit of a batch.
const BATCH_BYTES: usize = 128 << 10;

/// The least room for a read.
const READ_BYTES: usize = 4 << 10;

/// The limit doubles whenever a batch fills during a save, so that a download beside a writer needs few saves.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// The bytes by which the limits of all connections may have grown. Each connection has two batches.
static GROWTH: Semaphore = Semaphore::const_new(16 << 20);

#[derive(Default)]
struct Batch {
    bytes: BytesMut,
    /// How the output ends after these bytes.
    end: Option<io::Result<()>>,
    /// When the last of it was read, unless it is empty.
    read_at: Option<Instant>,
}

pub(crate) struct Held<S> {
    connection: S,
    barrier: Arc<Barrier>,
    released: Bytes,
    /// How the output ends after the released bytes.
    end: Option<io::Result<()>>,
    waiting: Option<(Batch, BoxFuture<'static, Result<(), String>>)>,
    next: Batch,
    /// The size of the last batch. The next one gets that much room at once, because growing a buffer copies it.
    last_size: usize,
    has_read_end: bool,
    growth: Vec<SemaphorePermit<'static>>,
    exchange: Exchange,
    upload: Upload,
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
            last_size: 0,
            has_read_end: false,
            growth: Vec::new(),
            exchange: Exchange::default(),
            upload: Upload::default(),
        }
    }

    fn limit(&self) -> usize {
        BATCH_BYTES << self.growth.len()
    }

    /// Adapts the limit to a batch that a save has decided, and to the output that has arrived meanwhile.
    fn resize(&mut self, decided: &Batch) {
        let limit = self.limit();
        if decided.bytes.len() + self.next.bytes.len() < BATCH_BYTES {
            self.growth.clear();
        } else if self.next.bytes.len() >= limit && limit < MAX_BATCH_BYTES {
            self.growth.extend(GROWTH.try_acquire_many(limit as u32));
        }
    }

    fn release(&mut self, batch: Batch, is_saved: bool) {
        self.released = batch.bytes.freeze();
        self.end = batch.end;
        self.exchange.record_output(is_saved);
        self.upload.record_output();
    }

    /// Whether a batch may pass although its save has failed. It is then marked.
    fn excuse(&self, batch: &mut Batch) -> bool {
        let since = self.exchange.read_since;
        since.is_some_and(|since| self.barrier.is_unchanged_since(since))
            && self.exchange.mark_unsaved(&mut batch.bytes)
    }

    /// Replaces a whole HTTP response with an error. Any other output is cut off, which the caller sees as a reset.
    fn withhold(&mut self, batch: &Batch, why: String) {
        match self.exchange.replacement(&batch.bytes) {
            Some(error) => (self.released, self.end) = (error, Some(Ok(()))),
            None => self.end = Some(Err(io::Error::other(why))),
        }
    }
}

impl<S: AsyncRead + Unpin> Held<S> {
    fn read_ahead(&mut self, context: &mut Context<'_>) {
        while !self.has_read_end && self.next.bytes.len() < self.limit() {
            let room = self.limit() - self.next.bytes.len();
            let expected = if self.next.bytes.is_empty() {
                self.last_size
            } else {
                0
            };
            self.next.bytes.reserve((expected + READ_BYTES).min(room));
            let mut buffer = (&mut self.next.bytes).limit(room);
            match poll_read_buf(Pin::new(&mut self.connection), context, &mut buffer) {
                Poll::Pending if self.next.bytes.is_empty() => {
                    // An idle connection keeps no buffer.
                    self.next.bytes = BytesMut::new();
                    return;
                }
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
                let mut batch = mem::take(&mut this.next);
                this.last_size = batch.bytes.len();
                // The batch was read first, so the check covers every write that came before it.
                let is_saved = this.barrier.is_saved();
                if is_saved || this.barrier.is_failing() && this.excuse(&mut batch) {
                    this.growth.clear();
                    this.release(batch, is_saved);
                } else {
                    this.waiting = Some((batch, Box::pin(this.barrier.clone().wait(read_at))));
                }
                continue;
            };
            let saved = ready!(saved.as_mut().poll(context));
            let mut batch = mem::take(batch);
            this.waiting = None;
            this.resize(&batch);
            match saved {
                Err(why) if !this.excuse(&mut batch) => this.withhold(&batch, why),
                saved => this.release(batch, saved.is_ok()),
            }
        }
        let size = this.released.len().min(buffer.remaining());
        // Unlike `advance`, this frees the batch with its last bytes.
        buffer.put_slice(&this.released.split_to(size));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Held<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.upload.poll_ready(&this.barrier, context));
        let sent = Instant::now();
        let written = ready!(Pin::new(&mut this.connection).poll_write(context, bytes))?;
        this.exchange.record_input(&bytes[..written], sent);
        this.upload.record_input(written);
        Poll::Ready(Ok(written))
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

    use super::{super::Witness, *};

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
    async fn a_download_needs_few_saves() {
        let (mut held, mut process, barrier) = connected();
        let mut buffer = vec![0; MAX_BATCH_BYTES];
        let mut received = 0;
        for _ in 0..8 {
            for _ in 0..2 * MAX_BATCH_BYTES / READ_BYTES {
                _ = process.write(&[0; READ_BYTES]).now_or_never();
                received += held.read(&mut buffer).now_or_never().map_or(0, Result::unwrap);
                tokio::task::yield_now().await;
            }
            barrier.record_save(later().await, false);
        }
        assert!(received > MAX_BATCH_BYTES, "{received}");
        assert_eq!(held.limit(), MAX_BATCH_BYTES);
    }

    /// A directory with unsaved writes, and whether one of them came during the request.
    struct Unsaved(bool);

    impl Witness for Unsaved {
        fn is_saved(&self) -> bool {
            false
        }

        fn is_unchanged_since(&self, _: std::time::Instant) -> bool {
            !self.0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_saves_fail_only_a_page_whose_request_wrote_nothing_passes() {
        let page = "HTTP/1.1 200 OK\r\n\r\n";
        let events = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n";
        for (request, response, has_written, passes) in [
            ("GET / HTTP/1.1\r\n\r\n", page, false, true),
            ("HEAD / HTTP/1.1\r\n\r\n", page, false, true),
            ("GET / HTTP/1.1\r\n\r\n", page, true, false),
            ("GET / HTTP/1.1\r\n\r\n", events, false, false),
            ("GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n", page, false, false),
            (
                "GET / HTTP/1.1\r\n\r\nPOST / HTTP/1.1\r\n\r\n",
                page,
                false,
                false,
            ),
            ("POST / HTTP/1.1\r\n\r\n", page, false, false),
        ] {
            let (mut held, mut process, barrier) = connected();
            let witness: Arc<dyn Witness> = Arc::new(Unsaved(has_written));
            barrier.set_witness(Some(Arc::downgrade(&witness)));
            held.write_all(request.as_bytes()).await.unwrap();
            process.write_all(response.as_bytes()).await.unwrap();
            assert!(available(&mut held).is_none());
            barrier.record_failure(later().await, "the quota is full", false);
            let received = available(&mut held).unwrap().unwrap();
            let expected = if passes {
                "HTTP/1.1 200 OK\r\nquorate-unsaved: true\r\n\r\n"
            } else {
                "HTTP/1.1 504 "
            };
            assert!(received.starts_with(expected), "{request}{received}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_continues_unsaved_only_if_its_head_is_marked() {
        for is_marked in [false, true] {
            let (mut held, mut process, barrier) = connected();
            let witness: Arc<dyn Witness> = Arc::new(Unsaved(false));
            barrier.set_witness(Some(Arc::downgrade(&witness)));
            held.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
            for (is_head, part) in [(true, RESPONSE), (false, "the rest")] {
                process.write_all(part.as_bytes()).await.unwrap();
                assert!(available(&mut held).is_none());
                if is_head && !is_marked {
                    barrier.record_save(later().await, false);
                } else {
                    barrier.record_failure(later().await, "the quota is full", false);
                }
                assert_eq!(available(&mut held).unwrap().is_ok(), is_head || is_marked);
            }
        }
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
