//! One session: from Hello until it breaks.
//!
//! Whatever arrives or is due is dealt with in one loop, so that nothing here needs a lock. What is to be sent waits in
//! the link, and the loop for nothing: a manager that takes nothing delays no acknowledgement, and is left in time. Agents
//! do not end with a session; only exclusive ones end, with their lease.

mod leaving;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use rustls::ClientConfig;
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::leaving::stopped;
use super::{
    link::{AHEAD, Link, dial},
    list::{IncomingList, ListUpdate},
    pace::{PATIENCE, next_heartbeat},
    reports::{Latest, SentReports, take_counts},
};
use crate::{
    Runner,
    access::{
        ca_cross_check::CaCrossCheck,
        identity::Identity,
        renewal::{Due, Issued, Renewal},
    },
    agents::supervisor::Supervisor,
    containers::{inspection::LatestHostInfo, sampler},
    error::SessionError,
    liveness::boot_instant::BootInstant,
    model::{
        ContainerId, Revision,
        session::{DETAILS_VERSION, FromManager, FromRunner, LIST_PART, spoken},
    },
    process::output::TailUpload,
    security,
    streams::connections::Dialer,
};

/// Heartbeats that wait for their acknowledgement; more than come within any patience.
const MAX_WAITING: usize = 64;

/// A session that is open.
pub(crate) struct Session<'a> {
    runner: &'a mut Runner,
    container: ContainerId,
    link: Link,
    fence_after: Duration,
    /// Heartbeats without an acknowledgement, and when each was sent.
    waiting: VecDeque<(u64, BootInstant)>,
    /// The last acknowledgement, or the opening.
    counted: Instant,
    reports: watch::Receiver<Latest>,
    /// What the manager was told of.
    told: SentReports,
    /// What the runner finds when it looks at its container.
    found: LatestHostInfo,
    samples: sampler::Latest,
    output: TailUpload,
    has_telemetry: bool,
    arriving: IncomingList,
    renewal: Renewal,
    /// The manager's address.
    pub address: String,
    tls: Arc<ClientConfig>,
    /// Tries a manager that is to be preferred, and gives its address if it is reached.
    preferred: JoinSet<Option<String>>,
    /// Set once the runner is to end: stops the agents.
    stopping: Option<JoinHandle<()>>,
}

impl<'a> Session<'a> {
    /// Connects to a manager and introduces this runner.
    pub(crate) async fn open(runner: &'a mut Runner, identity: &Identity) -> Result<Self, SessionError> {
        let tls = security::session_client(&identity.trust, Some(&identity.leaf))?;
        let request = identity.leaf.renewal()?;
        let mut link = Link::open_hedged(&mut runner.managers, &tls).await?;
        let address = runner.managers.current().to_owned();
        let mut reports = runner.reports.watch();
        let mut told = SentReports::default();
        let placements = told.next(&reports.borrow_and_update(), LIST_PART);
        let mut found = runner.looking.found.clone();
        let assessment = found.borrow_and_update().as_deref().cloned();
        let mut hello = runner.hello(assessment, placements)?;
        let dirs = runner.facilities.dirs.clone();
        hello.results = crate::jobs::stored_results(dirs, identity.container).await;
        // The manager's version is not known yet.
        for report in hello.placements.iter_mut().chain(&mut hello.results) {
            *report = report.clone().into_sentences();
        }
        link.send(&FromRunner::Hello {
            protocol: spoken(),
            hello,
        })
        .await?;
        let FromManager::Welcome {
            version,
            container,
            managers,
            fence_after_ms,
            start,
        } = link.answer().await?
        else {
            return Err(SessionError::Unexpected("expected a welcome message"));
        };
        if !spoken().has(version) {
            return Err(SessionError::Unexpected(
                "a protocol version that was not offered",
            ));
        }
        if container != identity.container {
            return Err(SessionError::Unexpected(
                "a welcome message for another container",
            ));
        }
        let mut known = runner.managers.all().to_vec();
        runner.managers.learn(managers);
        if known.len() < 2 {
            known = runner.managers.all().to_vec();
        }
        let opinion = CaCrossCheck {
            own: address.clone(),
            all: known,
            tls: tls.clone(),
            trusted: identity.trust.fingerprint(),
        };
        runner.managers.opened();
        runner.streams.supersede();
        runner.facilities.uplink.begin_session(version);
        runner.admitted(container, start).await;
        runner.lease.open();
        let renew_at = (Instant::now() + identity.renew_in()).max(runner.renew_not_before);
        Ok(Self {
            container,
            link,
            fence_after: Duration::from_millis(fence_after_ms),
            waiting: VecDeque::new(),
            counted: Instant::now(),
            reports,
            told,
            found,
            samples: runner.sampling.latest.clone(),
            output: runner.facilities.tails.connect(),
            has_telemetry: false,
            arriving: IncomingList::default(),
            renewal: Renewal::new(request, renew_at, opinion),
            address,
            tls,
            preferred: JoinSet::new(),
            stopping: None,
            runner,
        })
    }

