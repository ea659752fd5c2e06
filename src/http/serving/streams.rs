//! The streams of an HTTP/2 connection: their flow control, and an idle timer for each where handlers may be slow.
//!
//! With one timer for the whole connection, a slow request would keep the unread responses of all others alive.

use std::{
    mem,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hyper::{rt::Executor, server::conn::http2};
use hyper_util::rt::TokioTimer;

use super::{
    activity::{Activity, UnderWay},
    repoll::Repoll,
};

/// The bytes of request bodies that a client may send before they are read. The protocol allows no less.
const UNREAD: u32 = (64 << 10) - 1;

/// The streams of a connection with slow handlers. A client queues its other requests, so one page with many assets does not
/// use up its limit on calls. This also bounds the refusals that a client can leave unread.
const SLOW_STREAMS: u32 = 32;

/// The unread bytes of each of these streams. The connection has room for all, so an upload that waits holds up no other.
const UNREAD_OF_STREAM: u32 = 256 << 10;

tokio::task_local! {
    static STREAM: Arc<Activity>;
}

/// The activity of the stream that is being served, if it has an idle timer of its own.
pub(super) fn activity() -> Option<Arc<Activity>> {
    STREAM.try_with(Arc::clone).ok()
}

/// The idle timers of one connection's streams.
#[derive(Debug, Clone)]
pub(super) struct StreamTimers {
    pub connection: Arc<Activity>,
    /// A stream is reset after this time without progress.
    pub limit: Duration,
}

/// The streams that a connection has accepted since its [`InlineStreams`] were last polled.
type Accepted = Arc<Mutex<Vec<BoxFuture<'static, ()>>>>;

/// The streams that run in their connection's task. They end with it.
///
/// All streams of a connection share one lock in h2, so in tasks of their own they would mostly wait for each other.
#[derive(Default)]
pub(super) struct InlineStreams {
    accepted: Accepted,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
    repoll: Repoll,
}

impl InlineStreams {
    /// Polls the connection and its streams.
    pub fn poll_with<C: Future>(
        &mut self,
        mut connection: Pin<&mut C>,
        context: &Context<'_>,
    ) -> Poll<C::Output> {
        let Self {
            accepted,
            running,
            repoll,
        } = self;
        // Starts the accepted streams, and polls those that were woken.
        let mut poll_streams = |context: &mut Context<'_>| {
            let new = mem::take(&mut *accepted.lock().unwrap_or_else(PoisonError::into_inner));
            running.extend(new);
            while running.poll_next_unpin(context) == Poll::Ready(Some(())) {}
        };
        repoll.poll(context, |context| {
            // First the streams whose responses the connection can write, and then those that it has just accepted.
            poll_streams(context);
            let ended = connection.as_mut().poll(context);
            poll_streams(context);
            ended
        })
    }
}

/// Runs a stream that has an idle timer as a task, and any other inline.
#[derive(Clone)]
pub(super) struct Streams(Option<StreamTimers>, Accepted);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let Some(StreamTimers { connection, limit }) = self.0.clone() else {
            // A handler that panics resets only its own stream.
            let stream = AssertUnwindSafe(stream).catch_unwind().map(drop).boxed();
            return self.1.lock().unwrap_or_else(PoisonError::into_inner).push(stream);
        };
        let under_way = UnderWay::begin(&connection);
        tokio::spawn(async move {
            let _waiting = under_way.activity().wait_for_handler();
            let own = Arc::<Activity>::default();
            // Dropping the stream resets it, and releases its response.
            tokio::select! {
                biased;
                () = STREAM.scope(own.clone(), stream) => {}
                () = own.stalled(limit) => tracing::debug!("reset an HTTP/2 stream that made no progress"),
            }
        });
    }
}

pub(super) fn builder(timers: Option<StreamTimers>, inline: &InlineStreams) -> http2::Builder<Streams> {
    let has_slow_handlers = timers.is_some();
    let mut builder = http2::Builder::new(Streams(timers, inline.accepted.clone()));
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10))
        .max_concurrent_streams(256)
        .initial_stream_window_size(UNREAD)
        .initial_connection_window_size(UNREAD)
        .max_header_list_size(32 * 1024);
    if has_slow_handlers {
        builder
            .max_concurrent_streams(SLOW_STREAMS)
            .initial_stream_window_size(UNREAD_OF_STREAM)
            .initial_connection_window_size(SLOW_STREAMS * UNREAD_OF_STREAM)
            .max_header_list_size(64 * 1024)
            .max_send_buf_size(64 * 1024)
            // On a slow link, a ping queues behind the data that is being downloaded.
            .keep_alive_timeout(Duration::from_secs(60));
    }
    builder
}
