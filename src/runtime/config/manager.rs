//! The configuration of `quorate manager`.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::{
    BreakerThreshold, Cidr, LivenessTimeouts, OPEN_ENGINE_PORT, PROBE_PORT, ScanPlan, ScanPlanError, Selector,
};

use super::values::{duration, selector};
use super::{
    AcmeConfig, Address, BackupsConfig, GatewayConfig, HubConfig, Layered, LogFormat, LogsConfig, Problems,
    RedisConfig, Size, TelemetryConfig, machine_name, valid_name,
};

/// All of a manager's configuration. `config/manager.toml` explains every key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ManagerConfig {
    /// Where everything is kept; one directory a manager.
    pub data_dir: PathBuf,
    /// What people call this manager. By default the machine's name, with `bootstrap.id` behind it.
    pub name: String,
    /// How long calls in flight may delay a stop on SIGTERM.
    #[serde(with = "duration")]
    pub drain_on_stop: Duration,
    /// The network interface whose address replaces an advertised IP address that the machine no longer has.
    #[serde(default)]
    pub advertise_interface: Option<String>,
    pub api: ApiConfig,
    pub gateway: GatewayConfig,
    #[serde(default)]
    pub acme: AcmeConfig,
    pub peers: PortConfig,
    pub sessions: PortConfig,
    pub bootstrap: BootstrapConfig,
    pub raft: RaftConfig,
    pub liveness: LivenessConfig,
    pub discovery: DiscoveryConfig,
    pub engines: EnginesConfig,
    pub destinations: DestinationsConfig,
    pub adoption: AdoptionConfig,
    pub blobs: BlobsConfig,
    pub backups: BackupsConfig,
    pub rebalance: RebalanceConfig,
    pub hub: HubConfig,
    pub redis: RedisConfig,
    pub telemetry: TelemetryConfig,
    pub logs: LogsConfig,
}

/// `[api]`: where clients connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiConfig {
    pub listen: Address,
    /// Under which address others reach it; see [`Port::told`](super::Port::told).
    pub advertise: Option<Address>,
    /// Plain HTTP instead of TLS; on a loopback address only.
    pub plain: bool,
    /// Of a request's body.
    pub max_body: Size,
    pub max_connections: u32,
    /// Requests a second that one token may make; 0 for any number.
    pub max_rate: u32,
    /// From the first byte of a request to the last of its answer, streams aside.
    #[serde(with = "duration")]
    pub request_timeout: Duration,
    /// How long a service, a schedule or a pool may have a problem before the cluster is unhealthy.
    #[serde(with = "duration")]
    pub health_grace: Duration,
}

/// `[peers]` and `[sessions]`: where managers and runners connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortConfig {
    pub listen: Address,
    /// Under which address others reach it; see [`Port::told`](super::Port::told).
    pub advertise: Option<Address>,
}

/// `[bootstrap]`: how a manager with an empty data directory begins. Without any of it, it begins
/// a cluster of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapConfig {
    /// A directory created by `quorate cluster init`.
    pub dir: Option<PathBuf>,
    /// Which of `peers` this manager is.
    pub id: Option<u64>,
    /// Session addresses of managers whose cluster this one joins. It then begins none, whatever else is set.
    #[serde(default)]
    pub join: Vec<Address>,
    /// A file with a join token for managers.
    pub join_token_file: Option<PathBuf>,
    /// How long the first join token, which is for runners, is good in a cluster that this manager founds; zero for ever.
    #[serde(with = "duration")]
    pub join_token_life: Duration,
    /// All managers that begin the cluster together, this one among them.
    #[serde(default)]
    pub peers: Vec<BootstrapPeer>,
}

impl Default for BootstrapConfig {
    fn default() -> Self {
        BootstrapConfig {
            dir: None,
            id: None,
            join: Vec::new(),
            join_token_file: None,
            join_token_life: Duration::from_secs(24 * 3600),
            peers: Vec::new(),
        }
    }
}

/// One of the managers that begin a cluster together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapPeer {
    pub id: u64,
    pub peer: Address,
    pub api: Address,
    pub session: Address,
}

/// `[raft]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftConfig {
    #[serde(with = "duration")]
    pub heartbeat: Duration,
    #[serde(with = "duration")]
    pub election_min: Duration,
    #[serde(with = "duration")]
    pub election_max: Duration,
    /// Log entries between two snapshots.
    pub snapshot_every: u64,
    /// Log entries kept behind a snapshot.
    pub keep_logs: u64,
}