    /// Serves until the session is over. `Ok` means that the runner is to end, and that its agents
    /// have ended.
    pub(crate) async fn serve(mut self, shutdown: &CancellationToken) -> Result<(), SessionError> {
        let end = self.serve_until_over(shutdown).await;
        if end.as_ref().is_err_and(SessionError::is_transient) {
            let dialer = self.dialer();
            self.runner.streams.detach(&dialer, self.runner.managers.all());
        } else {
            self.runner.streams.close();
        }
        if let Some(stopping) = self.stopping.take() {
            // The agents' own tasks were awaited in it; what failed there was logged.
            let _ = stopping.await;
        }
        end?;
        self.leave().await
    }

    async fn serve_until_over(&mut self, shutdown: &CancellationToken) -> Result<(), SessionError> {
        // The first heartbeat goes at once: exclusive agents wait for its acknowledgement.
        let mut beat_at = Instant::now();
        let (lease, facilities) = (self.runner.lease.clone(), self.runner.facilities.clone());
        let (drains, mut asked_for_drain) = (self.runner.drains.clone(), false);
        loop {
            // Only a lease that began can lapse.
            let held = lease.live();
            let unsent = self.link.unsent;
            // The latest is told once what was said before has gone out.
            let room = self.link.writer.pending() < AHEAD;
            if room && self.told.more {
                self.tell()?;
                continue;
            }
            tokio::select! {
                () = sleep_until(beat_at) => {
                    beat_at = Instant::now() + next_heartbeat();
                    self.beat()?;
                    take_counts(&facilities).try_for_each(|frame| self.link.push(&frame))?;
                }
                frame = self.link.reader.read() => self.take(frame?.ok_or(SessionError::Closed)?)?,
                sent = self.link.writer.flush(), if unsent => {
                    sent?;
                    self.link.unsent = false;
                }
                // The sender lives in the runner.
                _ = self.reports.changed(), if room => self.tell()?,
                Ok(()) = self.found.changed(), if room => self.tell_found()?,
                Ok(()) = self.samples.changed(), if room => self.tell_sample()?,
                Some(chunks) = self.output.next(), if room => {
                    self.link.push(&FromRunner::Output(chunks))?;
                }
                () = lease.ended(), if held => return Err(SessionError::Lapsed(self.fence_after)),
                () = sleep_until(self.counted + PATIENCE) => {
                    return Err(SessionError::Silent { what: "acknowledge a heartbeat", after: PATIENCE });
                }
                due = self.renewal.due() => self.attend(due)?,
                () = facilities.uplink.wanted() => self.link.push(&FromRunner::WantStreams)?,
                Some(Ok(Some(manager))) = self.preferred.join_next(), if self.stopping.is_none() => {
                    return Err(SessionError::Preferred(manager));
                }
                () = drains.cancelled(), if !asked_for_drain => {
                    asked_for_drain = true;
                    self.request_drain()?;
                }
                () = shutdown.cancelled(), if self.stopping.is_none() => self.begin_to_stop(),
                () = stopped(&mut self.stopping) => return Ok(()),
            }
        }
    }

    fn beat(&mut self) -> Result<(), SessionError> {
        self.runner.seq += 1;
        let seq = self.runner.seq;
        let applied = self.runner.supervisor.as_ref().map_or(0, Supervisor::revision);
        // The lease counts from before the sending: later would be later than the truth.
        self.waiting.push_back((seq, BootInstant::now()));
        if self.waiting.len() > MAX_WAITING {
            self.waiting.pop_front();
        }
        self.link.push(&FromRunner::Heartbeat { seq, applied })
    }

    fn tell(&mut self) -> Result<(), SessionError> {
        let news = self.told.next(&self.reports.borrow_and_update(), LIST_PART);
        for mut report in news {
            if self.runner.facilities.uplink.protocol() < DETAILS_VERSION {
                report = report.into_sentences();
            }
            self.link.push(&FromRunner::Report(report))?;
        }
        Ok(())
    }

    fn tell_found(&mut self) -> Result<(), SessionError> {
        let found = self.found.borrow_and_update().as_deref().cloned();
        found.map_or(Ok(()), |found| self.link.push(&FromRunner::Assessed(found)))
    }

    fn tell_sample(&mut self) -> Result<(), SessionError> {
        let sample = *self.samples.borrow_and_update();
        sample.map_or(Ok(()), |sample| self.link.push(&FromRunner::Sample(sample)))
    }

    /// Does what is due for the runner's certificate.
    fn attend(&mut self, due: Due) -> Result<(), SessionError> {
        match due {
            Due::Renewal => {
                self.runner.renew_not_before = self.renewal.ask();
                let csr = self.renewal.request.csr_pem.clone();
                self.link.push(&FromRunner::Renew { csr })
            }
            Due::Issued(issued) => self.keep(issued),
            Due::Outvoted => Err(SessionError::Outvoted),
        }
    }

