//! `quorate runner`: the small process inside a container that starts and stops its agents.
//!
//! ```text
//!   manager <── session ──> Runner ── list ──> Supervisor ──run/stop─> one task per placement
//!                 │  ^                                                             │   │
//!                 v  └──────────────── latest reports <────────────────────────────┘   v
//!               lease ──────────── may exclusive agents run? ───────> shim process, program
//! ```
//!
//! - A placement is a replica that is assigned to this container. Its program runs under a shim (a small parent process).
//! - The runner connects to any manager, and moves to the next one when that session (connection) fails. Agents are not affected.
//! - Exclusive agents (those that must never run twice at once) run only under a lease: a time-limited permission that
//!   acknowledged heartbeats renew.
//! - The desired state arrives as a complete list of placements, and the observed state is sent as each agent's latest report.
//!   Both are level-triggered, so a lost frame or session only causes a delay.
//! - Stopping an agent stops all processes that it started. Agents outlive a runner that dies or is upgraded for as
//!   long as their lease lasts, and the next runner process reattaches to them.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

mod access;
mod agents;
pub mod bridge;
mod bundles;
mod connection;
mod containers;
mod error;
mod files;
mod hub;
mod isolation;
mod jobs;
mod liveness;
mod ports;
mod process;
mod streams;

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_archive::{self as archive, save_format};
use quorate_http as http;
use quorate_model as model;
use quorate_runtime::{backoff, config, dns, interfaces, machine, otlp, rate_limit, task, wire};
use quorate_security::{self as security, admission, probe};
use tokio::{
    task::JoinError,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    access::{
        identity::{Identity, Managers},
        join_listener::JoinListener,
        token::join_token,
    },
    agents::{
        context::{AgentContext, RunnerServices},
        supervisor::Supervisor,
    },
    connection::{
        link::{Pinned, SigningRequest},
        reports::Reports,
        session::Session,
    },
    containers::{
        drain::ShutdownDrain,
        incarnation::Incarnation,
        inspection::{InspectionSettings, InspectionTask},
        sampler::Sampling,
        termination_log::TerminationLog,
    },
    error::SessionError,
    liveness::{fence::Fence, lease::Lease},
    streams::connections::StreamConnections,
};
pub use self::{
    bundles::cache::remove_bundles, connection::pace, error::RunnerError, ports::install_table, process::exec,
};
use crate::{
    config::RunnerConfig,
    model::{
        ContainerId, HostInfo, IncarnationClaim, Labels, Revision, error_chain,
        session::{Hello, PlacementReport},
    },
    security::{JoinToken, files::claim_dir},
    task::{run_blocking, spawn_boxed},
};

/// The longest grace of an agent when the runner is to end. Docker kills a container 10 s after it told
/// it to stop, and by then the managers must have been told that nothing runs.
const GRACE: Duration = Duration::from_secs(8);

/// How long a runner that exits may take to export its agents' last output.
const LAST_EXPORT: Duration = Duration::from_secs(5);

/// Runs until `shutdown`, then stops the agents, each with its grace, and says goodbye.
///
/// # Errors
/// [`RunnerError`] when it can't begin, or when the managers refuse it for good. The agents have then
/// been stopped.
pub async fn run(config: RunnerConfig, shutdown: CancellationToken) -> Result<(), RunnerError> {
    // The same file as this process's, also when its name was given to a newer version.
    run_with_shim(config, "/proc/self/exe".into(), shutdown).await
}

/// [`run`], with the `quorate` binary at `shim`: for programs that are not that binary themselves.
///
/// # Errors
/// As [`run`].
pub async fn run_with_shim(
    mut config: RunnerConfig,
    shim: PathBuf,
    shutdown: CancellationToken,
) -> Result<(), RunnerError> {
    let dir = config.data_dir.clone();
    claim_dir(&dir)?;
    let held = containers::incarnation::lock(&dir)?;
    let adopted = config.adopted.is_some().then_some(&*dir);
    let last_words = TerminationLog::new(adopted);
    let mut runner = Runner::new(&config, shim, &held).inspect_err(|error| last_words.say(error))?;
    let _reaper = runner.facilities.spawner.reaper();
    let _export = runner.facilities.export.start();
    let _firewall = AbortOnDropHandle::new(spawn_boxed(runner.facilities.firewall.clone().watch()));
    runner.shutdown = shutdown.clone();
    let leaving = ShutdownDrain::after(
        shutdown,
        config.drain_on_stop,
        &runner.reports,
        &runner.facilities,
    );
    runner.drains = leaving.drains.clone();
    let end = runner.run(&mut config, &leaving.stops).await;
    if let Err(error) = &end {
        last_words.say(error);
    }
    if let Some(mut supervisor) = runner.supervisor.take() {
        supervisor.stop_all_within(GRACE).await;
    }
    runner.facilities.dirs.release();
    if end.is_ok() {
        connection::last_session::say_goodbye(&mut runner).await;
    }
    runner.facilities.export.flushed(LAST_EXPORT).await;
    end
}

