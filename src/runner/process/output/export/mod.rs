//! Exports the logs of agents: to the cluster's OTLP collector, and as JSON lines to the runner's standard output.
//!
//! Each of the two destinations has a task that reads the log files from saved [`cursors`], one batch at a time. A destination
//! that is slow or down therefore blocks no agent, and only falls behind. If a log is rotated past its cursor, a note takes the
//! place of the missing lines. A cursor moves after the delivery, so a crash repeats at most one batch.
//!
//! The collector's settings arrive in the session, and are kept only in memory, because they contain secrets.

mod cursors;
mod formats;
mod labels;

use std::{
    io,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use self::cursors::{Backlog, Chunk, Cursors};
pub(crate) use self::labels::LogLabels;
use crate::{
    agents::dirs::Dirs,
    blocking,
    model::{ExportReport, PlacementId, RunnerTelemetry, TelemetrySignal},
    otlp::Exporter,
    process::handle::Launch,
    task::spawn_boxed,
};

/// The time between checks for new lines.
const POLL: Duration = Duration::from_secs(1);

/// Nothing waits for a destination that takes longer than this for one batch.
const SLOW: Duration = Duration::from_secs(2);

/// The pause after standard output has failed.
const REPRINT: Duration = Duration::from_secs(10);

/// The export of all logs of a runner.
#[derive(Debug)]
pub(crate) struct OutputExport {
    dirs: Dirs,
    settings: watch::Sender<Arc<RunnerTelemetry>>,
    collector: Arc<Destination>,
    stdout: Option<Arc<Destination>>,
    /// The results of the collector's export that no manager has been told yet.
    report: Mutex<ExportReport>,
}

impl OutputExport {
    pub fn new(dirs: Dirs, prints: bool) -> Arc<Self> {
        Arc::new(Self {
            settings: watch::Sender::default(),
            collector: Destination::new(&dirs, "otlp.cursor"),
            stdout: prints.then(|| Destination::new(&dirs, "stdout.cursor")),
            report: Mutex::default(),
            dirs,
        })
    }

    /// Exports until the handle is dropped.
    pub fn start(self: &Arc<Self>) -> AbortOnDropHandle<()> {
        let export = self.clone();
        AbortOnDropHandle::new(spawn_boxed(async move {
            tokio::join!(export.follow_settings(), export.print());
        }))
    }

    /// Applies the cluster's settings. Running processes keep their variables.
    pub fn configure(&self, settings: Arc<RunnerTelemetry>) {
        self.settings
            .send_if_modified(|current| std::mem::replace(current, settings) != *current);
    }

    /// Gives a process its `OTEL_*` variables.
    pub fn add_variables(&self, labels: &LogLabels, launch: &mut Launch) {
        labels.add_variables(&self.settings.borrow(), launch);
    }

    /// Follows the log of a process that is about to start, or that was reattached. Blocks.
    pub fn watch(&self, labels: &LogLabels) {
        for destination in self.destinations() {
            lock(&destination.cursors).watch(labels.clone());
        }
    }

    /// Forgets a placement that has left, once the rest of its log is exported. Blocks.
    pub fn release(&self, id: PlacementId) {
        let lost = lock(&self.collector.cursors).release(id);
        lock(&self.report).lost += lost;
        if let Some(stdout) = &self.stdout {
            lock(&stdout.cursors).release(id);
        }
    }

    /// Waits up to `limit` until the logs of the processes that have ended are exported. It does not wait for a destination that
    /// is failing or slow.
    pub async fn flushed(&self, limit: Duration) {
        // The lines stay in the log, and are exported later if this container survives.
        let _ = timeout(limit, join_all(self.destinations().map(|one| one.flushed()))).await;
    }

    /// The results since the last call, if there are any.
    pub fn take_report(&self) -> Option<ExportReport> {
        Some(std::mem::take(&mut *lock(&self.report))).filter(|report| *report != ExportReport::default())
    }

    fn destinations(&self) -> impl Iterator<Item = &Arc<Destination>> {
        [&self.collector].into_iter().chain(&self.stdout)
    }

    async fn follow_settings(&self) {
        let mut changes = self.settings.subscribe();
        loop {
            let settings = changes.borrow_and_update().clone();
            // Outside the `select`, so that two changes cannot overtake each other on blocking threads.
            self.collector.switch(settings.output.is_some(), &self.dirs).await;
            tokio::select! {
                () = self.send(&settings), if settings.output.is_some() => {}
                // The sender is a field of `self`.
                _ = changes.changed() => {}
            }
        }
    }

    async fn send(&self, settings: &RunnerTelemetry) {
        let Some(collector) = settings.output.clone() else {
            return;
        };
        let mut exporter = Exporter::new(collector, TelemetrySignal::Output);
        loop {
            let round = self.collector.read().await;
            if round.has_lines() {
                let sent = exporter.send(formats::batch(&round.chunks, settings));
                let attempt = self.collector.timed(sent).await;
                lock(&self.report).add(attempt.report);
                if let Some(pause) = attempt.retry_in {
                    self.collector.back_off(pause).await;
                    continue;
                }
                let entries = round.chunks.iter().flat_map(|chunk| &chunk.entries);
                lock(&self.report).lost += entries.map(|entry| entry.lost).sum::<u64>();
            }
            self.collector.complete(round).await;
        }
    }

    async fn print(&self) {
        let Some(stdout) = &self.stdout else { return };
        stdout.switch(true, &self.dirs).await;
        loop {
            let round = stdout.read().await;
            let printed = blocking(move || formats::print(&round.chunks, &mut io::stdout()).map(|()| round));
            match stdout.timed(printed).await {
                Ok(round) => stdout.complete(round).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot print the agents' output");
                    stdout.back_off(REPRINT).await;
                }
            }
        }
    }
}

