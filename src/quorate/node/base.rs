//! What every part of a manager stands on: its configuration and identity, the ways to other managers, and consensus.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    NodeError,
    access::{authority, identity::Identity, keys::KnownKeys},
    connection_limits::ConnectionLimits,
    engines::sockets::EngineSockets,
    peer_port::TlsDial,
    peer_queries::Local,
    ports::Ports,
    settings::SettingsFollower,
    telemetry::Telemetry,
};
use crate::{
    blobs::Blobs,
    config::{LocalLayers, ManagerConfig, RaftConfig},
    consensus::{
        Clock, Consensus, Fatal, Level, Levels, Options, RaftSettings, ResourceProbe, Running, Stores,
    },
    control::LivenessTable,
    destinations::Destinations,
    engine::EngineAccess,
    hub::Hub,
    machine,
    model::{ManagerId, PeerInfo},
    oidc::Verifier,
    peers::{LocalNode, Peers},
    probe::Prober,
    security::{Credentials, KeyPins, files},
};

/// The directory of blobs, in the data directory.
pub(super) const BLOBS: &str = "blobs";

/// The base. Its methods in [`start`](super::start) start what stands on it.
pub(super) struct Base {
    /// The manager's own configuration.
    pub config: ManagerConfig,
    /// The same with the cluster's settings.
    pub settings: watch::Receiver<Arc<ManagerConfig>>,
    pub telemetry: Telemetry,
    pub bounds: ConnectionLimits,
    pub identity: Identity,
    /// What this manager shows, and whom it trusts.
    pub credentials: Arc<Credentials>,
    /// What it knows managers and runners by.
    pub pins: Arc<dyn KeyPins>,
    pub consensus: Consensus,
    pub peers: Peers,
    pub local: Arc<Local>,
    pub blobs: Arc<Blobs>,
    pub hub: Arc<Hub>,
    /// Where heartbeats are counted while this manager leads.
    pub liveness: Arc<LivenessTable>,
    pub engines: EngineAccess,
    pub prober: Prober,
    /// Verifies the JWTs of sign-ins and of the gateway's callers.
    pub verifier: Verifier,
    /// Ends all that stands on this.
    pub shutdown: CancellationToken,
}

impl Base {
    /// Opens the stores and starts consensus on them.
    ///
    /// # Errors
    /// [`NodeError`] when certificates, stores or consensus can't be used.
    pub async fn start(
        config: ManagerConfig,
        layers: Option<LocalLayers>,
        open_files: u64,
        mut identity: Identity,
        ports: &Ports,
        fatal: Fatal,
        shutdown: CancellationToken,
    ) -> Result<(Self, Running), NodeError> {
        let streams = super::jetstream::streams_of(&config.hub, &identity.keyring)?;
        let leaf = authority::leaf(&identity, &ports.hosts)?;
        let credentials = Credentials::new(leaf, &identity.keyring.trusted())?;
        let known = Arc::new(KnownKeys::default());
        let pins: Arc<dyn KeyPins> = known.clone();
        let dial = TlsDial::new(credentials.peer_client(&pins)?);
        let me = LocalNode {
            id: identity.id,
            incarnation: identity.incarnation,
        };
        let peers = Peers::new(Arc::new(dial), me);
        // Registered before consensus, so that whoever reaches this manager is answered.
        let local = Local::start(peers.clone());
        let options = Options {
            info: ports.info.clone(),
            stores: Stores::open(&config.data_dir, fatal.clone()).await?,
            clock: Clock::system(),
            raft: raft_settings(&config.raft),
            first: identity.first(&ports.info),
            bootstrap: identity.bootstrap(),
            peers: peers.clone(),
            fatal,
        };
        let (consensus, mut running) =
            Consensus::start_at(options, config.advertise_interface.is_some()).await?;
        known.ask(&consensus);
        authority::answer(&peers, &identity.keyring, &consensus);
        running.mind_room(config.data_dir.clone(), gauge(config.data_dir.clone()));
        identity.begun()?;
        let sockets = EngineSockets::start(peers.clone(), consensus.clone(), local.streams.clone());
        let destinations = destinations(&config, &consensus);
        let looks = config.data_dir.join("engine-looks");
        files::make_dir(&looks)?;
        let engines = EngineAccess::new(config.engines.certificates.clone(), destinations.clone());
        let (dir, quota) = (config.data_dir.join(BLOBS), config.blobs.quota.0);
        let blobs = Blobs::open(&dir, quota, consensus.clone(), peers.clone()).await;
        let blobs = blobs.map_err(NodeError::Blobs)?;
        let follower = SettingsFollower {
            own: config.clone(),
            layers,
            consensus: consensus.clone(),
            keyring: identity.keyring.clone(),
            local: local.clone(),
        };
        let settings = follower.start(shutdown.clone());
        // The gateway serves as soon as it starts, so the certificate needs its names from the cluster's settings by then.
        let hosts = settings.borrow().hosts();
        if hosts != ports.hosts {
            credentials.show(authority::leaf(&identity, &hosts)?)?;
        }
        let bounds = ConnectionLimits::find(&settings.borrow(), open_files);
        let prober = Prober::new(destinations.clone())?;
        let base = Self {
            verifier: Verifier::start(consensus.clone(), destinations, shutdown.clone()),
            telemetry: Telemetry::new(&settings),
            settings,
            hub: Hub::start(consensus.clone(), peers.clone(), blobs.clone(), streams),
            blobs,
            credentials,
            pins,
            consensus,
            peers,
            local,
            liveness: Arc::default(),
            engines: engines.noting_looks(looks).through(identity.id, sockets),
            prober,
            shutdown,
            identity,
            bounds,
            config,
        };
        Ok((base, running))
    }

    /// This manager's id.
    pub fn id(&self) -> ManagerId {
        self.identity.id
    }
}

/// Everywhere but to managers, and to this machine only as configured.
fn destinations(config: &ManagerConfig, consensus: &Consensus) -> Destinations {
    let consensus = consensus.clone();
    // Where it listens may not be where others reach it.
    let here = [&config.peers.listen, &config.api.listen, &config.sessions.listen].map(ToString::to_string);
    let managers = move || {
        let known = consensus.status().managers;
        let ports = known.into_values().flat_map(|manager| {
            let PeerInfo { peer, api, session } = manager.info;
            [peer, api, session]
        });
        ports.chain(here.clone()).collect::<Vec<_>>()
    };
    Destinations::new(config.destinations.loopback, Arc::new(managers))
}

fn raft_settings(config: &RaftConfig) -> RaftSettings {
    RaftSettings {
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
        snapshot_every: config.snapshot_every,
        keep_logs: config.keep_logs,
    }
}

/// What is left for a manager that keeps its data in `dir`.
fn gauge(dir: PathBuf) -> ResourceProbe {
    let root = Path::new("/");
    let memory = machine::memory_limit(root);
    Arc::new(move || {
        let used = || machine::memory_used(root);
        Levels {
            disk: machine::disk(&dir).map(|(size, free)| Level { free, size }),
            memory: memory.zip(used()).map(|(size, used)| Level {
                free: size.saturating_sub(used),
                size,
            }),
        }
    })
}
