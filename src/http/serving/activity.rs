//! What happens on a connection, and how long it may do without.
//!
//! The head of a request has a bound of its own, from its first byte on, so that nobody holds a connection by sending
//! one byte now and then. Between requests a connection may be silent for much longer: clients keep it to use it again,
//! and must not find it closed just as they do. So it is told before: an HTTP/2 connection by `GOAWAY`, and on one of
//! HTTP/1 the next answer is the last and says `Connection: close`. Only one that is silent for as long again is
//! closed without a word. When all places are taken, silence costs others theirs, and is borne no longer than a head.

use std::{
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Read, ReadBufCursor, Sleep, Timer, Write};
use tokio::{
    sync::Semaphore,
    time::{self, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    close_signal::{CloseMode, CloseSignal},
    server::Limits,
};

/// How long an HTTP/2 connection without requests or traffic can hold up the shutdown.
const LAST_SILENCE: Duration = Duration::from_secs(5);

/// Counts what happens on one connection.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Times that anything came from the client.
    read: AtomicU64,
    /// Times that anything was sent to it.
    written: AtomicU64,
    begun: AtomicU64,
    ended: AtomicU64,
    /// Pieces of answers that last.
    told: AtomicU64,
    /// The number of [`Waiting`] guards.
    waiting: AtomicU64,
    /// Whether the next answer is the last one.
    closing: AtomicBool,
}

impl Activity {
    /// What changes with everything that counts as use: whoever only answers pings does nothing.
    fn so_far(&self) -> [u64; 3] {
        [&self.begun, &self.ended, &self.told].map(|count| count.load(Ordering::Relaxed))
    }

    /// Whether any request is under way.
    pub fn is_answering(&self) -> bool {
        let [begun, ended, _] = self.so_far();
        begun != ended
    }

    /// A piece of an answer that lasts was taken.
    pub fn tell(&self) {
        self.told.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the connection as active until the guard is dropped.
    pub fn wait_for_handler(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting(self)
    }

    /// Ends once nothing has happened for `limit`, while no handler was being waited for.
    pub async fn stalled(&self, limit: Duration) {
        let progress = || (self.waiting.load(Ordering::Relaxed) == 0).then(|| self.so_far());
        unchanged(limit, progress).await;
    }

    /// Ends once no request was under way and no byte was transferred for `limit`.
    async fn silent(&self, limit: Duration) {
        let transfers = || [&self.read, &self.written].map(|count| count.load(Ordering::Relaxed));
        unchanged(limit, || (!self.is_answering()).then(transfers)).await;
    }

    fn note_write(&self, written: Poll<std::io::Result<usize>>) -> Poll<std::io::Result<usize>> {
        if written.is_ready() {
            self.written.fetch_add(1, Ordering::Relaxed);
        }
        written
    }

    /// Whether no other request will be taken after this one, and the client is to be told.
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }
}

/// Ends once `look` has returned the same value for `limit`. `None` counts as a change.
async fn unchanged<T: PartialEq>(limit: Duration, look: impl Fn() -> Option<T>) {
    const CHECKS: u32 = 10;
    let (mut seen, mut checks) = (look(), 0);
    while checks < CHECKS {
        sleep(limit / CHECKS).await;
        let now = look();
        checks = if now.is_some() && now == seen {
            checks + 1
        } else {
            0
        };
        seen = now;
    }
}

/// A wait for a handler that has a time limit of its own.
pub(crate) struct Waiting<'a>(&'a Activity);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request that is under way.
pub(crate) struct UnderWay(Arc<Activity>);

impl UnderWay {
    pub fn begin(activity: &Arc<Activity>) -> Self {
        activity.begun.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }

    pub fn activity(&self) -> &Activity {
        &self.0
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// A connection that records when data is transferred.
pub(crate) struct TrackedConnection<T> {
    stream: T,
    activity: Arc<Activity>,
}

impl<T> TrackedConnection<T> {
    pub fn new(stream: T, activity: &Arc<Activity>) -> Self {
        let activity = Arc::clone(activity);
        Self { stream, activity }
    }

    pub(crate) fn into_inner(self) -> T {
        self.stream
    }
}

impl<T: Read + Unpin> Read for TrackedConnection<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            self.activity.read.fetch_add(1, Ordering::Relaxed);
        }
        read
    }
}

impl<T: Write + Unpin> Write for TrackedConnection<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.activity.note_write(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        self.activity.note_write(written)
    }
}

/// Times the heads of HTTP/1 requests. hyper begins to wait for a head as soon as it has answered the request before,
/// but only what has begun to come can be late.
pub(crate) struct HeadTimer(pub Arc<Activity>);

impl Timer for HeadTimer {
    fn sleep(&self, within: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeadBound {
            activity: Arc::clone(&self.0),
            read: self.0.read.load(Ordering::Relaxed),
            within,
            running: None,
        })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }
}

/// Ends when a head is late.
struct HeadBound {
    activity: Arc<Activity>,
    /// What had come when it was begun to wait for the head.
    read: u64,
    within: Duration,
    running: Option<Pin<Box<time::Sleep>>>,
}

impl Sleep for HeadBound {}

impl Future for HeadBound {
    type Output = ();