/// Does what may wait for a file system, where that holds up no worker of the runtime.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match run_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is ending, and this task with it.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// What lives as long as the runner.
struct Runner {
    dir: PathBuf,
    /// Without what is told anew in each session.
    about: Hello,
    managers: Managers,
    facilities: Arc<RunnerServices>,
    lease: Lease,
    reports: Reports,
    looking: InspectionTask,
    sampling: Sampling,
    identity: Option<Identity>,
    start: Incarnation,
    /// The container in which what earlier starts left has been ended.
    swept: Option<ContainerId>,
    /// What it asks managers to sign until one has answered.
    asking: SigningRequest,
    /// There is one while agents may run.
    supervisor: Option<Supervisor>,
    /// No certificate is asked for before this.
    renew_not_before: Instant,
    /// Whether it has given an identity up that the managers did not want.
    anew: bool,
    /// How often it was refused for good since it last had a session.
    refusals: usize,
    /// The last heartbeat. Goes on over sessions, so that no number ever stands for two heartbeats.
    seq: u64,
    /// Cancelled once it is to have its container drained.
    drains: CancellationToken,
    /// Cancelled by the signal to shut down, before any drain.
    shutdown: CancellationToken,
    /// Whether a manager has confirmed the goodbye.
    has_left: bool,
    streams: StreamConnections,
    /// Offers the Docker Engine, once for each container record.
    engine_offer: Option<AbortOnDropHandle<()>>,
}

impl Runner {
    fn new(config: &RunnerConfig, shim: PathBuf, held: &File) -> Result<Self, RunnerError> {
        let root = Path::new("/");
        let mut about = Hello {
            name: config.name.parse().map_err(|e| RunnerError::config("name", e))?,
            // Zero stands for no start at all.
            boot: rand::random_range(1..=u64::MAX),
            start: IncarnationClaim::default(),
            engine_container: config
                .adopted
                .clone()
                .or_else(|| containers::host_info::engine_container(root)),
            engine_proof: None,
            labels: Labels::new(config.labels.clone()).map_err(|e| RunnerError::config("labels", e))?,
            capabilities: containers::host_info::capabilities(),
            resources: containers::host_info::capacity(root, config),
            assessment: None,
            placements: Vec::new(),
            results: Vec::new(),
        };
        let addresses = config.managers.iter().map(ToString::to_string).collect();
        let data = |source| RunnerError::Data {
            path: config.data_dir.clone(),
            source,
        };
        let dir = std::path::absolute(&config.data_dir).map_err(data)?;
        if about.engine_container.is_some() {
            about.engine_proof = containers::engine_proof::leave(&dir);
        }
        let facilities = RunnerServices::new(config, &dir, shim, held, about.resources).map_err(data)?;
        let looks = InspectionSettings {
            root: root.to_owned(),
            dir: dir.clone(),
            state: facilities.state.clone(),
            spawner: facilities.spawner.clone(),
            separation: facilities.separation.clone(),
            other_path: facilities.other_path.clone(),
            firewall: facilities.firewall.state.subscribe(),
            boot: about.boot,
            declared: config.capabilities.clone(),
            machine: config.machine.clone(),
            every: config.assess_every,
        };
        Ok(Self {
            about,
            managers: Managers::load(&config.data_dir, addresses),
            looking: looks.start(),
            sampling: Sampling::start(root.to_owned(), dir.clone()),
            dir,
            lease: Lease::new(Fence::start(&facilities.dirs.lease()).map_err(data)?),
            facilities,
            reports: Reports::new(),
            identity: None,
            start: Incarnation::load(&config.data_dir, held)?,
            swept: None,
            asking: SigningRequest::default(),
            supervisor: None,
            renew_not_before: Instant::now(),
            anew: false,
            refusals: 0,
            seq: 0,
            drains: CancellationToken::new(),
            shutdown: CancellationToken::new(),
            has_left: false,
            streams: StreamConnections::default(),
            engine_offer: None,
        })
    }

    async fn run(
        &mut self,
        config: &mut RunnerConfig,
        shutdown: &CancellationToken,
    ) -> Result<(), RunnerError> {
        self.identity = Identity::load(&self.dir)?;
        let mut join_listener = None;
        while !shutdown.is_cancelled() {
            self.update_join_listener(&mut join_listener, config).await?;
            // By its key it may come back even when its certificate has ended.
            let has_way_in = config.has_join_token() || self.identity.is_some();
            if join_listener.is_some() && (self.managers.are_none() || !has_way_in) {
                // Nothing can be done but to wait.
                tokio::select! {
                    invitation = JoinListener::invitation(&mut join_listener) => self.follow(invitation, shutdown).await,
                    () = shutdown.cancelled() => {}
                }
                continue;
            }
            let before = Instant::now();
            let error = match self.attempt(config, &mut join_listener, shutdown).await? {
                Ok(()) => return Ok(()),
                Err(SessionError::Preferred(manager)) => {
                    self.managers.turn_to(&manager);
                    continue;
                }
                Err(error) => error,
            };
            error.complain(self.managers.current());
            let pause = self
                .managers
                .failed(before.elapsed())
                .map(|drawn| error.pause(drawn));
            if let SessionError::Refused { reason, retry: false } = error
                && !self.may_join_anew(config)?
            {
                self.refusals += 1;
                // The last word is not that of a single manager: one that was removed may still have this runner.
                if self.refusals >= self.managers.all().len().min(2) {
                    return Err(RunnerError::Refused(reason));
                }
            }
            if let Some(pause) = pause {
                tokio::select! {
                    () = sleep(pause) => {}
                    invitation = JoinListener::invitation(&mut join_listener) => self.follow(invitation, shutdown).await,
                    () = shutdown.cancelled() => {}
                }
            }
        }
        Ok(())
    }

