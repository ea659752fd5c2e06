//! The manager side of runner sessions.
//!
//! ```text
//!  runner ──TLS──> accept ──no certificate──> admit: Enroll, JoinManager (one answer, then the end)
//!                    │
//!                    └──a runner's certificate──> open: Connect, Report, Welcome
//!                                                   │
//!       log <── reports, one proposal at a time ── serve ──> list, when placements changed
//!    leader <── one digest a manager ────────── heartbeats     ^ woken by roster: one look at the
//!       └────── counted ──> HeartbeatAck                      │ state for all sessions
//!
//!  runner ──TLS──> accept ──a ticket that its session was told──> streams: bytes, with credit; calls: checkpoints, the hub
//! ```
//!
//! What holds:
//!
//! - Nothing is decided here. What a runner says becomes a command; what it is told is read from the
//!   state, as a level: a list that was overtaken before it began is never sent.
//! - A heartbeat is acknowledged only after the leader counted it and a quorum confirmed the leader, and only if it is
//!   of the start of the runner that the leader's state holds.
//! - The first list of placements of a session comes from a state in which the session is open.
//! - A container has one session at a manager. A later one, here or at another manager, ends it. Which start of its
//!   runner may have one is decided in `state`; see there (`starts`).
//! - Whoever has no certificate gets one short frame, one answer and a few seconds.
//! - What a runner says costs nobody else anything: what is not about a placement in its container is dropped before it is
//!   proposed, and all else has a budget ([`access::limits`]).
//! - A session holds at most one list and one batch of reports in memory, and an hour of samples; a runner
//!   that does not take what is sent to it is cut off.
//!
//! It leaves out: judging silence (the leader's control loops) and placing agents.

mod access;
mod agents;
mod connection;
mod containers;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hub;
mod liveness;
mod streams;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::{net::TcpListener, sync::Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    access::limits::Allowances,
    liveness::{fan_in::FanIn, heartbeats::Heartbeats},
};
pub use self::{
    connection::{accept::CONNECTIONS, registry::Roster},
    containers::{location::FindRunner, samples::Samples},
    liveness::fan_in::Count,
    streams::{MeasureError, Measured, OpenError, Streams, proxy::Destination},
};
use crate::{
    admission::Complaints, blobs::Blobs, consensus::Consensus, hub::Hub, model::session::FromManager,
    peers::Peers, security::Keyring, task::SpawnBoxed,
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
    pub roster: Arc<Roster>,
    /// Where the bytes of checkpoints are.
    pub blobs: Arc<Blobs>,
    /// Where the calls of agents go.
    pub hub: Arc<Hub>,
    /// The way into containers, for agents that call others.
    pub streams: Arc<Streams>,
    /// Connections at a time.
    pub connections: usize,
}

/// What all sessions share.
struct Core {
    consensus: Consensus,
    find_runner: FindRunner,
    keyring: Arc<Keyring>,
    roster: Arc<Roster>,
    heartbeats: Heartbeats,
    complaints: Complaints,
    allowances: Allowances,
    samples: Arc<Samples>,
    blobs: Arc<Blobs>,
    hub: Arc<Hub>,
    streams: Arc<Streams>,
    /// Connections for streams that there may be more.
    stream_places: Arc<Semaphore>,
    shutdown: CancellationToken,
}

/// Serves runners, and managers that join, until its shutdown.
#[derive(Debug)]
pub struct SessionServer {
    tasks: TaskTracker,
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
        } = deps;
        let fan_in = FanIn::start(consensus.clone(), peers.clone(), count);
        let core = Arc::new(Core {
            consensus,
            find_runner,
            keyring,
            roster,
            heartbeats: Heartbeats::default(),
            complaints: Complaints::default(),
            allowances: Allowances::default(),
            samples,
            blobs,
            hub,
            streams,
            stream_places: Arc::new(Semaphore::new(streams::CONNECTIONS)),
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
        let spreading = connection::rebalance::run(core.clone(), peers);
        tasks.spawn_boxed(core.shutdown.clone().run_until_cancelled_owned(spreading));
        tasks.spawn_boxed(count_heartbeats(core, fan_in));
        tasks.close();
        Self { tasks }
    }

    /// Waits until all sessions have ended, which takes some seconds after the shutdown at most.
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}

async fn fan_out(core: Arc<Core>) {
    let looks = core.roster.fan_out(&core.consensus);
    core.shutdown.run_until_cancelled(looks).await;
}

async fn count_heartbeats(core: Arc<Core>, fan_in: Arc<FanIn>) {
    let send = |heartbeats| {
        let fan_in = fan_in.clone();
        async move {
            let counted = fan_in.send(heartbeats).await;
            if let Err(error) = &counted {
                tracing::debug!(%error, "a digest of heartbeats was not confirmed");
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