    /// Polled whenever something came, and the head is still not whole.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Who connects has something to ask: for the first head silence counts.
        let is_first = self.activity.begun.load(Ordering::Relaxed) == 0;
        let has_begun = self.activity.read.load(Ordering::Relaxed) != self.read;
        if self.running.is_none() && !is_first && !has_begun {
            return Poll::Pending;
        }
        let within = self.within;
        let running = self.running.get_or_insert_with(|| Box::pin(sleep(within)));
        running.as_mut().poll(context)
    }
}

/// How near a connection is to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Open,
    /// It is told with the next answer.
    LastAnswer,
    /// It was told, or can't be.
    Finishing,
}

/// Ends a connection on which nothing happens, and each when the server stops.
pub(crate) struct Watch {
    pub http2: bool,
    pub limits: Limits,
    /// Places for connections.
    pub places: Arc<Semaphore>,
    pub activity: Arc<Activity>,
    pub signal: Arc<CloseSignal>,
}

impl Watch {
    /// Watches until `cut`, or until the connection is cut off.
    pub async fn run(self, cut: CancellationToken, shutdown: CancellationToken) {
        let mut look = interval(self.limits.head.min(self.limits.idle));
        let mut seen = self.activity.so_far();
        let mut since = time::Instant::now();
        let mut stage = Stage::Open;
        let mut stopping = false;
        let mut silence = pin!(self.activity.silent(LAST_SILENCE));
        loop {
            tokio::select! {
                () = cut.cancelled() => return self.signal.send(CloseMode::Cut),
                () = shutdown.cancelled(), if !stopping => {
                    stopping = true;
                    self.signal.send(CloseMode::Finish);
                }
                // The graceful shutdown waits for the answer to a ping, which a client's pooled connection may never send.
                () = &mut silence, if stopping && self.http2 => return self.signal.send(CloseMode::Cut),
                _ = look.tick() => {
                    let now = self.activity.so_far();
                    if now != seen || self.activity.waiting.load(Ordering::Relaxed) > 0 {
                        (seen, since) = (now, time::Instant::now());
                    } else if since.elapsed() >= self.bound(now) {
                        since = time::Instant::now();
                        match self.next(stage, now) {
                            Some(next) => stage = next,
                            None => return self.signal.send(CloseMode::Cut),
                        }
                    }
                }
            }
        }
    }

    fn is_full(&self) -> bool {
        self.places.available_permits() == 0
    }

    /// How long nothing may happen. A request under way is no excuse: whatever answers it has shorter bounds of its
    /// own, and one that hangs all the same must not hold its connection for ever.
    fn bound(&self, [begun, ended, _]: [u64; 3]) -> Duration {
        if begun == ended && self.is_full() {
            self.limits.head
        } else {
            self.limits.idle
        }
    }

    /// Takes a connection on which nothing happened one step further to its end; there is none after the last.
    fn next(&self, stage: Stage, [begun, ended, _]: [u64; 3]) -> Option<Stage> {
        let can_be_told = !self.http2 && begun == ended && !self.is_full();
        match stage {
            Stage::Open if can_be_told => {
                self.activity.closing.store(true, Ordering::Relaxed);
                Some(Stage::LastAnswer)
            }
            Stage::Open | Stage::LastAnswer => {
                self.signal.send(CloseMode::Finish);
                Some(Stage::Finishing)
            }
            Stage::Finishing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::serving::close_signal::Receiver;

    /// Watches a connection that made one request and then none, until it is to end. Gives when it was to be told with
    /// the next answer, when it was asked to finish, and when it was cut off.
    async fn silent(http2: bool, places: usize) -> [Option<Duration>; 3] {
        let (activity, signal) = (Arc::new(Activity::default()), Arc::new(CloseSignal::default()));
        drop(UnderWay::begin(&activity));
        let watch = Watch {
            http2,
            limits: Limits::default(),
            places: Arc::new(Semaphore::new(places)),
            activity: Arc::clone(&activity),
            signal: Arc::clone(&signal),
        };
        tokio::spawn(watch.run(CancellationToken::new(), CancellationToken::new()));
        let began = time::Instant::now();
        let mut receiver = Receiver::default();
        let mut when = [None; 3];
        while when[2].is_none() {
            sleep(Duration::from_secs(1)).await;
            let place = match poll_fn(|context| Poll::Ready(receiver.receive(&signal, context))).await {
                Some(CloseMode::Finish) => 1,
                Some(CloseMode::Cut) => 2,
                None if activity.is_closing() && when[0].is_none() => 0,
                None => continue,
            };
            when[place] = Some(began.elapsed());
        }
        when
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_told_before_it_ends() {
        let idle = Limits::default().idle;
        assert!(idle >= Duration::from_secs(75));
        let [told, finished, cut] = silent(false, 1).await;
        assert!(told >= Some(idle) && finished >= Some(2 * idle) && cut > finished);
        // `GOAWAY` says it at once.
        let [told, finished, cut] = silent(true, 1).await;
        assert!(told.is_none() && finished >= Some(idle) && finished < Some(2 * idle) && cut > finished);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_nobody_a_place() {
        for http2 in [false, true] {
            let [told, finished, _] = silent(http2, 0).await;
            assert!(
                told.is_none() && finished <= Some(3 * Limits::default().head),
                "{finished:?}"
            );
        }
    }
}
