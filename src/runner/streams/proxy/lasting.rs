//! The server's end of a raw TCP connection from a link or an outside client.
//!
//! A pool keeps such connections open for days. So one counts as a call only while it is busy, and an idle one delays neither sleep
//! nor a drain. The runner resets it before the stop signal, because servers such as PostgreSQL would wait for their clients.

use std::{
    io,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::{Instant, sleep},
};

use super::Endpoint;
use crate::{http::proxy::splice_lasting, wire::streams::Stream};

/// A connection is idle after this long without traffic, if the server has sent the last bytes.
const QUIET: Duration = Duration::from_millis(250);

/// The same if the client has. It may be waiting for a response, or its protocol may have none.
const UNANSWERED: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Traffic {
    has_moved: AtomicBool,
    is_unanswered: AtomicBool,
    /// Whether the server's bytes wait for a slow client.
    is_blocked: AtomicBool,
    moved: Notify,
}

impl Traffic {
    fn note(&self, is_from_client: bool) {
        self.is_unanswered.store(is_from_client, Ordering::Relaxed);
        if !self.has_moved.swap(true, Ordering::Relaxed) {
            self.moved.notify_one();
        }
    }

    async fn until_idle(&self) {
        let mut last = Instant::now();
        loop {
            sleep(QUIET).await;
            if self.has_moved.swap(false, Ordering::Relaxed) || self.is_blocked.load(Ordering::Relaxed) {
                last = Instant::now();
            } else if !self.is_unanswered.load(Ordering::Relaxed) || last.elapsed() >= UNANSWERED {
                return;
            }
        }
    }

    async fn until_busy(&self) {
        while !self.has_moved.load(Ordering::Relaxed) {
            self.moved.notified().await;
        }
    }
}

/// The stream to the client.
struct Metered<'a, S>(S, &'a Traffic);

impl<S: AsyncRead + Unpin> AsyncRead for Metered<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        self.1.note(true);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.1.note(false);
        let written = Pin::new(&mut self.0).poll_write(context, bytes);
        self.1.is_blocked.store(written.is_pending(), Ordering::Relaxed);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Carries bytes until the connection ends, or its process is to stop.
pub(super) async fn carry(
    stream: Stream,
    server: impl AsyncRead + AsyncWrite,
    endpoint: &Endpoint,
) -> io::Result<()> {
    stream.set_idle_limit(Duration::MAX);
    let traffic = Traffic::default();
    let drained = async {
        loop {
            let call = endpoint.activity.incoming(true);
            traffic.until_idle().await;
            drop(call);
            if endpoint
                .draining
                .run_until_cancelled(traffic.until_busy())
                .await
                .is_none()
            {
                return;
            }
        }
    };
    tokio::select! {
        carried = splice_lasting(Metered(stream, &traffic), server) => carried,
        () = drained => Ok(()),
        () = endpoint.stopping.cancelled() => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, duplex},
        time::timeout,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_not_idle_while_a_slow_client_holds_up_the_response() {
        let traffic = Traffic::default();
        let (near, mut client) = duplex(4);
        let mut stream = Metered(near, &traffic);
        let waited = async {
            assert!(timeout(2 * UNANSWERED, traffic.until_idle()).await.is_err());
            client.read_exact(&mut [0; 8]).await.unwrap();
            timeout(3 * QUIET, traffic.until_idle()).await.unwrap();
        };
        tokio::join!(stream.write_all(&[0; 8]), waited).0.unwrap();
    }
}
