//! The objects as `0d13ebb` stored them: postcard, fields by position.
//!
//! Types whose stored form has not changed, or has only gained variants at the end, are today's.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc};

use serde::Deserialize;

pub use super::labels::{Labels, Selector};
use quorate_model as today;
pub use quorate_model::{
    AgentId, AgentState, ContainerId, ContainerState, Desired, DisconnectPolicy, EngineId, EngineRef,
    EngineState, Event, EventId, EventType, FindingKind, HealthStatus, JoinRole, JoinTokenId, ManagerId,
    Name, Networks, ObservedState, RestartPolicy, Revision, Role, ScanCount, ScanId, ScanPlan, ScanState,
    SecretHash, Strategy, Subject, Timestamp, TokenId,
};

#[derive(Deserialize)]
pub struct PeerInfo {
    pub peer: String,
    pub api: String,
    pub session: String,
}

#[derive(Deserialize)]
pub struct Member {
    pub info: PeerInfo,
    pub incarnation: u64,
}

#[derive(Clone, Deserialize)]
pub struct Token {
    pub id: TokenId,
    pub name: Name,
    pub role: Role,
    pub hash: SecretHash,
    pub expires_at: Option<Timestamp>,
    pub version: Revision,
}

#[derive(Clone, Deserialize)]
pub struct JoinToken {
    pub id: JoinTokenId,
    pub role: JoinRole,
    pub hash: SecretHash,
    pub expires_at: Option<Timestamp>,
    pub uses_left: Option<u32>,
    pub version: Revision,
}

#[derive(Deserialize)]
pub struct Config {
    pub name: Name,
    pub content_type: smol_str::SmolStr,
    pub value: bytes::Bytes,
    pub version: Revision,
    pub created: Revision,
    pub updated_at: Timestamp,
}

#[derive(Clone, Default, Deserialize)]
pub struct Breaker {
    pub open: Option<MassSilence>,
    pub settled: Revision,
    pub version: Revision,
}

#[derive(Clone, Deserialize)]
pub struct MassSilence {
    pub silent: u32,
    pub fleet: u32,
    pub since: Revision,
    pub reason: String,
    pub at: Timestamp,
}

/// Not validated, because the old release accepted more characters. It compared the addresses of sockets as paths.
#[derive(Clone, PartialEq, Deserialize)]
pub struct EngineUrl(pub PathBuf);

#[derive(Clone, PartialEq, Deserialize)]
pub struct Engine {
    pub id: EngineId,
    pub name: Name,
    pub url: EngineUrl,
    pub state: EngineState,
    pub reason: String,
    pub version: Revision,
    pub added_at: Timestamp,
}

#[derive(Clone, PartialEq, Deserialize)]
pub struct AgentSpec {
    pub name: Name,
    pub command: String,
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub working_dir: Option<String>,
    pub labels: Labels,
    pub resources: Resources,
    pub constraints: String,
    pub strategy: Strategy,
    pub restart: RestartPolicy,
    pub on_disconnect: DisconnectPolicy,
    pub stop_grace_seconds: u64,
}

#[derive(Clone, PartialEq, Deserialize)]
pub struct Agent {
    pub id: AgentId,
    pub spec: AgentSpec,
    pub desired: Desired,
    pub state: AgentState,
    pub reason: String,
    pub container: Option<ContainerId>,
    pub epoch: Revision,
    pub restarts: u32,
    pub version: Revision,
    pub deployed_at: Timestamp,
}

