//! Bringing one manager's consensus up, and down.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::Duration,
};

use openraft::{Config, SnapshotPolicy, storage::RaftLogReader};
use tokio::{
    sync::{Notify, Semaphore, watch},
    task::JoinHandle,
    time::Instant,
};
use tracing::warn;

use super::{
    cluster::{
        bootstrap::{self, BootstrapMode},
        clocks::{self, Clock, Clocks},
        early_election,
        finalize::{self, is_newer},
        membership,
        role::{self, Role},
        status::{self, Fatal, Halt},
        step_down, upkeep,
    },
    core::{Core, register},
    handle::{Consensus, ENTRIES_TOGETHER, Shared},
    log_store::{Failure, LogStore, OpenError},
    metrics::show_objects,
    replication::{network::Network, proposer, reads, runtime::blocking, terms::Terms},
    snapshot_store::{SnapshotError, SnapshotStore},
    storage::{
        pressure::{self, PressureTable, ResourceProbe},
        snapshot_scheduler::SnapshotScheduler,
        state_machine::{SnapshotFiles, StateMachine},
        trim,
    },
    types::{Raft, TypeConfig},
};
use crate::{
    command::ClusterCommand,
    model::{PeerInfo, whole_millis},
    peers::Peers,
    task::spawn_boxed,
};

/// Raft's time and space.
#[derive(Debug, Clone)]
pub struct RaftSettings {
    /// Between a leader's heartbeats.
    pub heartbeat: Duration,
    /// A follower campaigns after `election_max` and a random time between these two. It skips the random time if the
    /// leader's connection has closed.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
    /// Entries between snapshots.
    pub snapshot_every: u64,
    /// Entries kept behind a snapshot, for followers that lag.
    pub keep_logs: u64,
}

/// Where one manager's log and snapshots are kept.
pub struct Stores {
    /// The log.
    pub log: LogStore<TypeConfig>,
    /// The snapshots.
    pub snapshots: Arc<SnapshotStore>,
}

impl Stores {
    /// Opens or creates both in `data_dir`, as `raft/` and `snapshots/`. `fatal` is told when the log can't
    /// go on.
    ///
    /// # Errors
    /// [`StartError`]: this manager must not go on with what is stored.
    pub async fn open(data_dir: &Path, fatal: Fatal) -> Result<Self, StartError> {
        let (log, snapshots) = (data_dir.join("raft"), data_dir.join("snapshots"));
        let hook = Arc::new(move |why: Failure| {
            let told = why.to_string();
            fatal(match why {
                Failure::Storage(_) => Halt::Storage(told),
                Failure::Newer(_) => Halt::Version(told),
            });
        });
        blocking(move || {
            let log = LogStore::open(&log, hook)?;
            let snapshots = Arc::new(SnapshotStore::open(&snapshots)?);
            Ok(Self { log, snapshots })
        })
        .await?
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores")
            .field("snapshots", &self.snapshots)
            .finish_non_exhaustive()
    }
}

/// What one manager needs.
pub struct Options {
    /// Where it is reached.
    pub info: PeerInfo,
    /// Its log and snapshots.
    pub stores: Stores,
    /// Its clock.
    pub clock: Clock,
    /// Raft's time and space.
    pub raft: RaftSettings,
    /// What to do with an empty log.
    pub first: BootstrapMode,
    /// The first command of the cluster, proposed by the first leader that finds it missing.
    pub bootstrap: Vec<ClusterCommand>,
    /// The ways to other managers, and who this one is.
    pub peers: Peers,
    /// Ends the process.
    pub fatal: Fatal,
}

