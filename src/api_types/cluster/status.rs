//! The cluster and its managers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Breaker, ManagerId, MassSilence, Millis, Revision};

/// The cluster as one manager sees it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// What all checkpoints take.
    #[serde(default)]
    pub blobs: crate::api_types::BlobUsage,
    /// The cluster's id; null until it is bootstrapped.
    pub cluster_id: Option<String>,
    /// The manager that answers.
    #[schema(value_type = u64)]
    pub answered_by: ManagerId,
    /// Who leads, as far as the answering manager knows.
    #[schema(value_type = Option<u64>)]
    pub leader: Option<ManagerId>,
    /// The term.
    pub term: u64,
    /// What the answering manager has applied.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The cluster version: what came with a later one is not used before the cluster is finalized at it.
    #[serde(default)]
    pub version: u16,
    /// All managers.
    pub managers: Vec<ManagerView>,
    /// Why no container is lost by silence just now; null while the breaker is closed.
    pub breaker: Option<MassSilenceView>,
    /// The cluster's CA.
    #[serde(default)]
    pub ca: Option<CaView>,
    /// How the answering manager gets on with Redis; null where none is configured.
    #[serde(default)]
    pub cache: Option<CacheView>,
}

/// The cluster's CA as one manager sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaView {
    /// SHA-256 of its certificate, by which join tokens name it.
    pub fingerprint: String,
    /// When it ends.
    pub ends_at: Millis,
    /// When the certificate that the answering manager shows ends. It is renewed months before.
    pub manager_ends_at: Millis,
    /// How many CAs before it still count: not all runners have got a certificate of this one yet.
    pub earlier: usize,
    /// How many runners those are. One that is away is waited for until its certificate has ended, a day at most.
    pub runners_to_renew: usize,
    /// Why another one is about to take over; null where none is.
    pub replacing: Option<String>,
}

/// The cluster's CA, with what clients check managers by.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaCertificate {
    /// The CA.
    pub ca: CaView,
    /// Its certificate, PEM.
    pub certificate: String,
}

/// Redis as one manager sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CacheView {
    /// Whether cached reads of this manager go there.
    pub connected: bool,
    /// What this manager does about the projection: `following` another manager, which leads, or `connecting`,
    /// `filling`, `current` or `down`.
    pub projection: String,
    /// What Redis is known to show, on the leader.
    #[schema(value_type = Option<u64>)]
    pub revision: Option<Revision>,
    /// Why the projection is not current; empty where it is.
    pub detail: String,
}

/// The breaker: whether so many containers are silent at once that silence means nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BreakerView {
    /// Whether it is open, so that no container is lost by silence.
    pub open: bool,
    /// The revision of its last change, 0 if there was none; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The revision at which it was last closed or lifted, 0 if never.
    #[schema(value_type = u64)]
    pub settled: Revision,
    /// What opened it; null while it is closed.
    pub silence: Option<MassSilenceView>,
    /// How many containers are suspect now.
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

/// What opened the breaker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MassSilenceView {
    /// How many containers had fallen silent.
    pub silent: u32,
    /// Of how many.
    pub fleet: u32,
    /// Why it opened.
    pub reason: String,
    /// When it opened.
    pub opened_at: Millis,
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

/// One manager as another one sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ManagerView {
    /// Its id, never given out twice.
    #[schema(value_type = u64)]
    pub id: ManagerId,
    /// Where its API is, `host:port`.
    pub api: String,
    /// Where other managers reach it.
    pub peer: String,
    /// Where runners reach it.
    pub session: String,
    /// Whether it votes; a learner only copies the log.
    pub voter: bool,
    /// Whether it leads, as far as the answering manager knows.
    #[serde(default)]
    pub leader: bool,
    /// Whether it answers now and knows a leader. Where its answer is late: whether the leader heard from it lately.
    pub healthy: bool,
    /// Why it is not healthy; null where it is.
    #[serde(default)]
    pub reason: Option<String>,
    /// Whether it has answered for this status. Otherwise `release`, `certificate_ends_at` and `disk` are null.
    #[serde(default)]
    pub answered: bool,
    /// The revision that it has applied. Where it has not answered: the last one that it was known to hold.
    #[schema(value_type = Option<u64>)]
    pub applied: Option<Revision>,
    /// The last cluster version that its program speaks; null until the answering manager has heard it.
    #[serde(default)]
    pub version: Option<u16>,
    /// The release of its program, such as `1.2.0`.
    #[serde(default)]
    pub release: Option<String>,
    /// When the certificate that it shows ends. It is renewed months before.
    #[serde(default)]
    pub certificate_ends_at: Option<Millis>,
    /// The disk of its log and its snapshots.
    #[serde(default)]
    pub disk: Option<DiskView>,
    /// What it has of the bytes of checkpoints.
    #[serde(default)]
    pub blobs: Option<crate::api_types::BlobCounts>,
    /// What it has left of its disk or its memory, where that is too little to take more; null otherwise.
    #[serde(default)]
    pub no_room: Option<String>,
    /// How many milliseconds its wall clock is ahead of most managers', negative where it is behind; null until the
    /// answering manager has heard of most of them.
    #[serde(default)]
    pub clock_ahead: Option<i64>,
}

/// A manager's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    /// What the manager may still fill.
    pub free_bytes: u64,
    /// All of it.
    pub size_bytes: u64,
}

/// What became of finalizing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finalized {
    /// What the answering manager has applied.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The cluster version now.
    pub version: u16,
    /// The cluster version before; the same when there was nothing to do.
    pub before: u16,
}

/// Whether all is well, check by check.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// Whether every check is.
    pub healthy: bool,
    /// The checks.
    pub checks: Vec<Check>,
}

/// One check.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// What is checked. A check that finds several things wrong stands once for each.
    pub name: String,
    /// Whether it is well.
    pub healthy: bool,
    /// What was found, and what to do where it is not well.
    pub detail: String,
}

/// Asks for another leader.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Who shall lead; the voter that is furthest ahead when absent.
    #[serde(default)]
    #[schema(value_type = Option<u64>)]
    pub to: Option<ManagerId>,
}