/// `[liveness]`: how long runners may be silent in a cluster that this manager founds. Afterwards the cluster keeps that
/// itself, and changes it for all managers at once; only `forget_stopped` is always the leader's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessConfig {
    /// No new placements after this.
    #[serde(with = "duration")]
    pub suspect: Duration,
    /// `at_least_once` agents run elsewhere after this.
    #[serde(with = "duration")]
    pub lost: Duration,
    /// A runner stops its `exclusive` agents by itself after this, on its own clock.
    #[serde(with = "duration")]
    pub self_stop: Duration,
    /// `exclusive` agents run elsewhere after this, on the leader's clock.
    #[serde(with = "duration")]
    pub fence: Duration,
    /// The percentage of machines that must become unresponsive together to open the circuit breaker.
    pub breaker_share: u32,
    /// At least so many, whatever the share.
    pub breaker_least: u32,
    /// What is together; and how long fewer must be silent until silence counts again.
    #[serde(with = "duration")]
    pub breaker_within: Duration,
    /// Whether the open circuit breaker stops failover until it is lifted.
    #[serde(default)]
    pub breaker_hold: bool,
    /// Containers that were stopped in order and have not come back are forgotten after this.
    #[serde(with = "duration")]
    pub forget_stopped: Duration,
}

impl LivenessConfig {
    /// The same as the cluster keeps it.
    pub fn windows(&self) -> LivenessTimeouts {
        LivenessTimeouts {
            suspect: self.suspect,
            lost: self.lost,
            self_stop: self.self_stop,
            fence: self.fence,
            mass: BreakerThreshold {
                share: self.breaker_share,
                least: self.breaker_least,
                within: self.breaker_within,
                hold: self.breaker_hold,
            },
        }
    }
}

impl From<LivenessTimeouts> for LivenessConfig {
    fn from(windows: LivenessTimeouts) -> Self {
        Self {
            suspect: windows.suspect,
            lost: windows.lost,
            self_stop: windows.self_stop,
            fence: windows.fence,
            breaker_share: windows.mass.share,
            breaker_least: windows.mass.least,
            breaker_within: windows.mass.within,
            breaker_hold: windows.mass.hold,
            forget_stopped: Duration::from_secs(24 * 3600),
        }
    }
}

/// `[discovery]`: networks that the leader looks for runners in, again and again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryConfig {
    /// Which; none for no scans but those that an operator asks for.
    pub cidrs: Vec<Cidr>,
    /// Which ports of each address.
    pub ports: Vec<u16>,
    /// Places looked at in a second, by any scan.
    pub rate: u32,
    /// From the end of one scan to the next.
    #[serde(with = "duration")]
    pub interval: Duration,
}

impl DiscoveryConfig {
    /// What to look at again and again, if anything.
    ///
    /// # Errors
    /// When it is too much.
    pub fn plan(&self) -> Result<Option<ScanPlan>, ScanPlanError> {
        if self.cidrs.is_empty() {
            return Ok(None);
        }
        ScanPlan::new(self.cidrs.clone(), Some(self.ports.clone())).map(Some)
    }
}

/// `[engines]`: what this manager needs to reach engines, beside what the cluster knows of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnginesConfig {
    /// For each engine over TLS a directory of its name, with `ca.pem`, `cert.pem` and `key.pem`.
    pub certificates: PathBuf,
}

/// `[destinations]`: where this manager dials because somebody asked it to, for engines and scans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationsConfig {
    /// This very machine's loopback addresses too.
    pub loopback: bool,
}

/// `[adoption]`: bringing runners into watched containers that have none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionConfig {
    pub enabled: bool,
    /// Also through engines that are reached over TCP without TLS.
    pub plain_tcp: bool,
    /// The static `quorate` that is copied in; this very program by default.
    pub binary: Option<PathBuf>,
    /// Session addresses of managers, as those containers reach them; by default those that the
    /// managers tell each other.
    #[serde(default)]
    pub managers: Vec<Address>,
    /// A further address at which runners are let in, for containers that do not reach `sessions.listen`.
    pub listen: Option<Address>,
    /// Only containers with these labels.
    #[serde(with = "selector")]
    pub selector: Selector,
    /// How long a container may take to start a runner of its own.
    #[serde(with = "duration")]
    pub grace: Duration,
    /// Containers of one engine that are worked on at the same time.
    pub at_once: u32,
}

/// `[blobs]`: the bytes of checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobsConfig {
    /// What all of them may take together. Each manager keeps all.
    pub quota: Size,
    /// How many bytes of them are verified per second in the background; zero disables that.
    pub scrub_rate: Size,
}

