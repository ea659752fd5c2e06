//! Request and response types for the cluster and its managers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Breaker, ManagerId, MassSilence, Revision, Timestamp};

/// The status of the cluster, as seen by one manager.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The storage used by checkpoints, bundles and large states of keys.
    #[serde(default)]
    pub blobs: crate::api_types::BlobUsage,
    /// The cluster's id; null until the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    /// The manager that served this request.
    #[schema(value_type = u64)]
    pub answered_by: ManagerId,
    /// The leader, as far as the responding manager knows.
    #[schema(value_type = Option<u64>)]
    pub leader: Option<ManagerId>,
    /// The current Raft term.
    pub term: u64,
    /// The last revision that the responding manager has applied.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The cluster version. Features of a later version are not used until the cluster is finalized at that version.
    #[serde(default)]
    pub version: u16,
    /// All managers.
    pub managers: Vec<ManagerView>,
    /// Details of the open circuit breaker, which slows down failover; null while it is closed.
    pub breaker: Option<MassSilenceView>,
    /// The cluster's CA.
    #[serde(default)]
    pub ca: Option<CaView>,
    /// The status of the responding manager's Redis cache; null if Redis is not configured.
    #[serde(default)]
    pub cache: Option<CacheView>,
    /// The status of scheduled backups.
    #[serde(default)]
    pub backups: crate::api_types::BackupStatus,
}

/// The cluster's CA, as seen by one manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaView {
    /// The SHA-256 of the CA certificate. Join tokens identify the CA by this value.
    pub fingerprint: String,
    /// When the CA certificate expires.
    pub ends_at: Timestamp,
    /// When the responding manager's own certificate expires. It is renewed months in advance.
    pub manager_ends_at: Timestamp,
    /// The number of earlier CAs that are still trusted because some runners have no certificate from the current CA yet.
    pub earlier: usize,
    /// The number of runners that still need a certificate from the current CA. The cluster waits for a disconnected runner until
    /// its certificate expires, at most one day.
    pub runners_to_renew: usize,
    /// The reason why the CA is about to be replaced; null if no replacement is pending.
    pub replacing: Option<String>,
}

/// The cluster's CA, with the certificate that clients use to verify managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaCertificate {
    /// The status of the CA.
    pub ca: CaView,
    /// The CA certificate in PEM format.
    pub certificate: String,
}

/// The status of the Redis cache, as seen by one manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CacheView {
    /// Whether this manager serves cached reads from Redis.
    pub connected: bool,
    /// The status of the projection (the copy of the state in Redis): `following` if another manager is the leader, otherwise
    /// `connecting`, `filling`, `current` or `down`.
    pub projection: String,
    /// The revision that Redis is known to reflect; reported by the leader only.
    #[schema(value_type = Option<u64>)]
    pub revision: Option<Revision>,
    /// The reason why the projection is not current; empty if it is current.
    pub detail: String,
}

/// The circuit breaker. It opens when too many machines miss heartbeats at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BreakerView {
    /// Whether the circuit breaker is open. While it is, the failover of unresponsive containers is delayed and rate-limited.
    pub open: bool,
    /// The revision of the last change, or 0 if there was none; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The revision at which the circuit breaker was last closed or lifted; 0 if never.
    #[schema(value_type = u64)]
    pub settled: Revision,
    /// The failure that opened the circuit breaker; null while it is closed.
    pub silence: Option<MassSilenceView>,
    /// The number of containers that are currently suspect.
    pub suspect: usize,
}

impl BreakerView {
    /// The breaker, with how many containers are suspect.
    pub fn new(breaker: &Breaker, suspect: usize) -> Self {
        Self {
            open: breaker.open.is_some(),
            version: breaker.version,
            settled: breaker.settled,
            silence: breaker.open.as_ref().map(MassSilenceView::from),
            suspect,
        }
    }
}

/// The failure that opened the circuit breaker: many machines became unresponsive at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MassSilenceView {
    /// The number of machines that were unresponsive.
    pub silent: u32,
    /// The total number of machines that were considered.
    pub fleet: u32,
    /// The reason why the circuit breaker opened.
    pub reason: String,
    /// When the circuit breaker opened.
    pub opened_at: Timestamp,
}

impl From<&MassSilence> for MassSilenceView {
    fn from(open: &MassSilence) -> Self {
        Self {
            silent: open.silent,
            fleet: open.fleet,
            reason: open.reason.clone(),
            opened_at: open.at,
        }
    }
}

