//! The manager side of sessions. A session is a runner's connection to one manager.
//!
//! The manager sends the list of placements (the replicas that the container should run), and the runner sends status reports,
//! heartbeats and the tails of its agents' output. A second connection carries streams, checkpoints (agents' saved state) and calls
//! to the hub (the message broker).
//!
//! ```text
//!  runner ──TLS──> accept ──no certificate──> admit: Enroll, JoinManager (one response, then close)
//!                    │
//!                    └──a runner's certificate──> open: Connect, Report, Welcome
//!                                                   │
//!       log <── reports, one proposal at a time ── serve ──> list, when placements changed
//!    leader <── one batch per manager ───────── heartbeats     ^ one task watches the state and
//!       └───── recorded ──> HeartbeatAck                      │ wakes the affected sessions
//!
//!  runner ──TLS──> accept ──a ticket──> streams: flow-controlled bytes; calls: checkpoints, the hub
//! ```
//!
//! A ticket is a short-lived, single-use credential for the second connection. The runner receives it over its session.
//!
//! Guarantees:
//!
//! - This module makes no decisions. A runner's messages become commands, and what it receives is read from the
//!   current state: a placement list that is superseded before sending starts is never sent.
//! - A heartbeat is acknowledged only after the leader has recorded it for failure detection and a quorum has confirmed
//!   the leader, and only if it comes from the runner process that is recorded in the leader's state.
//! - A session's first placement list comes from a state in which the session is open. When many sessions open together, their
//!   first lists are sent in turn, and heartbeats are acknowledged meanwhile. A runner that only reconnects then renews its lease
//!   before any of its placements is looked up.
//! - A container has one session with one manager. A later session, with any manager, closes the earlier one.
//!   `state` decides which runner process may open a session.
//! - A client without a certificate may send one request of at most 64 KiB, within 5 seconds of connecting. It receives one
//!   response, and then the connection is closed.
//! - One runner's traffic does not affect others. Messages that are not about a placement in its container are dropped
//!   before they are proposed, and all others are rate-limited.
//! - A session holds at most one list, one batch of reports and an hour of resource usage samples in memory. A runner that does
//!   not read what is sent to it is disconnected.
//!
//! Failure detection (the leader's control loops) and scheduling are handled elsewhere.

mod access;
mod agents;
mod connection;
mod containers;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hub;
mod liveness;
mod streams;
mod tails;
mod telemetry;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::streams::Failures;
use self::{
    access::limits::RunnerLimitsTable,
    agents::report_window::ReportWindow,
    connection::pacer::Pacer,
    liveness::{fan_in::FanIn, heartbeats::Heartbeats},
};
pub use self::{
    connection::{accept::CONNECTIONS, registry::SessionRegistry},
    containers::{location::FindRunner, samples::Samples},
    liveness::fan_in::Count,
    streams::{MeasureError, Measured, OpenError, Streams, proxy::Destination},
};
use crate::{
    admission::Complaints,
    blobs::Blobs,
    consensus::{Consensus, Status},
    hub::Hub,
    model::{RunnerTelemetry, session::FromManager},
    peers::Peers,
    saves::{Batcher, InlineSaves},
    security::Keyring,
    task::SpawnBoxed,
};

/// What sessions stand on.
pub struct Deps {
    /// State and proposals.
    pub consensus: Consensus,
    /// The way to the leader, for heartbeats.
    pub peers: Peers,
    /// Counts heartbeats while this manager leads.
    pub count: Count,
    /// Looks for runners in containers, through engines.
    pub find_runner: FindRunner,
    /// Signs runners' certificates.
    pub keyring: Arc<Keyring>,
    /// Of the session port: a client certificate is optional.
    pub tls: Arc<rustls::ServerConfig>,
    /// Where runners' samples are kept.
    pub samples: Arc<Samples>,
    /// Where open sessions are noted.
    pub roster: Arc<SessionRegistry>,
    /// Where the bytes of checkpoints are.
    pub blobs: Arc<Blobs>,
    /// Where the calls of agents go.
    pub hub: Arc<Hub>,
    /// The way into containers, for agents that call others.
    pub streams: Arc<Streams>,
    /// Connections at a time.
    pub connections: usize,
    /// The runners' settings for the export of logs and traces.
    pub telemetry: watch::Receiver<Arc<RunnerTelemetry>>,
}

/// What all sessions share.
struct Core {
    consensus: Consensus,
    find_runner: FindRunner,
    keyring: Arc<Keyring>,
    roster: Arc<SessionRegistry>,
    heartbeats: Heartbeats,
    /// Limits the `Connect` commands that this manager has proposed but not applied yet.
    openings: Semaphore,
    /// Paces the comparison of hellos with the state. It has the larger share, because an opening has a deadline.
    hellos: Pacer,
    first_lists: Pacer,
    reports: ReportWindow,
    complaints: Complaints,
    allowances: RunnerLimitsTable,
    samples: Arc<Samples>,
    blobs: Arc<Blobs>,
    saves: Batcher,
    inline_saves: InlineSaves,
    hub: Arc<Hub>,
    streams: Arc<Streams>,
    /// Connections for streams that there may be more.
    stream_places: Arc<Semaphore>,
    /// The session addresses of all managers.
    managers: watch::Sender<Vec<String>>,
    telemetry: watch::Receiver<Arc<RunnerTelemetry>>,
    shutdown: CancellationToken,
}