/// Why a manager's consensus did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log.
    #[error("cannot open the Raft log in this manager's data directory")]
    Log(#[from] OpenError),
    /// The snapshots.
    #[error("cannot open the Raft snapshot files in this manager's data directory")]
    Snapshots(#[from] SnapshotError),
    /// What the latest snapshot holds.
    #[error("cannot load the latest snapshot")]
    Machine(#[from] io::Error),
    /// Raft's settings contradict each other.
    #[error("invalid Raft settings")]
    Settings(#[from] openraft::ConfigError),
    /// Raft did not start on what is stored.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

impl StartError {
    /// Whether only a newer program can go on with what is stored, which is whole.
    pub fn is_newer(&self) -> bool {
        match self {
            Self::Log(OpenError::Newer { .. }) => true,
            Self::Machine(error) => is_newer(error),
            _ => false,
        }
    }
}

/// The running consensus of one manager.
pub struct Running {
    pub(super) core: Arc<Core>,
    tasks: Vec<JoinHandle<()>>,
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running")
            .field("core", &self.core)
            .finish_non_exhaustive()
    }
}

impl Running {
    /// The first index of the log that is still there.
    #[cfg(test)]
    pub(super) fn first_index(&self) -> u64 {
        self.core.log.first_index()
    }

    /// Minds from now on what `gauge` shows to be left of disk and memory. `data_dir` is that of the stores.
    pub fn mind_room(&mut self, data_dir: PathBuf, gauge: ResourceProbe) {
        let minding = pressure::run(self.core.clone(), data_dir, gauge);
        self.tasks.push(spawn_boxed(minding));
    }

    /// Stops. Leadership should be handed over before, by [`Consensus::transfer_leadership`].
    pub async fn stop(&self) {
        if let Err(error) = self.core.raft.shutdown().await {
            warn!(%error, "Raft did not stop cleanly");
        }
        self.tasks.iter().for_each(JoinHandle::abort);
        self.core.log.close().await;
    }
}

impl Consensus {
    /// Starts raft on what is stored, and the tasks around it.
    ///
    /// # Errors
    /// [`StartError`]: this manager must not go on with what is stored.
    pub async fn start(options: Options) -> Result<(Self, Running), StartError> {
        Self::start_at(options, false).await
    }

    /// Like [`Self::start`]. With `is_detected`, no operator has chosen the addresses, so an older copy may not announce them.
    pub async fn start_at(options: Options, is_detected: bool) -> Result<(Self, Running), StartError> {
        let Options {
            info,
            stores,
            clock,
            raft: settings,
            first,
            bootstrap,
            peers,
            fatal,
        } = options;
        let me = peers.me();
        let id = me.id;
        let (shared, queues) = Shared::new(id);
        let shared = Arc::new(shared);
        let Stores { log, snapshots } = stores;
        let (publish, ends) = (shared.clone(), fatal.clone());
        let files = SnapshotFiles {
            snapshots: snapshots.clone(),
            log: log.clone(),
        };
        let machine = blocking(move || StateMachine::open(publish, files, ends)).await??;
        let config = Arc::new(raft_config(&settings).validate()?);
        let vote = log.clone().read_vote().await?;
        let terms = Arc::new(Terms::new(vote.as_ref()));
        let network = Network {
            peers: peers.clone(),
            terms: terms.clone(),
        };
        let raft = Raft::new(id, config, network, log.clone(), machine).await;
        let raft = raft.map_err(|error| StartError::Raft(error.to_string()))?;
        shared.finish_replay();
        if vote.is_some_and(|vote| vote.committed && vote.leader_id.voted_for == id) {
            // Nobody else may have noticed that it was gone: ask at once whether it may lead again.
            let asked = raft.trigger().elect(true).await;
            asked.map_err(|error| StartError::Raft(error.to_string()))?;
        }
        let (role_sender, role) = watch::channel(Role::of(&raft));
        let core = Core {
            me,
            raft,
            role,
            shared: shared.clone(),
            snapshots,
            peers: peers.clone(),
            leader_links: Mutex::new(None),
            changing: Semaphore::new(1),
            rooms: PressureTable::default(),
            clocks: Clocks::new(clock),
            log,
            turns: SnapshotScheduler::default(),
            terms,
            began: Instant::now(),
            silent_since: AtomicU64::new(0),
            leader_disconnected: Notify::new(),
            committed: AtomicU64::new(u64::MAX),
            fatal: fatal.clone(),
        };
        let core = Arc::new(core);
        // Raft answers once it has taken in what was stored. Before that it knows of no term, and a manager that
        // started again must not tell of an older one than it did.
        let answered = core.raft.is_initialized().await;
        answered.map_err(|error| StartError::Raft(error.to_string()))?;
        core.shared.status.send_replace(status::look(&core));
        register(&core);
        let handle = Self { shared };
        let tasks = vec![
            spawn_boxed(proposer::run(core.clone(), queues.proposals)),
            spawn_boxed(reads::run(core.clone(), queues.reads)),
            spawn_boxed(reads::run_confirmations(core.clone(), queues.confirmations)),
            spawn_boxed(membership::run(core.clone(), queues.membership)),
            spawn_boxed(upkeep::tend(core.clone())),
            spawn_boxed(async move { peers.keep_open().await }),
            spawn_boxed(status::run(core.clone())),
            spawn_boxed(status::run_leadership(core.clone())),
            spawn_boxed(role::run(core.raft.clone(), role_sender, fatal.clone())),
            spawn_boxed(bootstrap::run(core.clone(), first, info, is_detected, fatal)),
            spawn_boxed(bootstrap::found(handle.clone(), bootstrap)),
            spawn_boxed(finalize::reach_floor(handle.clone())),
            spawn_boxed(show_objects(handle.clone())),
            spawn_boxed(clocks::run(core.clone())),
            spawn_boxed(step_down::run(core.clone())),
            spawn_boxed(early_election::run(core.clone(), settings.election_max)),
            spawn_boxed(trim::run(core.clone(), settings.snapshot_every)),
        ];
        Ok((handle, Running { core, tasks }))
    }
}

fn raft_config(settings: &RaftSettings) -> Config {
    Config {
        cluster_name: "quorate".into(),
        heartbeat_interval: whole_millis(settings.heartbeat),
        election_timeout_min: whole_millis(settings.election_min),
        election_timeout_max: whole_millis(settings.election_max),
        // `trim` asks for them: raft would have all managers make theirs at the same moment.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: settings.keep_logs,
        // A follower is only given a snapshot when its log is gone: see openraft #2116.
        replication_lag_threshold: settings.snapshot_every.saturating_mul(4).max(1_000_000),
        purge_batch_size: 1_024,
        enable_pre_vote: Some(true),
        // A leader that comes back must be elected again. Raft commits with a quorum that need not
        // include the leader's own disk: one that was killed may have lost entries which the others
        // acknowledged, and would give their places in the same term to other entries, which nothing
        // tells apart. Nor does it know what was committed, which reads need.
        enable_leader_restore: Some(false),
        // A damaged disk may lose entries that are newer than the watermark, and their manager can't tell. The leader sends
        // them again, as the next leader would anyway. Otherwise it would count that manager as having them, and never
        // bring it up to date. Simulated disks keep what was synced, so raft goes on asserting that there.
        allow_log_reversion: Some(!cfg!(feature = "simulation")),
        install_snapshot_timeout: 60_000,
        max_payload_entries: ENTRIES_TOGETHER,
        ..Config::default()
    }
}