/// The status of a manager, as seen by the responding manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ManagerView {
    /// The manager's id. Ids are never reused.
    #[schema(value_type = u64)]
    pub id: ManagerId,
    /// The API address, as `host:port`.
    pub api: String,
    /// The address that other managers connect to.
    pub peer: String,
    /// The address that runners connect to.
    pub session: String,
    /// Whether the manager is a voter. A learner only replicates the log.
    pub voter: bool,
    /// Whether the manager is the leader, as far as the responding manager knows.
    #[serde(default)]
    pub leader: bool,
    /// Whether the manager currently responds and knows a leader. If its response is late: whether the leader has heard from it
    /// recently.
    pub healthy: bool,
    /// The reason why the manager is unhealthy; null if it is healthy.
    #[serde(default)]
    pub reason: Option<String>,
    /// Whether the manager responded to this status query. If not, `release`, `certificate_ends_at` and `disk` are null.
    #[serde(default)]
    pub answered: bool,
    /// The last revision that the manager has applied or, if it did not respond, the last one that it was known to have.
    #[schema(value_type = Option<u64>)]
    pub applied: Option<Revision>,
    /// The highest cluster version that the manager's binary supports; null until the responding manager has learned it.
    #[serde(default)]
    pub version: Option<u16>,
    /// The release of the manager's binary, such as `1.2.0`.
    #[serde(default)]
    pub release: Option<String>,
    /// When the manager's certificate expires. It is renewed months in advance.
    #[serde(default)]
    pub certificate_ends_at: Option<Timestamp>,
    /// The disk that stores the manager's log and snapshots.
    #[serde(default)]
    pub disk: Option<DiskView>,
    /// The checkpoint data stored on the manager.
    #[serde(default)]
    pub blobs: Option<crate::api_types::BlobCounts>,
    /// The manager's remaining disk space or memory, if that is too low to accept more data; null otherwise.
    #[serde(default)]
    pub no_room: Option<String>,
    /// Why the manager cannot adopt containers although its settings enable that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adoption_problem: Option<String>,
    /// The current failures and recent losses of the telemetry export of the manager and its runners, at most one for each signal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub export_problems: Vec<String>,
    /// The offset of the manager's wall clock from that of the majority, in milliseconds: positive if ahead, negative if behind.
    /// Null until the responding manager has heard from a majority.
    #[serde(default)]
    pub clock_ahead: Option<i64>,
}

/// A manager's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    /// The free space available to the manager, in bytes.
    pub free_bytes: u64,
    /// The total size, in bytes.
    pub size_bytes: u64,
}

/// The result of finalizing an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finalized {
    /// The last revision that the responding manager has applied.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The current cluster version.
    pub version: u16,
    /// The previous cluster version; equal to `version` if there was nothing to do.
    pub before: u16,
}

/// The results of the cluster's health checks.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// Whether all checks passed.
    pub healthy: bool,
    /// The checks.
    pub checks: Vec<Check>,
}

impl Health {
    /// Keeps only a set of checks, and computes the overall result from those.
    pub fn select(&mut self, set: CheckSet) {
        self.checks
            .retain(|check| CheckSet::of(&check.name).unwrap_or(CheckSet::All) <= set);
        self.healthy = self.checks.iter().all(|check| check.healthy);
    }
}

/// A set of health checks. Each set includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckSet {
    /// The checks that no agent or worker can fail.
    Managers,
    /// The checks of version 0.3.
    Basic,
    All,
}

impl CheckSet {
    /// Every check, with the smallest set that has it. Each needs a rule in `config/prometheus/alerts.yml`.
    pub const CHECKS: &'static [(&'static str, Self)] = &[
        ("services", Self::All),
        ("schedules", Self::All),
        ("dead_letters", Self::All),
        ("retries", Self::All),
        ("pools", Self::All),
        ("disks", Self::All),
        ("firewalls", Self::All),
        ("links", Self::All),
        ("saves", Self::Basic),
        ("blobs", Self::Basic),
        ("backups", Self::Basic),
        ("engines", Self::Basic),
        ("containers", Self::Basic),
        ("breaker", Self::Basic),
        ("https", Self::Basic),
        ("limits", Self::Basic),
        ("telemetry", Self::Basic),
        ("quorum", Self::Managers),
        ("bootstrap", Self::Managers),
        ("managers", Self::Managers),
        ("room", Self::Managers),
        ("clocks", Self::Managers),
        ("certificates", Self::Managers),
        ("adoption", Self::Managers),
        ("gateway", Self::Managers),
        ("settings", Self::Managers),
    ];

    /// The smallest set that has a check; `None` for a check of a newer manager.
    pub fn of(check: &str) -> Option<Self> {
        Self::CHECKS
            .iter()
            .find(|(name, _)| *name == check)
            .map(|(_, set)| *set)
    }
}

impl std::str::FromStr for CheckSet {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "managers" => Ok(Self::Managers),
            "basic" => Ok(Self::Basic),
            "all" => Ok(Self::All),
            _ => Err("expected `all`, `basic` or `managers`"),
        }
    }
}

/// The result of one health check.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// The name of the check. A check that finds several problems is listed once for each.
    pub name: String,
    /// Whether the check passed.
    pub healthy: bool,
    /// What the check found and, if it failed, what to do.
    pub detail: String,
    /// Whether the check passed, but found something that needs attention, such as a limit that is nearly reached.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
}

/// A request to transfer leadership.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// The manager that should become the leader. Defaults to the most up-to-date voter.
    #[serde(default)]
    #[schema(value_type = Option<u64>)]
    pub to: Option<ManagerId>,
}