    /// Keeps a new certificate and goes by it from here on.
    fn keep(&mut self, issued: Issued) -> Result<(), SessionError> {
        let Issued { container, ca, chain } = issued;
        let key = self.renewal.request.key_pem.clone();
        let identity = Identity::keep(&self.runner.dir, container, ca.pem(), chain, key)?;
        tracing::info!(%container, "renewed the certificate");
        let identity = self.runner.identity.insert(identity);
        self.tls = security::session_client(&identity.trust, Some(&identity.leaf))?;
        self.renewal
            .kept(Instant::now() + identity.renew_in(), &ca, self.tls.clone());
        self.link.push(&FromRunner::Renewed)
    }

    fn take(&mut self, frame: FromManager) -> Result<(), SessionError> {
        match frame {
            FromManager::HeartbeatAck { seq } => self.acknowledged(seq),
            FromManager::Lease { fence_after_ms } => {
                self.fence_after = Duration::from_millis(fence_after_ms);
                Ok(())
            }
            FromManager::Spec {
                agent,
                generation,
                spec,
            } => self.arriving.spec(agent, generation, spec),
            FromManager::Input { key, value } => self.arriving.input(key, value),
            FromManager::Checkpoint {
                placement,
                checkpoint,
            } => self.arriving.checkpoint(placement, checkpoint),
            FromManager::Prefetch {
                placement,
                rollout,
                bundles,
            } => {
                if let Some(supervisor) = &mut self.runner.supervisor {
                    supervisor.prefetch(placement, rollout, bundles);
                }
                Ok(())
            }
            FromManager::CarryOver { placement, files } => {
                if let Some(supervisor) = &mut self.runner.supervisor {
                    supervisor.carry_over(placement, files);
                }
                Ok(())
            }
            FromManager::SaveLost { placement } => {
                if let Some(supervisor) = &self.runner.supervisor {
                    supervisor.report_lost_save(placement);
                }
                Ok(())
            }
            FromManager::OutputAck => {
                self.output.acknowledge();
                Ok(())
            }
            FromManager::Prefer { manager } => {
                self.try_manager(manager);
                Ok(())
            }
            FromManager::Desired {
                revision,
                placements,
                last,
            } => {
                let list = self.arriving.part(revision, placements, last)?;
                self.take_list(revision, list.map(ListUpdate::Whole));
                Ok(())
            }
            FromManager::DesiredChanges { revision, changes } => {
                let update = self.arriving.changes(revision, changes)?;
                self.take_list(revision, Some(update));
                Ok(())
            }
            FromManager::Certificate { container, chain } => self.renewal.issued(container, chain),
            FromManager::RenewCertificate => {
                self.renewal.hurry();
                Ok(())
            }
            FromManager::Refused { reason, retry } => Err(SessionError::Refused { reason, retry }),
            FromManager::OpenStreams { ticket } => {
                let dialer = self.dialer();
                self.runner.streams.open(dialer, ticket);
                Ok(())
            }
            FromManager::Managers { addresses } => {
                self.runner.managers.learn(addresses);
                Ok(())
            }
            FromManager::Telemetry(settings) => {
                self.has_telemetry = true;
                self.runner.facilities.export.configure(settings);
                Ok(())
            }
            FromManager::StreamsOpen => Err(SessionError::Unexpected(
                "a response meant for a stream connection",
            )),
            FromManager::Echo { number } if self.link.writer.pending() < AHEAD => {
                self.link.push(&FromRunner::Echo { number })
            }
            // Late it would tell nothing.
            FromManager::Echo { .. } => Ok(()),
            FromManager::Welcome { .. } => Err(SessionError::Unexpected("a second welcome message")),
            FromManager::Admitted { .. } => {
                Err(SessionError::Unexpected("a response meant for a joining manager"))
            }
        }
    }

    fn dialer(&self) -> Dialer {
        Dialer {
            address: self.address.clone(),
            tls: self.tls.clone(),
            container: self.container,
            boot: self.runner.about.boot,
            facilities: self.runner.facilities.clone(),
        }
    }

    /// Puts a list of placements into effect, if it is whole.
    fn take_list(&mut self, revision: Revision, update: Option<ListUpdate>) {
        if !self.has_telemetry {
            self.runner.facilities.export.configure(Arc::default());
        }
        let Some(update) = update else { return };
        match self
            .runner
            .supervisor
            .as_mut()
            .map(|one| one.take(revision, update))
        {
            Some(true) => self.runner.lease.list_taken(),
            _ => self.arriving.note_ignored(),
        }
    }

    /// Looks whether another manager is reached from here. The session goes on meanwhile.
    fn try_manager(&mut self, manager: String) {
        if self.preferred.is_empty() && self.runner.managers.all().contains(&manager) {
            let tls = self.tls.clone();
            self.preferred
                .spawn(async move { dial(&manager, tls).await.ok().map(|_| manager) });
        }
    }

    fn acknowledged(&mut self, seq: u64) -> Result<(), SessionError> {
        let mut sent = None;
        while let Some((_, at)) = self.waiting.front().filter(|(waiting, _)| *waiting <= seq) {
            sent = Some(*at);
            self.waiting.pop_front();
        }
        let Some(sent) = sent else { return Ok(()) };
        self.counted = Instant::now();
        let lapsed = |_| SessionError::Lapsed(self.fence_after);
        self.runner.lease.renew(sent, self.fence_after).map_err(lapsed)
    }
}
