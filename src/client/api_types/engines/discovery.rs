//! Scans, what they met, and the approval of candidates.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use utoipa::{
    ToSchema,
    openapi::{
        ArrayBuilder, ObjectBuilder,
        schema::{SchemaType, Type},
    },
};

use crate::model::{
    Cidr, ContainerId, Finding, FindingKind, Name, Revision, Scan, ScanId, ScanState, Timestamp,
};

/// A request to start a network scan.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanRequest {
    /// The networks to scan, such as `10.1.0.0/24` or `fd00::/120`; at most 256 networks and 65,536 addresses in total.
    #[schema(min_items = 1, max_items = 256)]
    pub cidrs: Vec<Cidr>,
    /// The ports to probe on each address, at most 16. Defaults to 7997 and 2375.
    #[serde(default)]
    #[schema(schema_with = ports_schema)]
    pub ports: Option<Vec<u16>>,
}

fn ports_schema() -> ArrayBuilder {
    let port = ObjectBuilder::new().schema_type(Type::Integer);
    ArrayBuilder::new()
        .schema_type(SchemaType::from_iter([Type::Array, Type::Null]))
        .items(port.minimum(Some(1)).maximum(Some(u16::MAX)))
        .min_items(Some(1))
        .max_items(Some(16))
        .description(Some(
            "The ports to probe on each address. Defaults to 7997 and 2375.",
        ))
}

/// A network scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScanView {
    /// The scan's id.
    pub id: ScanId,
    /// `waiting`, `running`, `done`, `cancelled` or `interrupted`.
    pub state: ScanState,
    /// The reason for the state.
    pub reason: String,
    /// Whether the scan was scheduled by the configuration, rather than requested by an operator.
    pub scheduled: bool,
    /// The networks to scan.
    pub cidrs: Vec<Cidr>,
    /// The ports to probe on each address.
    pub ports: Vec<u16>,
    /// The number of endpoints (address and port) probed so far.
    pub done: u64,
    /// The total number of endpoints to probe.
    pub total: u64,
    /// The number of runners that proved they have a join token and were sent the addresses to join.
    pub proven: u32,
    /// The number of candidates found: runners without a join token.
    pub candidates: u32,
    /// The number of other findings that need attention.
    pub findings: u32,
    /// The revision of the scan's last change.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// When the scan was requested.
    pub asked_at: Timestamp,
    /// When the scan ended.
    pub ended_at: Option<Timestamp>,
}

impl From<&Scan> for ScanView {
    fn from(scan: &Scan) -> Self {
        Self {
            id: scan.id,
            state: scan.state,
            reason: scan.reason.clone(),
            scheduled: scan.scheduled,
            cidrs: scan.plan.cidrs().to_vec(),
            ports: scan.plan.ports().to_vec(),
            done: scan.count.done,
            total: scan.plan.total(),
            proven: scan.count.proven,
            candidates: scan.count.candidates,
            findings: scan.count.findings,
            version: scan.version,
            asked_at: scan.asked_at,
            ended_at: scan.ended_at,
        }
    }
}

/// The response to starting a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ScanAsked)]
pub struct StartScanResponse {
    /// The scan's id.
    pub id: ScanId,
    /// The number of endpoints (address and port) that the scan will probe.
    pub total: u64,
    /// The revision at which the scan was requested.
    #[schema(value_type = u64)]
    pub version: Revision,
}

/// A scan result that needs an operator's attention. Quorate takes no action on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FindingView {
    /// The address and port of the finding.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// `open_engine`, `foreign_runner` or `odd_runner`.
    pub kind: FindingKind,
    /// A description of the finding.
    pub detail: String,
    /// The recommended action.
    pub advice: String,
    /// The last scan that reported the finding.
    pub scan: ScanId,
    /// When the finding was last seen.
    pub seen_at: Timestamp,
}

impl From<&Finding> for FindingView {
    fn from(finding: &Finding) -> Self {
        Self {
            address: finding.address,
            kind: finding.kind,
            detail: finding.detail.clone(),
            advice: advice(finding.kind).to_owned(),
            scan: finding.scan,
            seen_at: finding.seen_at,
        }
    }
}

fn advice(kind: FindingKind) -> &'static str {
    match kind {
        FindingKind::OpenEngine => {
            "anyone who can reach this port controls the machine: close the port, require client certificates (dockerd \
             --tlsverify), or make the engine listen on a Unix socket only; then add it with `quorate engine add`"
        }
        FindingKind::ForeignRunner => {
            "the runner may belong to another cluster; if it is yours, give it a join token from \
             `quorate cluster join-token create`"
        }
        FindingKind::OddRunner => {
            "check what is listening on this port; if it is a runner of another version, upgrade it"
        }
    }
}

/// Network scans and their findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscoveryView {
    /// Waiting and running scans, and the most recently finished ones; newest first.
    pub scans: Vec<ScanView>,
    /// The findings, ordered by address.
    pub findings: Vec<FindingView>,
    /// The number of candidates awaiting approval. `GET /api/v1/containers` lists them.
    pub candidates: usize,
    /// The revision at which this data was read.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// A request to approve a candidate.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The fingerprint of the key that you verified, as 64 hexadecimal digits. The request is rejected if the candidate has a
    /// different key. Approval applies to the key, because a candidate chooses its own name.
    #[schema(pattern = "^[0-9a-fA-F]{64}$")]
    pub fingerprint: String,
}

/// An approved candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Approved {
    /// The container's id, which the approval does not change.
    pub id: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The fingerprint of the approved key.
    pub fingerprint: String,
    /// The reason why the candidate could not be sent the addresses to join. If this is set, approve the candidate again.
    pub trouble: Option<String>,
    /// The revision of the approval.
    #[schema(value_type = u64)]
    pub revision: Revision,
}