/// One reading of the logs.
struct Round {
    chunks: Vec<Chunk>,
    backlog: Backlog,
    /// The number of flushes that were requested before it began.
    flushes: u64,
}

impl Round {
    fn has_lines(&self) -> bool {
        self.chunks.iter().any(|chunk| !chunk.entries.is_empty())
    }
}

#[derive(Debug, Default)]
struct Progress {
    /// Whether it is turned on, and neither failing nor slow.
    is_healthy: bool,
    requested_flushes: u64,
    /// The `flushes` and the `backlog` of the last round that was delivered.
    served_flushes: u64,
    backlog: Backlog,
}

/// The state of the export to one destination.
#[derive(Debug)]
struct Destination {
    /// It is held while files are read, so only blocking threads may lock it.
    cursors: Mutex<Cursors>,
    progress: watch::Sender<Progress>,
}

impl Destination {
    fn new(dirs: &Dirs, file: &'static str) -> Arc<Self> {
        Arc::new(Self {
            cursors: Mutex::new(Cursors::new(dirs.logs.clone(), file)),
            progress: watch::Sender::default(),
        })
    }

    async fn switch(self: &Arc<Self>, is_on: bool, dirs: &Dirs) {
        self.set_healthy(is_on);
        let (this, dirs) = (self.clone(), dirs.clone());
        let switch = move || match is_on {
            true => lock(&this.cursors).turn_on(&dirs),
            false => lock(&this.cursors).turn_off(),
        };
        blocking(switch).await;
    }

    async fn read(self: &Arc<Self>) -> Round {
        let (this, flushes) = (self.clone(), self.progress.borrow().requested_flushes);
        let (chunks, backlog) = blocking(move || lock(&this.cursors).read()).await;
        Round {
            chunks,
            backlog,
            flushes,
        }
    }

    /// Awaits a delivery, and releases the waiting flushes if it is slow. Later ones wait again after a fast or an empty round.
    async fn timed<T>(&self, delivery: impl Future<Output = T>) -> T {
        let mut delivery = pin!(delivery);
        if let Ok(result) = timeout(SLOW, &mut delivery).await {
            self.set_healthy(true);
            return result;
        }
        self.set_healthy(false);
        delivery.await
    }

    async fn back_off(&self, pause: Duration) {
        self.set_healthy(false);
        sleep(pause).await;
    }

    /// Saves the cursors of a delivered round, and waits until the next one is due.
    async fn complete(self: &Arc<Self>, round: Round) {
        if !round.has_lines() {
            self.set_healthy(true);
        }
        let (this, chunks, flushes) = (self.clone(), round.chunks, round.flushes);
        if !chunks.is_empty() {
            blocking(move || lock(&this.cursors).commit(chunks)).await;
        }
        let (has_caught_up, backlog) = (round.backlog.is_empty(), round.backlog);
        self.progress
            .send_modify(|progress| (progress.served_flushes, progress.backlog) = (flushes, backlog));
        if has_caught_up {
            let mut progress = self.progress.subscribe();
            let _ = timeout(POLL, progress.wait_for(|now| now.requested_flushes > flushes)).await;
        }
    }

    async fn flushed(&self) {
        let mut ticket = 0;
        self.progress.send_modify(|progress| {
            progress.requested_flushes += 1;
            ticket = progress.requested_flushes;
        });
        let mut progress = self.progress.subscribe();
        let mut awaited: Option<Backlog> = None;
        let is_done = |now: &Progress| {
            if now.served_flushes < ticket {
                return !now.is_healthy;
            }
            // A log that still grows is that of a running process, and the export may never catch up with it.
            let awaited = awaited.get_or_insert_with(|| now.backlog.clone());
            awaited.retain(|id, stamp| now.backlog.get(id) == Some(&*stamp));
            awaited.is_empty() || !now.is_healthy
        };
        // The sender is a field of `self`.
        let _ = progress.wait_for(is_done).await;
    }

    fn set_healthy(&self, is_healthy: bool) {
        self.progress.send_if_modified(|progress| {
            std::mem::replace(&mut progress.is_healthy, is_healthy) != is_healthy
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while one is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_flush_waits_for_a_finished_log_but_not_for_one_that_grows() {
        let destination = Arc::new(Destination {
            cursors: Mutex::new(Cursors::new("unused".into(), "cursor")),
            progress: watch::Sender::default(),
        });
        let round = |sizes: &[(u64, u64)]| Round {
            chunks: Vec::new(),
            backlog: Backlog::from_iter(
                sizes
                    .iter()
                    .map(|(id, size)| (PlacementId(*id), Some((*size, UNIX_EPOCH)))),
            ),
            flushes: 1,
        };
        destination.set_healthy(true);
        let mut flushed = pin!(destination.flushed());
        assert!(flushed.as_mut().now_or_never().is_none());
        for size in [10, 20] {
            destination.complete(round(&[(1, size), (2, 5)])).await;
            assert!(flushed.as_mut().now_or_never().is_none());
        }
        destination.complete(round(&[(1, 30)])).await;
        assert!(flushed.now_or_never().is_some());
    }
}
