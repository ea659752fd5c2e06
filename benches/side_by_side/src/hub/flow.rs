//! A window of messages in flight from many senders to one receiver. Both systems are driven by this one loop.
//!
//! A message holds its place in the window until it counts, so senders can't run ahead of the receiver and fill a queue.
//! Each one must arrive: a loss is an error, and no figure.

use std::{
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{PATIENCE, report::Figures};
use crate::workload;

/// A payload begins with the microseconds from the flow's start to its sending, in so many digits.
const STAMP: usize = 16;

/// Numbers messages. No id is given twice, for both systems would drop the second message.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// A payload of 256 bytes. None of them needs an escape in JSON.
pub static PAYLOAD: LazyLock<String> =
    LazyLock::new(|| String::from_utf8_lossy(&workload::value()).into_owned());

/// How messages are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    pub senders: usize,
    /// Messages in flight at most.
    pub window: usize,
    /// Messages of one call.
    pub batch: usize,
}

/// One sender.
pub trait Source: Send + 'static {
    /// Sends a message with this text for each id, and returns once all of them are accepted.
    fn send(&mut self, ids: Vec<String>, text: String) -> impl Future<Output = Result<()>> + Send;
}

/// The receiver.
pub trait Sink: Send + 'static {
    /// Takes messages and tells the flow of them, until that is over.
    fn drain(self, flow: Arc<Flow>) -> impl Future<Output = Result<()>> + Send;
}

/// What the senders and the receiver share.
pub struct Flow {
    began: Instant,
    window: Semaphore,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    sent: usize,
    counted: usize,
    /// Whether `sent` is final.
    is_closed: bool,
    /// Of each message that was received; none while nothing is measured.
    times: Option<Vec<Duration>>,
}

impl Flow {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Messages with these payloads have reached the receiver just now.
    ///
    /// # Errors
    /// One is not what was sent.
    pub fn received<'a>(&self, payloads: impl Iterator<Item = &'a [u8]>) -> Result<()> {
        let (now, mut tally) = (self.began.elapsed(), self.tally());
        for payload in payloads {
            let stamp = payload.strip_suffix(&PAYLOAD.as_bytes()[STAMP..]);
            let sent = stamp.and_then(|stamp| str::from_utf8(stamp).ok()?.parse().ok());
            let sent = Duration::from_micros(sent.context("a message has another payload than was sent")?);
            if let Some(times) = &mut tally.times {
                times.push(now.saturating_sub(sent));
            }
        }
        Ok(())
    }

    /// So many messages are received and, if they are durable, acknowledged.
    pub fn count(&self, messages: usize) {
        self.tally().counted += messages;
        self.window.add_permits(messages);
    }

    /// Whether the last message has been counted.
    pub fn is_over(&self) -> bool {
        let tally = self.tally();
        tally.is_closed && tally.counted >= tally.sent
    }

    async fn send(&self, source: &mut impl Source, messages: usize) -> Result<()> {
        let first = NEXT_ID.fetch_add(messages as u64, Ordering::Relaxed);
        let ids = (first..).take(messages).map(|id| format!("{id:012}")).collect();
        let text = format!(
            "{:0STAMP$}{}",
            self.began.elapsed().as_micros(),
            &PAYLOAD[STAMP..]
        );
        source.send(ids, text).await
    }

    /// Sends until the window is closed, and gives the sender back.
    async fn feed<S: Source>(self: Arc<Self>, mut source: S, batch: usize) -> Result<S> {
        while let Ok(places) = self.window.acquire_many(u32::try_from(batch)?).await {
            places.forget();
            self.tally().sent += batch;
            self.send(&mut source, batch).await?;
        }
        Ok(source)
    }

    /// Stops the senders, and sends one last message. That wakes the receiver, so that it leaves no call behind which would
    /// take the messages of the next row.
    async fn close<S: Source>(&self, mut senders: JoinSet<Result<S>>) -> Result<()> {
        self.window.close();
        let mut last = None;
        while let Some(ended) = senders.join_next().await {
            last = Some(ended.context("a sender panicked")??);
        }
        {
            let mut tally = self.tally();
            (tally.sent, tally.is_closed) = (tally.sent + 1, true);
        }
        self.send(&mut last.context("there is no sender")?, 1).await
    }

    /// Measures for as long as `during` takes, and then until one message at least has been received and counted.
    async fn measure<T>(&self, during: impl Future<Output = Result<T>>) -> Result<(Figures, T)> {
        let (began, before) = (Instant::now(), self.tally().counted);
        self.tally().times = Some(Vec::new());
        let outcome = during.await?;
        let has_figures =
            |tally: &Tally| tally.counted > before && tally.times.iter().flatten().next().is_some();
        let arrival = async || {
            has_figures(&self.tally())
                .then_some(())
                .context("none has arrived")
        };
        super::until("a message", arrival).await?;
        let mut tally = self.tally();
        let per_second = (tally.counted - before) as f64 / began.elapsed().as_secs_f64();
        let times = tally.times.take().unwrap_or_default();
        drop(tally);
        Ok((Figures::of(Some(per_second), times)?, outcome))
    }
}

/// Lets messages flow, and measures them after the warm-up for as long as `during` takes.
///
/// # Errors
/// A call is refused, a message does not arrive, or `during` fails.
pub async fn run<T>(
    sources: Vec<impl Source>,
    sink: impl Sink,
    shape: Shape,
    warmup: Duration,
    during: impl Future<Output = Result<T>>,
) -> Result<(Figures, T)> {
    let flow = Arc::new(Flow {
        began: Instant::now(),
        window: Semaphore::new(shape.window),
        tally: Mutex::default(),
    });
    let (mut senders, mut receiver) = (JoinSet::new(), JoinSet::new());
    receiver.spawn(sink.drain(flow.clone()));
    for source in sources {
        senders.spawn(flow.clone().feed(source, shape.batch));
    }
    let measured = tokio::select! {
        measured = async {
            sleep(warmup).await;
            flow.measure(during).await
        } => measured?,
        Some(ended) = senders.join_next() => {
            ended.context("a sender panicked")??;
            bail!("a sender has ended too soon");
        }
        Some(ended) = receiver.join_next() => {
            ended.context("the receiver panicked")??;
            bail!("the receiver has ended too soon");
        }
    };
    let rest = async {
        flow.close(senders).await?;
        receiver.join_all().await.into_iter().collect::<Result<()>>()
    };
    let ended = timeout(PATIENCE, rest).await;
    let Tally { sent, counted, .. } = *flow.tally();
    ended.with_context(|| format!("only {counted} of {sent} messages have arrived"))??;
    Ok(measured)
}
