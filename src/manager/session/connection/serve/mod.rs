//! One open session: reads, writes and reports in one loop, so that nothing here needs a lock.
//!
//! Nothing queues up for a slow runner: acknowledgements and lists are levels, made when what was
//! sent before has gone out. Reading goes on while a write waits, so two sides that both write never
//! wait for each other.

mod incoming;
mod resume;

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt, future::FusedFuture, poll};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

pub(super) use self::resume::HelloReports;
use super::{
    channel::Channel, end::SessionEnd, open::SessionParams, outbox::Outbox, pacer::Turn, registry::Handle,
};
use crate::{
    command::Rejection,
    model::{
        session::{FromManager, PlacementReport},
        whole_millis,
    },
    session::{
        Core, Refusal,
        access::{
            certificates::{self, CertificateRenewal},
            proposer::RunnerProposer,
        },
        agents::{desired, list::Lists, lost_saves::LostSaves, reports::Reports},
        containers::{
            host_info::{self, PendingHostInfo},
            takeover::TakeoverCheck,
        },
        liveness::echo::Echo,
        tails::TailIntake,
        telemetry::SentTelemetry,
    },
};

/// Without any frame of the runner, which sends a heartbeat each second.
const IDLE: Duration = Duration::from_secs(30);

/// Without any byte of what is to be sent going out.
const WRITE: Duration = Duration::from_secs(10);

/// Bytes of a list that wait to go out, about: an acknowledgement is never behind more.
const AHEAD: usize = 256 << 10;

pub(in crate::session) fn stopping() -> Refusal {
    Refusal::for_now("this manager is stopping")
}

/// An open session.
pub(in crate::session) struct Session<'a> {
    core: &'a Core,
    handle: Arc<Handle>,
    author: RunnerProposer,
    terms: SessionParams,
    channel: Channel,
    reports: Outbox<Reports>,
    /// The hello's reports, until they are compared with the state.
    unchecked: Option<Vec<PlacementReport>>,
    assessed: Outbox<PendingHostInfo>,
    rivalry: Outbox<TakeoverCheck>,
    certified: Outbox<CertificateRenewal>,
    echo: Echo,
    output: TailIntake,
    telemetry: SentTelemetry,
    /// The heartbeat that was acknowledged last.
    acknowledged: u64,
    /// The lease that the runner goes by.
    lease: Duration,
    lists: Lists,
    lost_saves: LostSaves,
    managers: watch::Receiver<Vec<String>>,
    heard: Instant,
    /// Bytes that were read so far.
    taken: u64,
    /// Nothing is read before: the runner said more than it may.
    deaf_until: Option<Instant>,
    /// While something is to be sent: when it last got on, and how many bytes were left then.
    sending: Option<(Instant, usize)>,
}

impl<'a> Session<'a> {
    pub(in crate::session) fn new(
        core: &'a Core,
        handle: Arc<Handle>,
        author: RunnerProposer,
        terms: SessionParams,
        channel: Channel,
        reports: HelloReports,
    ) -> Self {
        let (deferred, unchecked) = match reports {
            HelloReports::Checked(deferred) => (deferred, None),
            HelloReports::Unchecked(all) => (Reports::default(), Some(all)),
        };
        Self {
            core,
            handle,
            author,
            lists: Lists::default(),
            lost_saves: LostSaves::default(),
            managers: core.managers.subscribe(),
            terms,
            channel,
            reports: Outbox::new(deferred),
            unchecked,
            assessed: Outbox::default(),
            rivalry: Outbox::default(),
            certified: Outbox::default(),
            echo: Echo::default(),
            output: TailIntake::default(),
            telemetry: SentTelemetry::default(),
            acknowledged: 0,
            lease: Duration::ZERO,
            heard: Instant::now(),
            taken: 0,
            deaf_until: None,
            sending: None,
        }
    }

