//! Assembles a manager process from its identity, stores, listeners and control loops, and shuts it down gracefully.
//!
//! This module only connects the parts and contains no policy. [`run`] binds the ports first, so that a port conflict
//! fails before any other work. It then loads the manager's identity and starts consensus, followed by all other parts: the
//! port for other managers, control loops, runners' connections, the read cache, the gateway and the API. Before it stops, it drains
//! (`drain`), so that calls do not fail and the cluster does not wait for an election.

mod access;
mod base;
mod connection_limits;
mod drain;
mod engines;
mod gateway;
mod jetstream;
mod liveness;
mod outages;
mod peer_port;
mod peer_queries;
mod ports;
mod process_metrics;
mod recovery;
mod settings;
mod start;
mod telemetry;

use std::{io, path::PathBuf, time::Duration};

use futures::{FutureExt, future::join};
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{info, warn};

use self::{access::identity::Identity, base::Base, connection_limits::ConnectionLimits, ports::Ports};
use crate::{
    acme, api,
    cache::{self, Cache},
    config::{LocalLayers, ManagerConfig},
    consensus::{Fatal, Running, StartError},
    control::{self, Controller},
    security::SecurityError,
    session::SessionServer,
    task::SpawnBoxed,
};

pub use self::{
    access::{identity::IdentityError, join::JoinError},
    recovery::{
        recover::{Recovery, RecoveryError},
        restore::{Restore, RestoreError},
        upgrade::{UpgradeError, Upgraded, upgrade_data},
    },
};

/// How long open requests may hold up a stop.
const DRAIN: Duration = Duration::from_secs(3);