/// `[rebalance]`: whether the leader evens the load out by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceConfig {
    /// How often it looks; zero for never.
    #[serde(with = "duration")]
    pub every: Duration,
    /// How many replicas it moves each time, at most.
    pub max_moves: u32,
}

impl Default for ManagerConfig {
    fn default() -> Self {
        let port = |port| PortConfig {
            listen: Address::new("0.0.0.0", port),
            advertise: None,
        };
        ManagerConfig {
            data_dir: "/var/lib/quorate/manager".into(),
            name: machine_name("manager"),
            drain_on_stop: Duration::from_secs(120),
            advertise_interface: None,
            api: ApiConfig {
                listen: Address::new("0.0.0.0", 7400),
                advertise: None,
                plain: false,
                max_body: Size(1 << 20),
                max_connections: 8192,
                max_rate: 100_000,
                request_timeout: Duration::from_secs(10),
                health_grace: Duration::from_secs(30),
            },
            gateway: GatewayConfig::default(),
            acme: AcmeConfig::default(),
            peers: port(7401),
            sessions: port(7402),
            bootstrap: BootstrapConfig::default(),
            raft: RaftConfig {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(200),
                election_max: Duration::from_millis(300),
                snapshot_every: 200_000,
                keep_logs: 50_000,
            },
            liveness: LivenessTimeouts::default().into(),
            discovery: DiscoveryConfig {
                cidrs: Vec::new(),
                ports: vec![PROBE_PORT, OPEN_ENGINE_PORT],
                rate: 200,
                interval: Duration::from_secs(300),
            },
            engines: EnginesConfig {
                certificates: "/etc/quorate/engines".into(),
            },
            destinations: DestinationsConfig { loopback: false },
            adoption: AdoptionConfig {
                enabled: false,
                plain_tcp: false,
                binary: None,
                managers: Vec::new(),
                listen: None,
                selector: Selector::default(),
                grace: Duration::from_secs(3),
                at_once: 4,
            },
            blobs: BlobsConfig {
                quota: Size(64 << 30),
                scrub_rate: Size(1 << 20),
            },
            backups: BackupsConfig::default(),
            rebalance: RebalanceConfig {
                every: Duration::from_secs(5),
                max_moves: 10,
            },
            hub: HubConfig::default(),
            redis: RedisConfig::default(),
            telemetry: TelemetryConfig::default(),
            logs: LogsConfig::default(),
        }
    }
}

impl Layered for ManagerConfig {
    fn complete() -> Self {
        let address = || Address::new("manager-1", 7400);
        let defaults = Self::default();
        ManagerConfig {
            api: ApiConfig {
                advertise: Some(address()),
                ..defaults.api
            },
            peers: PortConfig {
                advertise: Some(address()),
                ..defaults.peers
            },
            sessions: PortConfig {
                advertise: Some(address()),
                ..defaults.sessions
            },
            bootstrap: BootstrapConfig {
                dir: Some("bundle".into()),
                id: Some(1),
                join: vec![address()],
                join_token_file: Some("join.token".into()),
                join_token_life: Duration::ZERO,
                peers: vec![BootstrapPeer {
                    id: 1,
                    peer: address(),
                    api: address(),
                    session: address(),
                }],
            },
            discovery: DiscoveryConfig {
                cidrs: vec![Cidr::of([10, 1, 0, 0].into())],
                ..defaults.discovery
            },
            adoption: AdoptionConfig {
                binary: Some("quorate".into()),
                managers: vec![address()],
                listen: Some(address()),
                ..defaults.adoption
            },
            advertise_interface: Some("eth0".into()),
            gateway: GatewayConfig::complete(),
            acme: AcmeConfig::complete(),
            backups: BackupsConfig::complete(),
            hub: HubConfig::complete(),
            redis: RedisConfig::complete(),
            telemetry: TelemetryConfig::complete(),
            logs: LogsConfig {
                level: "info".into(),
                format: LogFormat::Text,
            },
            ..defaults
        }
    }

    fn derive(&mut self, is_set: impl Fn(&str) -> bool) {
        if let Some(id) = self.bootstrap.id.filter(|_| !is_set("name")) {
            // The id has twenty digits at most, and must not be cut off.
            self.name = valid_name(&format!("{:.42}-{id}", self.name));
        }
    }

    fn check(&self, problems: &mut Problems) {
        self.check_all(problems);
    }
}

impl BootstrapConfig {
    /// The entry of this manager among `peers`.
    pub fn own(&self) -> Option<&BootstrapPeer> {
        self.peers.iter().find(|peer| Some(peer.id) == self.id)
    }
}