#[derive(Deserialize)]
pub struct AgentReport {
    pub agent: AgentId,
    pub epoch: Revision,
    pub state: AgentState,
    pub reason: String,
    pub restarts: u32,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
pub struct Resources {
    pub cpu_millis: u64,
    pub memory_bytes: u64,
}

impl Resources {
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }
    pub fn minus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
        }
    }
    pub fn fits(self, room: Self) -> bool {
        self.cpu_millis <= room.cpu_millis && self.memory_bytes <= room.memory_bytes
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
pub struct Capabilities {
    pub platform: String,
    pub runner: String,
}

#[derive(Clone, PartialEq, Deserialize)]
pub struct Adoption {
    pub adopted: bool,
    pub reason: String,
    pub token: Option<JoinTokenId>,
}

#[derive(Deserialize)]
struct StoredAssessment {
    number: u64,
    kernel: String,
    cpus: u32,
    cpu_limit_millis: Option<u64>,
    memory_bytes: u64,
    memory_limit_bytes: Option<u64>,
    disk_bytes: u64,
    disk_free_bytes: u64,
    gpus: Vec<String>,
    interpreters: BTreeMap<String, String>,
    declared: Vec<String>,
}

/// An assessment in today's form, within its bounds, which have not changed.
#[derive(Clone, PartialEq, Deserialize)]
#[serde(from = "StoredAssessment")]
pub struct Assessment(pub today::HostInfo);

impl From<StoredAssessment> for Assessment {
    fn from(old: StoredAssessment) -> Self {
        let assessment = today::HostInfo {
            number: old.number,
            kernel: old.kernel,
            cpus: old.cpus,
            cpu_limit_millis: old.cpu_limit_millis,
            memory_bytes: old.memory_bytes,
            memory_limit_bytes: old.memory_limit_bytes,
            disk_bytes: old.disk_bytes,
            disk_free_bytes: old.disk_free_bytes,
            gpus: old.gpus,
            interpreters: old.interpreters,
            declared: old.declared,
            ..today::HostInfo::default()
        };
        Self(assessment.bounded().0)
    }
}

impl Assessment {
    fn fact(&self, key: &str) -> Option<&str> {
        if let Some(name) = key.strip_prefix("interpreter/") {
            return self.0.interpreters.get(name).map(String::as_str);
        }
        let name = key.strip_prefix("capability/")?;
        let found = name == "gpu" && !self.0.gpus.is_empty();
        (found || self.0.declared.iter().any(|declared| declared == name)).then_some("")
    }
}

#[derive(Clone, PartialEq, Deserialize)]
pub struct Container {
    pub id: ContainerId,
    pub name: Name,
    pub state: ContainerState,
    pub reason: String,
    pub fenced: bool,
    pub cordoned: Option<String>,
    pub silent_since: Revision,
    pub engine: Option<EngineRef>,
    pub engine_container: Option<String>,
    pub address: Option<String>,
    pub fingerprint: Option<String>,
    pub invited: Option<JoinTokenId>,
    pub image: Option<String>,
    pub networks: Networks,
    pub health: HealthStatus,
    pub labels: Labels,
    pub capabilities: Capabilities,
    pub resources: Resources,
    pub assessment: Option<Arc<Assessment>>,
    pub adoption: Option<Adoption>,
    pub enrolled: bool,
    pub boot: u64,
    pub started: Revision,
    pub connected: Revision,
    pub version: Revision,
    pub registered_at: Timestamp,
}

impl Container {
    pub fn tokens(&self) -> impl Iterator<Item = JoinTokenId> {
        let adoption = self.adoption.as_ref().and_then(|adoption| adoption.token);
        self.invited.into_iter().chain(adoption)
    }
    pub fn meets(&self, constraints: &Selector<'_>) -> bool {
        let found = |key: &str| self.assessment.as_ref().and_then(|found| found.fact(key));
        constraints.holds(|key| self.labels.get(key).or_else(|| found(key)))
    }
    pub fn leave_engine(&mut self) {
        self.engine = None;
        self.networks = Networks::default();
        self.health = HealthStatus::Unchecked;
    }
    pub fn takes_agents(&self) -> bool {
        self.state == ContainerState::Ready
            && self.cordoned.is_none()
            && self.health != HealthStatus::Unhealthy
    }
}

#[derive(Deserialize)]
pub struct Found {
    pub id: ContainerId,
    pub container: String,
    pub name: Name,
    pub image: String,
    pub labels: Labels,
    pub networks: Option<Networks>,
    pub health: Option<HealthStatus>,
    pub state: ObservedState,
    pub detail: String,
}

#[derive(Clone, Deserialize)]
pub struct Scan {
    pub id: ScanId,
    pub plan: ScanPlan,
    pub scheduled: bool,
    pub state: ScanState,
    pub reason: String,
    pub count: ScanCount,
    pub term: u64,
    pub seen: Vec<ContainerId>,
    pub asked: Revision,
    pub version: Revision,
    pub asked_at: Timestamp,
    pub ended_at: Option<Timestamp>,
}

#[derive(Deserialize)]
pub struct Met {
    pub id: ContainerId,
    pub name: Name,
    pub address: SocketAddr,
    pub fingerprint: String,
}

#[derive(Clone, Deserialize)]
pub struct Finding {
    pub address: SocketAddr,
    pub kind: FindingKind,
    pub detail: String,
    pub scan: ScanId,
    pub seen_at: Timestamp,
}
