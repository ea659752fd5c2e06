//! One open session: reads, writes and reports in one loop, so that nothing here needs a lock.
//!
//! Nothing queues up for a slow runner: acknowledgements and lists are levels, made when what was
//! sent before has gone out. Reading goes on while a write waits, so two sides that both write never
//! wait for each other.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use super::{channel::Channel, end::SessionEnd, open::SessionParams, outbox::Outbox, registry::Handle};
use crate::{
    command::Rejection,
    model::{
        session::{DETACHED_VERSION, FromManager, FromRunner, PlacementReport},
        whole_millis,
    },
    session::{
        Core, Refusal,
        access::{
            certificates::{self, CertificateRenewal},
            limits::TooMuch,
            proposer::RunnerProposer,
        },
        agents::{desired, list::Lists, reports::Reports},
        containers::{
            host_info::{self, PendingHostInfo},
            takeover::TakeoverCheck,
        },
        liveness::echo::Echo,
        tails::TailIntake,
        telemetry::{self, SentTelemetry},
    },
};

/// Without any frame of the runner, which sends a heartbeat each second.
const IDLE: Duration = Duration::from_secs(30);

/// Without any byte of what is to be sent going out.
const WRITE: Duration = Duration::from_secs(10);

/// For a goodbye to be put into the log.
const LEAVING: Duration = Duration::from_secs(5);

/// Frames that are taken together at most.
const TOGETHER: u64 = 256;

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
    ) -> Self {
        Self {
            core,
            handle,
            author,
            lists: Lists::new(terms.version),
            managers: core.managers.subscribe(),
            terms,
            channel,
            reports: Outbox::default(),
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
        loop {
            self.refresh()?;
            let stuck_at = self.stuck_at();
            let deaf_until = self.deaf_until.filter(|until| *until > Instant::now());
            let (key, output_due) = (self.terms.key, self.output.acknowledge_at);
            let Self {
                core,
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
                news.then(|| author.propose(author.report(reports.clone())))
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
                    let frame = frame?.ok_or(SessionEnd::Closed)?;
                    self.take_all(frame).await?;
                }
                () = sleep_until(deaf_until.unwrap_or(stuck_at)), if deaf_until.is_some() => {}
                sent = writer.flush(), if unsent => {
                    sent?;
                    self.sending = None;
                }
                () = sleep_until(output_due.unwrap_or(stuck_at)), if output_due.is_some() && !unsent => {}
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

    /// Prepares what is due to be sent, once what was sent before has gone out.
    fn refresh(&mut self) -> Result<(), SessionEnd> {
        if self.handle.is_replaced() {
            return Err(desired::replaced().into());
        }
        // The welcome and the first list go together.
        if self.channel.writer.pending() > 0 && self.lists.begun() {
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
        if let Some(frame) = self.telemetry.next(self.core, self.terms.version) {
            self.push(&frame)?;
        }
        if !self.lists.under_way() && (self.handle.take_changed() || self.lists.lacks_key) {
            self.begin_list()?;
        }
        while self.channel.writer.pending() < AHEAD
            && let Some(frame) = self.lists.next()
        {
            self.push(&frame)?;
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
        if self.managers.borrow_and_update().has_changed() && self.terms.version >= DETACHED_VERSION {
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

    /// Takes a frame and all that have arrived with it.
    async fn take_all(&mut self, frame: FromRunner) -> Result<(), SessionEnd> {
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

    /// Sends a runner away that says too much, and has its container's record say so.
    async fn cut_off(&mut self) -> SessionEnd {
        let reason = "the runner exceeded its rate limit for too long";
        let cut_off = self.author.cut_off(reason);
        // Unconfirmed, it is sent away all the same.
        let _ = timeout(LEAVING, self.author.insist(&cut_off)).await;
        Refusal::for_now(format!("this session was cut off: {reason}")).into()
    }

    async fn take(&mut self, frame: FromRunner) -> Result<(), SessionEnd> {
        match frame {
            FromRunner::Heartbeat { seq, .. } => {
                self.core.roster.note_heartbeat();
                self.core.heartbeats.beat(&self.handle, seq);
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
        // It was told of all its placements here, or before it came. What would change nothing is worth no entry.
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

    /// The runner is to end. It says so again in its next session.
    async fn drain(&mut self) -> Result<(), SessionEnd> {
        let drained = timeout(LEAVING, self.author.insist(&self.author.drain())).await;
        let late = |_| Refusal::for_now("the managers did not confirm the drain in time").into();
        drained.map(drop).map_err(late)
    }

    /// The runner has stopped its agents; they may start elsewhere at once.
    async fn leave(&mut self) -> SessionEnd {
        let leave = self.author.leave();
        // Unconfirmed, the leader finds its silence, only later.
        match timeout(LEAVING, self.author.insist(&leave)).await {
            Ok(_) => SessionEnd::Left,
            Err(_) => Refusal::for_now("the managers did not confirm the runner's shutdown in time").into(),
        }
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