    /// Joins if need be, and serves one session. The outer error is for good.
    async fn attempt(
        &mut self,
        config: &mut RunnerConfig,
        join_listener: &mut Option<JoinListener>,
        shutdown: &CancellationToken,
    ) -> Result<Result<(), SessionError>, RunnerError> {
        let ended = self.identity.take_if(|known| known.expired());
        let identity = match self.identity.take() {
            Some(identity) => identity,
            None => match shutdown.run_until_cancelled(self.come_in(config, ended)).await {
                Some(come_in) => match come_in? {
                    Ok(identity) => identity,
                    Err(error) => return Ok(Err(error)),
                },
                None => return Ok(Ok(())),
            },
        };
        *join_listener = None;
        self.supervise(identity.container).await;
        let over = self.serve(config, &identity, shutdown).await;
        if let Err(error) = &over
            && error.needs_token()
            && let Some(Some(joined)) = shutdown.run_until_cancelled(self.rejoin(config, &identity)).await
        {
            self.identity = Some(joined);
            // The error was about the old identity. Open a session with the same manager at once.
            return Ok(Err(SessionError::Preferred(self.managers.current().to_owned())));
        }
        // A renewed one is in place already.
        self.identity.get_or_insert(identity);
        Ok(over)
    }

    async fn join(&mut self, token: &JoinToken) -> Result<Identity, SessionError> {
        let pinned = Pinned::dial(self.managers.current(), token).await?;
        let hello = self.about.clone();
        let managers = self.managers.all();
        pinned
            .enroll(token, managers, hello, &self.dir, &mut self.asking)
            .await
    }

    async fn serve(
        &mut self,
        config: &mut RunnerConfig,
        identity: &Identity,
        shutdown: &CancellationToken,
    ) -> Result<(), SessionError> {
        let session = tokio::select! {
            session = Session::open(self, identity) => session?,
            () = shutdown.cancelled() => return Ok(()),
        };
        // Not before: managers may not want what an earlier start kept (see `may_join_anew`).
        access::token::forget(config);
        tracing::info!(manager = %session.address, container = %identity.container, "the session is open");
        session.serve(shutdown).await
    }

    /// Makes sure that there is somebody to take lists of placements for this container. Agents of another
    /// one, which this runner was before, are stopped first.
    async fn supervise(&mut self, container: ContainerId) {
        if self
            .supervisor
            .as_ref()
            .is_some_and(|s| s.container() == container)
        {
            return;
        }
        if let Some(mut former) = self.supervisor.take() {
            former.stop_all().await;
            self.lease = self.lease.anew();
        }
        let supervisor = Supervisor::new(AgentContext {
            container,
            facilities: self.facilities.clone(),
            lease: self.lease.clone(),
            reports: self.reports.clone(),
            hurry: CancellationToken::new(),
            exiting: CancellationToken::new(),
            shutdown: self.shutdown.clone(),
        });
        self.supervisor = Some(supervisor.await);
    }

    /// What to say for the next session.
    fn hello(
        &mut self,
        assessment: Option<HostInfo>,
        placements: Vec<PlacementReport>,
    ) -> Result<Hello, SessionError> {
        Ok(Hello {
            start: self.start.next()?,
            assessment,
            placements,
            ..self.about.clone()
        })
    }

    /// Managers have admitted this start: the one before it acts no more, and what can't be taken up is ended. Not earlier,
    /// as this directory may be a copy, and its runner's agents may live beside it.
    async fn admitted(&mut self, container: ContainerId, number: Revision) {
        self.refusals = 0;
        if let Err(error) = self.start.admitted(number) {
            tracing::warn!(
                error = error_chain(&error),
                "cannot store this runner process's number; will retry"
            );
        }
        if self.swept != Some(container) {
            let spared = self
                .supervisor
                .as_ref()
                .map(Supervisor::taken_up)
                .unwrap_or_default();
            self.facilities.clone().sweep(container, spared).await;
            self.swept = Some(container);
            let offer = spawn_boxed(streams::engine::offer(self.facilities.clone(), self.dir.clone()));
            self.engine_offer.replace(AbortOnDropHandle::new(offer));
        }
    }
}