    /// Serves until the session is over.
    pub(in crate::session) async fn run(mut self) -> SessionEnd {
        let Err(end) = self.serve().await;
        match &end {
            SessionEnd::Refused(refusal) => self.channel.farewell(&refusal.clone().into()).await,
            SessionEnd::Left => self.channel.close().await,
            _ => {}
        }
        end
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, SessionEnd> {
        self.welcome()?;
        if let Some(frame) = self.channel.early.take() {
            self.take_all(frame).await?;
        }
        let core = self.core;
        let mut queued = pin!(core.first_lists.turn().fuse());
        let mut turn = queued.as_mut().now_or_never();
        loop {
            if turn.is_some() {
                let abandoned = self.check_hello();
                if !abandoned.is_empty() {
                    // Other sessions must not wait for the log entry.
                    drop(turn.take());
                    self.renew_abandoned(&abandoned).await?;
                    queued.set(core.first_lists.turn().fuse());
                }
            }
            self.refresh(turn.take())?;
            let stuck_at = self.stuck_at();
            let deaf_until = self.deaf_until.filter(|until| *until > Instant::now());
            let (key, output_due) = (self.terms.key, self.output.acknowledge_at);
            let Self {
                handle,
                author,
                channel: Channel { reader, writer, .. },
                reports,
                assessed,
                rivalry,
                certified,
                managers,
                ..
            } = self;
            let unsent = writer.pending() > 0;
            let report = |reports: &Vec<_>| {
                let state = core.consensus.objects();
                let matters = |report| state.report_matters(handle.container, report);
                let news = reports.iter().any(matters);
                news.then(|| author.propose_reports(reports.clone(), core.reports.clone()))
            };
            let assess = |found: &_| {
                let news = host_info::news(&core.consensus.objects(), handle.container, handle.boot, found);
                news.map(|news| author.propose(news))
            };
            let expose = |rival: &u64| Some(author.propose(author.expose(*rival)));
            let certify = |ca: &_| {
                let news = certificates::news(&core.consensus.objects(), handle.container, key, *ca);
                news.map(|news| author.propose(news))
            };
            tokio::select! {
                frame = reader.read(), if deaf_until.is_none() => {
                    let mut handling = pin!(self.take_all(frame?.ok_or(SessionEnd::Closed)?));
                    if poll!(&mut handling)?.is_pending() {
                        // The frame needs a log entry. Leave the queue meanwhile, so that other sessions do not wait for it.
                        if !queued.is_terminated() {
                            queued.set(core.first_lists.turn().fuse());
                        }
                        handling.await?;
                    }
                }
                () = sleep_until(deaf_until.unwrap_or(stuck_at)), if deaf_until.is_some() => {}
                sent = writer.flush(), if unsent => {
                    sent?;
                    self.sending = None;
                }
                () = sleep_until(output_due.unwrap_or(stuck_at)), if output_due.is_some() && !unsent => {}
                granted = &mut queued => turn = Some(granted),
                () = handle.woken() => {}
                Ok(()) = managers.changed(), if !unsent => managers.mark_changed(),
                rejection = reports.run(report) => return Err(over(&rejection).into()),
                rejection = assessed.run(assess) => return Err(over(&rejection).into()),
                rejection = rivalry.run(expose) => return Err(over(&rejection).into()),
                rejection = certified.run(certify) => return Err(over(&rejection).into()),
                () = sleep_until(stuck_at) => self.check_stuck()?,
                () = core.shutdown.cancelled() => return Err(stopping().into()),
            }
        }
    }

    /// When it is time to look whether the runner is stuck.
    fn stuck_at(&mut self) -> Instant {
        self.note_progress();
        let idle = self.heard + IDLE;
        self.sending.map_or(idle, |(at, _)| idle.min(at + WRITE))
    }

    fn check_stuck(&mut self) -> Result<(), SessionEnd> {
        if self.heard.elapsed() >= IDLE {
            return Err(SessionEnd::Stuck("the runner is unresponsive"));
        }
        self.note_progress();
        match self.sending {
            Some((at, _)) if at.elapsed() >= WRITE => {
                Err(SessionEnd::Stuck("the runner is not reading the data sent to it"))
            }
            _ => Ok(()),
        }
    }

    fn note_progress(&mut self) {
        let left = self.channel.writer.pending();
        self.sending = match self.sending {
            _ if left == 0 => None,
            Some((at, before)) if left >= before => Some((at, before)),
            _ => Some((Instant::now(), left)),
        };
    }

    fn welcome(&mut self) -> Result<(), SessionEnd> {
        let managers = self.core.consensus.status().managers;
        self.lease = self.core.consensus.objects().liveness().windows.self_stop;
        self.push(&FromManager::Welcome {
            version: self.terms.version,
            container: self.handle.container,
            managers: managers
                .into_values()
                .map(|manager| manager.info.session)
                .collect(),
            fence_after_ms: whole_millis(self.lease),
            start: self.terms.start,
        })
    }

    /// Queues the frames that are due, once the earlier ones are sent. The first list needs a `turn`.
    fn refresh(&mut self, turn: Option<Turn<'_>>) -> Result<(), SessionEnd> {
        if self.handle.is_replaced() {
            return Err(desired::replaced().into());
        }
        if !self.lists.begun() {
            let (state, handle) = (self.core.consensus.objects(), &self.handle);
            desired::standing(&state, handle.container, handle.boot, self.terms.opened)?;
        }
        if self.channel.writer.pending() > 0 && turn.is_none() {
            return Ok(());
        }
        let (seq, lease) = self.handle.lease();
        if seq > self.acknowledged {
            self.acknowledged = seq;
            if lease != self.lease {
                self.lease = lease;
                self.push(&FromManager::Lease {
                    fence_after_ms: whole_millis(lease),
                })?;
            }
            self.push(&FromManager::HeartbeatAck { seq })?;
        }
        if let Some(frame) = self.telemetry.next(self.core) {
            self.push(&frame)?;
        }
        let may_begin = turn.is_some() || self.lists.begun() && !self.lists.under_way();
        if may_begin && (self.handle.take_changed() || self.lists.lacks_key) {
            self.begin_list()?;
        }
        while self.channel.writer.pending() < AHEAD
            && let Some(frame) = self.lists.next()
        {
            self.push(&frame)?;
        }
        // The runner must know the placement first.
        if self.lists.begun() && !self.lists.under_way() {
            let frames = self
                .lost_saves
                .frames(&self.core.consensus.objects(), self.handle.container);
            frames.iter().try_for_each(|frame| self.push(frame))?;
        }
        let signs = self.core.keyring.ca().fingerprint();
        if self.terms.ca != Some(signs) {
            self.terms.ca = Some(signs);
            self.push(&FromManager::RenewCertificate)?;
        }
        if let Some(ticket) = self.handle.streams.due() {
            self.push(&FromManager::OpenStreams { ticket })?;
        }
        if self.output.take_acknowledgement() {
            self.push(&FromManager::OutputAck)?;
        }
        if self.managers.borrow_and_update().has_changed() {
            let addresses = self.managers.borrow().clone();
            self.push(&FromManager::Managers { addresses })?;
        }
        if let Some(manager) = self.handle.take_preferred() {
            self.push(&FromManager::Prefer { manager })?;
        }
        // Heartbeats wake this loop often enough. Behind nothing else, or what waits before it would count.
        if self.channel.writer.pending() == 0
            && self.acknowledged > 0
            && let Some(number) = self.echo.due(Instant::now())
        {
            self.push(&FromManager::Echo { number })?;
        }
        Ok(())
    }

    /// Begins to send the list of placements if it is another one than before.
    fn begin_list(&mut self) -> Result<(), SessionEnd> {
        let id = self.handle.container;
        let state = Arc::clone(&self.core.consensus.objects());
        desired::standing(&state, id, self.handle.boot, self.terms.opened)?;
        self.handle.has_read(&state);
        self.lists.begin(&state, id, &self.core.keyring);
        if self.lists.lacks_spec {
            return Err(
                Refusal::for_now("this manager has not received the cluster's latest key yet").into(),
            );
        }
        let rival = state
            .container(id)
            .and_then(|container| container.starts.rival.as_ref());
        if let Some(rival) = rival.filter(|rival| self.rivalry.waiting.is_news(rival)) {
            let number = self.echo.at_once(Instant::now());
            self.rivalry.waiting.ask(rival, number);
            self.push(&FromManager::Echo { number })?;
        }
        Ok(())
    }

    fn push(&mut self, frame: &FromManager) -> Result<(), SessionEnd> {
        Ok(self.channel.writer.push(frame)?)
    }
}

/// Reports and assessments are only rejected when another start of the runner has come, or the container
/// is gone; its next hello shows which.
fn over(rejection: &Rejection) -> Refusal {
    Refusal::for_now(rejection.to_string())
}