/// Serves runners, and managers that join, until its shutdown.
pub struct SessionServer {
    tasks: TaskTracker,
    core: Arc<Core>,
    peers: Peers,
}

// Released versions have these auto traits. Its fields are shared handles, which a caller's panic cannot leave half changed.
impl std::panic::UnwindSafe for SessionServer {}
impl std::panic::RefUnwindSafe for SessionServer {}

impl std::fmt::Debug for SessionServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SessionServer").finish_non_exhaustive()
    }
}

impl SessionServer {
    /// Starts to accept connections from `listeners`. After `shutdown` runners are told to go to
    /// another manager.
    pub fn start(listeners: Vec<TcpListener>, deps: Deps, shutdown: CancellationToken) -> Self {
        let Deps {
            consensus,
            peers,
            count,
            find_runner,
            keyring,
            tls,
            samples,
            roster,
            blobs,
            hub,
            streams,
            connections,
            telemetry,
        } = deps;
        let fan_in = FanIn::start(consensus.clone(), peers.clone(), count);
        let (saves, batching) = Batcher::new(consensus.clone(), blobs.clone());
        let core = Arc::new(Core {
            managers: watch::Sender::new(addresses_in(&consensus.status())),
            consensus,
            find_runner,
            keyring,
            roster,
            heartbeats: Heartbeats::default(),
            openings: Semaphore::new(connection::open::OPENINGS),
            hellos: Pacer::new(70),
            first_lists: Pacer::new(40),
            reports: ReportWindow::default(),
            complaints: Complaints::default(),
            allowances: RunnerLimitsTable::default(),
            saves,
            inline_saves: InlineSaves::default(),
            samples,
            blobs,
            hub,
            streams,
            stream_places: Arc::new(Semaphore::new(streams::CONNECTIONS)),
            telemetry,
            shutdown,
        });
        let tasks = TaskTracker::new();
        let acceptor = TlsAcceptor::from(tls);
        tasks.spawn_boxed(connection::accept::run(
            listeners,
            acceptor,
            core.clone(),
            connections,
            tasks.clone(),
        ));
        tasks.spawn_boxed(fan_out(core.clone()));
        tasks.spawn_boxed(core.shutdown.clone().run_until_cancelled_owned(batching));
        let maintaining = core.streams.tails().clone().maintain(core.consensus.clone());
        tasks.spawn_boxed(core.shutdown.clone().run_until_cancelled_owned(maintaining));
        let watching = core.streams.clone().watch_isolation();
        tasks.spawn_boxed(core.shutdown.clone().run_until_cancelled_owned(watching));
        let spreading = connection::rebalance::run(core.clone(), peers.clone());
        tasks.spawn_boxed(core.shutdown.clone().run_until_cancelled_owned(spreading));
        tasks.spawn_boxed(count_heartbeats(core.clone(), fan_in));
        tasks.spawn_boxed(
            core.shutdown
                .clone()
                .run_until_cancelled_owned(follow_membership(core.clone())),
        );
        tasks.close();
        Self { tasks, core, peers }
    }

    /// Moves the runners to other managers, as far as they can reach one.
    pub async fn hand_over(&self) {
        connection::rebalance::hand_over(&self.core, &self.peers).await;
    }

    /// Waits until all sessions have ended, which takes some seconds after the shutdown at most.
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}

fn addresses_in(status: &Status) -> Vec<String> {
    status
        .managers
        .values()
        .map(|manager| manager.info.session.clone())
        .collect()
}

async fn follow_membership(core: Arc<Core>) {
    let mut status = core.consensus.watch_status();
    status.mark_changed();
    while status.changed().await.is_ok() {
        let latest = addresses_in(&status.borrow_and_update());
        if *core.managers.borrow() != latest {
            core.managers.send_replace(latest);
        }
    }
}

async fn fan_out(core: Arc<Core>) {
    let looks = core.roster.fan_out(&core.consensus, &core.reports);
    core.shutdown.run_until_cancelled(looks).await;
}

async fn count_heartbeats(core: Arc<Core>, fan_in: Arc<FanIn>) {
    let send = |heartbeats| {
        let fan_in = fan_in.clone();
        async move {
            let counted = fan_in.send(heartbeats).await;
            if let Err(error) = &counted {
                tracing::debug!(%error, "a batch of heartbeats was not confirmed");
            }
            counted.ok()
        }
    };
    core.shutdown.run_until_cancelled(core.heartbeats.run(send)).await;
}

/// Why a runner or manager is sent away.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Refusal {
    reason: String,
    retry: bool,
}

impl Refusal {
    /// Trying again, here or at another manager, may help.
    fn for_now(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            retry: true,
        }
    }

    /// Only a person can help.
    fn for_good(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            retry: false,
        }
    }
}

impl From<Refusal> for FromManager {
    fn from(Refusal { reason, retry }: Refusal) -> Self {
        Self::Refused { reason, retry }
    }
}