/// Why a manager did not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Who it is could not be found out.
    #[error("cannot load or create this manager's identity (its id, key and certificate)")]
    Identity(#[from] IdentityError),
    /// A port is not to be had.
    #[error("cannot listen on {address} for {what}: set `{key}` to a free address")]
    Listen {
        /// Which address.
        address: String,
        /// What for.
        what: &'static str,
        /// The configuration's key.
        key: &'static str,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The machine gives too little to begin with.
    #[error(
        "the open file limit of this process is {limit}, but it needs at least {least}, including connections: \
         raise `ulimit -n` (LimitNOFILE= for a systemd service)"
    )]
    OpenFiles {
        /// How many it may.
        limit: u64,
        /// How many it needs.
        least: u64,
    },
    /// Certificates.
    #[error("cannot use this manager's certificates")]
    Security(#[from] SecurityError),
    /// Consensus.
    #[error("cannot start the replicated log")]
    Consensus(#[from] StartError),
    /// Redis.
    #[error("cannot set up the read cache from the `redis` settings")]
    Cache(#[from] cache::SettingsError),
    /// What is to be brought into containers.
    #[error(
        "cannot use {} as the runner binary for adopted containers: set `adoption.binary` to a suitable binary, \
         or `adoption.enabled` to false",
        path.display()
    )]
    Adoption {
        /// The program.
        path: PathBuf,
        /// Why not.
        #[source]
        source: control::adopt::ProgramError,
    },
    /// A password for NATS.
    #[error("cannot read {}, the password file set in `hub.topics`", path.display())]
    NatsPassword {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The files of blobs.
    #[error("cannot open the checkpoint directory")]
    Blobs(#[source] io::Error),
    /// The session server.
    #[error("cannot start the session server")]
    Sessions(#[source] io::Error),
    /// The operator's certificate for the gateway.
    #[error("cannot load `gateway.cert_file` and `gateway.key_file`")]
    GatewayCertificate(#[source] SecurityError),
    /// The gateway's threads.
    #[error("cannot start the gateway")]
    Gateway(#[source] io::Error),
}

/// Runs a manager until `shutdown`. It uses exactly `config`, and not the settings that the cluster stores.
///
/// # Errors
/// [`NodeError`] when it could not start. What ends a running manager goes to `fatal`.
pub async fn run(
    config: ManagerConfig,
    metrics: api::RenderMetrics,
    fatal: Fatal,
    shutdown: CancellationToken,
) -> Result<(), NodeError> {
    run_until_drained(config, None, metrics, fatal, CancellationToken::new(), shutdown).await
}

/// Like [`run`], but `drain` also stops the manager, once its calls have finished. The cluster's settings apply below
/// `layers`, from which `config` was loaded.
pub(crate) async fn run_until_drained(
    config: ManagerConfig,
    layers: Option<LocalLayers>,
    metrics: api::RenderMetrics,
    fatal: Fatal,
    drain: CancellationToken,
    shutdown: CancellationToken,
) -> Result<(), NodeError> {
    // Before anything can write to the directory.
    access::identity::refuse_old_format(&config.data_dir)?;
    let started = std::time::SystemTime::now();
    let metrics = std::sync::Arc::new(move || metrics() + &process_metrics::render(started));
    let open_files = ConnectionLimits::open_files()?;
    let ports = Ports::bind(&config).await?;
    // Only this manager's own configuration can stop it from starting.
    engines::adoption::program(&config.adoption)?;
    let identity = Identity::find(&config).await?;
    let me = ports.info.clone();
    let (mut base, consensus) = Base::start(
        config,
        layers,
        open_files,
        identity,
        &ports,
        fatal.clone(),
        shutdown.clone(),
    )
    .await?;

    let tasks = TaskTracker::new();
    let peers_end = CancellationToken::new();
    tasks.spawn_boxed(base.serve_peers(ports.peers, peers_end.clone())?);
    tasks.spawn_boxed(base.announce_tokens());
    tasks.spawn_boxed(base.tell_key());
    tasks.spawn_boxed(base.follow_authority());
    tasks.spawn_boxed(base.rotate_authority());
    tasks.spawn_boxed(base.schedule_backups());
    tasks.spawn_boxed(base.compare_windows());
    tasks.spawn_boxed(base.tell_outages());
    tasks.spawn_boxed(
        shutdown
            .clone()
            .run_until_cancelled_owned(telemetry::event_log::run(base.consensus.clone())),
    );
    tasks.spawn_boxed(
        shutdown
            .clone()
            .run_until_cancelled_owned(base.blobs.clone().tend()),
    );
    let halting = base.blobs.clone().halt_on_failure(fatal);
    tasks.spawn_boxed(shutdown.clone().run_until_cancelled_owned(halting));
    let folding = crate::saves::fold_forever(base.consensus.clone(), base.blobs.clone());
    tasks.spawn_boxed(shutdown.clone().run_until_cancelled_owned(folding));
    let scrub = base.blobs.clone().scrub(base.config.blobs.scrub_rate.0);
    tasks.spawn_boxed(shutdown.clone().run_until_cancelled_owned(scrub));
    // Until the very end: calls under way wait for its answers.
    tasks.spawn_boxed(
        peers_end
            .clone()
            .run_until_cancelled_owned(base.hub.clone().run()),
    );
    tasks.spawn_boxed(base.export_telemetry(peers_end.clone()));
    let controller = base.start_loops();
    let sessions = base.serve_sessions(ports.sessions)?;
    let cache = base.start_cache()?;
    let (status, gateway) = base.start_gateway(ports.gateway).await;
    let orders = acme::run(
        base.consensus.clone(),
        base.identity.keyring.clone(),
        base.settings.clone(),
    );
    tasks.spawn_boxed(shutdown.clone().run_until_cancelled_owned(orders));
    let api = base.serve_api(ports.api, metrics, cache.as_ref(), status)?;
    let api = tasks.spawn_boxed(join(api, gateway).map(drop));
    info!(manager = base.id(), name = %base.config.name, api = %me.api, peers = %me.peer, sessions = %me.session, "started");

    let drained = async {
        drain.cancelled().await;
        base.drain(&sessions).await;
    };
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = drained => {}
    }
    shutdown.cancel();
    info!("stopping");
    crate::telemetry::repeats().expect_end();
    drain::hand_over(&base.consensus).await;
    let running = Parts {
        api,
        sessions,
        controller,
        cache,
        consensus,
        peers_end,
        tasks,
    };
    running.stopped().await;
    info!("stopped");
    Ok(())
}

/// The parts of a running manager, in the order in which they end. The shutdown itself ends the first four.
struct Parts {
    api: JoinHandle<()>,
    sessions: SessionServer,
    controller: Controller,
    cache: Option<Cache>,
    consensus: Running,
    /// Peers are served until the very end: a stopping leader needs them to hand over.
    peers_end: CancellationToken,
    tasks: TaskTracker,
}

impl Parts {
    /// Waits for each to end, and for none too long.
    async fn stopped(self) {
        if timeout(DRAIN, self.api).await.is_err() {
            warn!("some requests were still in progress after {DRAIN:?}; aborting them");
        }
        if timeout(DRAIN, self.sessions.stopped()).await.is_err() {
            warn!("some sessions did not close within {DRAIN:?}");
        }
        self.controller.stopped().await;
        if let Some(cache) = self.cache {
            cache.stopped().await;
        }
        self.consensus.stop().await;
        self.peers_end.cancel();
        self.tasks.close();
        if timeout(DRAIN, self.tasks.wait()).await.is_err() {
            warn!("some connections did not close within {DRAIN:?}");
        }
    }
}
