//! Queues TLS handshakes, so that a crowd of new connections delays neither other work nor other sources.
//!
//! A handshake takes a few hundred microseconds of processor time, in two steps: the response to the client's hello, and the
//! check of the client's reply. When a manager dies, thousands of runners connect to the others at once. If all were served
//! together, all would finish late, time out and connect again, and the process's other work would wait behind them.
//!
//! So all handshakes run on one thread, and only a few steps are runnable at a time. Second steps have their own queue, so a
//! handshake that has begun does not wait for new ones. Each source has only a few places in either queue.

use std::{
    io,
    sync::{Arc, LazyLock},
    task::Poll,
    time::{Duration, Instant},
};

use futures::poll;
use tokio::{
    io::Interest,
    net::TcpStream,
    runtime::{Builder, Runtime},
    sync::{Semaphore, SemaphorePermit},
    task::yield_now,
};
use tokio_rustls::{Accept, TlsAcceptor, server::TlsStream};
use tokio_util::task::AbortOnDropHandle;

use super::ConnectionPermit;

/// Steps of one kind that are in the line at a time: enough that it is never empty, and few to wait behind.
const AT_ONCE: usize = 4;

/// The thread on which handshakes are done. Connections stay with the runtime that has accepted them. Where the system gives no
/// thread, they are done among everything else.
static THREAD: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let thread = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("handshakes")
        .build();
    thread
        .inspect_err(
            |error| tracing::warn!(%error, "cannot start the TLS handshake thread; using the shared threads"),
        )
        .ok()
});

/// The turns at one port. Strangers can't take those of others.
#[derive(Debug, Default)]
pub struct Handshakes {
    /// Of sources from which somebody known came lately.
    known: Arc<Turns>,
    strangers: Arc<Turns>,
    longest_wait: Option<Duration>,
}

/// Turns for steps of handshakes.
#[derive(Debug)]
pub(super) struct Turns {
    first: Semaphore,
    next: Semaphore,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            first: Semaphore::new(AT_ONCE),
            next: Semaphore::new(AT_ONCE),
        }
    }
}

impl Turns {
    async fn wait(&self, has_begun: bool) -> io::Result<SemaphorePermit<'_>> {
        let turns = if has_begun { &self.next } else { &self.first };
        // They are never closed.
        turns.acquire().await.map_err(io::Error::other)
    }
}

impl Handshakes {
    /// Creates queues that reject a connection whose first step has waited for `longest_wait`.
    ///
    /// Use it where clients retry. Under overload, the oldest connection is about to time out, so without this limit each
    /// handshake would begin and none would finish.
    pub fn with_longest_wait(longest_wait: Duration) -> Self {
        Self {
            longest_wait: Some(longest_wait),
            ..Self::default()
        }
    }

    /// Performs the handshake of a connection when its turn comes. The caller must set a timeout.
    ///
    /// # Errors
    /// When the connection is closed, it has waited too long, or the handshake fails.
    pub async fn accept(
        &self,
        permit: &ConnectionPermit,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let all = if permit.is_known() {
            &self.known
        } else {
            &self.strangers
        };
        // A silent client costs no TLS state.
        heard(Some(&stream)).await?;
        let begin_by = self.longest_wait.map(|wait| Instant::now() + wait);
        let steps = shake_hands(
            permit.turns().clone(),
            all.clone(),
            begin_by,
            acceptor.accept(stream),
        );
        match &*THREAD {
            Some(thread) => AbortOnDropHandle::new(thread.spawn(steps))
                .await
                .map_err(io::Error::other)?,
            None => steps.await,
        }
    }
}

/// Does each step when it is its turn, among those of its source and among all.
async fn shake_hands(
    of_source: Arc<Turns>,
    all: Arc<Turns>,
    begin_by: Option<Instant>,
    mut handshake: Accept<TcpStream>,
) -> io::Result<TlsStream<TcpStream>> {
    let mut has_begun = false;
    loop {
        // A silent client holds no turn. Only reads can block, because our messages fit into the socket's buffer.
        heard(handshake.get_ref()).await?;
        let _of_source = of_source.wait(has_begun).await?;
        let _of_all = all.wait(has_begun).await?;
        if !has_begun && begin_by.is_some_and(|latest| Instant::now() >= latest) {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "too many handshakes are waiting",
            ));
        }
        // A step never suspends, so on one thread the turns would always be free, and the runtime's single queue would decide
        // the order. Yielding with the turns held moves the other connections from that queue into these.
        yield_now().await;
        // The client may have given up meanwhile.
        heard(handshake.get_ref()).await?;
        if let Poll::Ready(done) = poll!(&mut handshake) {
            return done;
        }
        has_begun = true;
    }
}

/// Waits until the other side has said something, and has not gone.
async fn heard(stream: Option<&TcpStream>) -> io::Result<()> {
    // There is none when the handshake is over.
    let Some(stream) = stream else { return Ok(()) };
    if stream.ready(Interest::READABLE).await?.is_read_closed() {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    Ok(())
}

#[cfg(test)]
#[path = "handshakes_tests.rs"]
mod tests;
