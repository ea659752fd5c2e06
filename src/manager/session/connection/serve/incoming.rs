//! Handles the frames that a runner sends in an open session.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep, timeout};

use super::{Session, SessionEnd};
use crate::{
    command::Command,
    model::session::{FromManager, FromRunner, PlacementReport},
    session::{Refusal, access::limits::TooMuch, agents::desired, connection::outbox::Waiting, telemetry},
};

/// The timeout for committing a drain or a cut-off, and a goodbye once this manager is stopping.
const LEAVING: Duration = Duration::from_secs(5);

/// The timeout for committing a goodbye and the reports before it. It is long because the runner gives up within seconds.
const GOODBYE: Duration = Duration::from_secs(600);

/// The most frames that are handled together.
const TOGETHER: u64 = 256;

impl Session<'_> {
    /// Handles a frame and those that are already buffered.
    pub(super) async fn take_all(&mut self, frame: FromRunner) -> Result<(), SessionEnd> {
        if self.terms.not_after <= SystemTime::now() {
            return Err(Refusal::for_now("the runner's certificate has expired").into());
        }
        self.heard = Instant::now();
        self.take(frame).await?;
        let mut frames = 1;
        while frames < TOGETHER
            && let Some(frame) = self.channel.reader.buffered()?
        {
            self.take(frame).await?;
            frames += 1;
        }
        let taken = self.channel.reader.taken();
        let more = taken - std::mem::replace(&mut self.taken, taken);
        match self.author.allowance.hear(frames, more) {
            Ok(wait) => self.deaf_until = Some(Instant::now() + wait),
            Err(TooMuch) => return Err(self.cut_off().await),
        }
        Ok(())
    }

    /// Disconnects a runner that exceeds its rate limit, and records the reason in its container.
    async fn cut_off(&mut self) -> SessionEnd {
        let reason = "the runner exceeded its rate limit for too long";
        let cut_off = self.author.cut_off(reason);
        // The session ends even if the entry is not confirmed.
        let _ = timeout(LEAVING, self.author.insist(&cut_off)).await;
        Refusal::for_now(format!("this session was cut off: {reason}")).into()
    }

    async fn take(&mut self, frame: FromRunner) -> Result<(), SessionEnd> {
        match frame {
            FromRunner::Heartbeat { seq, .. } => {
                self.core.roster.note_heartbeat();
                self.core.heartbeats.beat(&self.handle, seq);
                if self.acknowledged == 0 {
                    self.core.heartbeats.hurry();
                }
                Ok(())
            }
            FromRunner::Report(report) => self.report(report),
            FromRunner::Sample(sample) => {
                self.core.samples.take(self.handle.container, &sample);
                Ok(())
            }
            FromRunner::Output(chunks) => {
                let (tails, state) = (self.core.streams.tails(), self.core.consensus.objects());
                Ok(self.output.accept(tails, &state, self.handle.container, chunks)?)
            }
            FromRunner::Dropped { bytes } => {
                telemetry::count_dropped(bytes);
                Ok(())
            }
            FromRunner::Exported(report) => {
                self.telemetry.count_exported(self.handle.container, &report);
                Ok(())
            }
            FromRunner::Assessed(found) => {
                self.assessed.waiting.add(self.handle.container, found);
                Ok(())
            }
            FromRunner::Echo { number } => {
                self.rivalry.waiting.back(number);
                if let Some(trip) = self.echo.back(number, Instant::now()) {
                    self.handle.echoed(trip);
                }
                Ok(())
            }
            FromRunner::Renew { csr } => self.renew(&csr),
            FromRunner::Renewed => {
                self.certified.waiting.keeps();
                Ok(())
            }
            FromRunner::WantStreams => {
                self.handle.streams.ask();
                Ok(())
            }
            FromRunner::Drain => self.drain().await,
            FromRunner::Goodbye => Err(self.leave().await),
            FromRunner::Enroll { .. }
            | FromRunner::JoinManager { .. }
            | FromRunner::Hello { .. }
            | FromRunner::CallsOnly { .. }
            | FromRunner::Streams { .. } => Err(Refusal::for_now("this session is already open").into()),
        }
    }

    fn report(&mut self, report: PlacementReport) -> Result<(), SessionEnd> {
        let state = Arc::clone(&self.core.consensus.objects());
        // This state has every placement that the runner knows, so a report that would not change it needs no entry.
        if !state.report_matters(self.handle.container, &report) || self.reports.waiting.add(report) {
            return Ok(());
        }
        Err(Refusal::for_now("the runner reported more placements than a container can have").into())
    }

    fn renew(&mut self, csr: &str) -> Result<(), SessionEnd> {
        let container = self.handle.container;
        let state = Arc::clone(&self.core.consensus.objects());
        desired::standing(&state, container, self.handle.boot, self.terms.opened)?;
        let certified = &mut self.certified.waiting;
        match certified.renew(self.core, container, &mut self.terms, csr)? {
            Some(chain) => self.push(&FromManager::Certificate { container, chain }),
            None => Ok(()),
        }
    }

    /// Commits the queued reports, without waiting for the report window, and then the command. Otherwise a job that has just
    /// finished would be moved or replaced, and run again.
    async fn propose_after_reports(&mut self, command: Command) {
        self.reports.recall();
        while let Some(reports) = self.reports.waiting.take() {
            self.author.insist(&self.author.report(reports)).await;
        }
        self.author.insist(&command).await;
    }

    /// Drains the container of a runner that is shutting down. After a failure, the runner repeats the request in its next session.
    async fn drain(&mut self) -> Result<(), SessionEnd> {
        let drained = timeout(LEAVING, self.propose_after_reports(self.author.drain())).await;
        let late = |_| Refusal::for_now("the managers did not confirm the drain in time").into();
        drained.map_err(late)
    }

    /// The runner has stopped its agents; they may start elsewhere at once.
    async fn leave(&mut self) -> SessionEnd {
        // New streams must not wait for a runner that has exited.
        self.handle.streams.end();
        let (core, leave) = (self.core, self.author.leave());
        let stopped = async {
            core.shutdown.cancelled().await;
            sleep(LEAVING).await;
        };
        // If the entry is lost, the leader detects the missing heartbeats instead.
        tokio::select! {
            () = self.propose_after_reports(leave) => SessionEnd::Left,
            _ = timeout(GOODBYE, stopped) => Refusal::for_now("the managers did not confirm the runner's shutdown in time").into(),
        }
    }
}
