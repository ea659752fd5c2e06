//! The commands in a log of `0d13ebb`. Config commands, conditions and replies have not changed.

use serde::Deserialize;

use super::model::{
    AgentId, AgentReport, AgentSpec, Assessment, Capabilities, ContainerId, ContainerState, Desired,
    EngineId, EngineState, EngineUrl, Finding, Found, JoinToken, JoinTokenId, Labels, ManagerId, Met, Name,
    Resources, Revision, ScanCount, ScanId, ScanPlan, ScanState, Timestamp, Token, TokenId,
};
pub use quorate_model::{
    ObjectKind as Kind,
    command::{ConfigCommand, IdempotencyKey, Outcome, Precondition, Rejection, Reply},
};

#[derive(Deserialize)]
pub struct Proposal {
    pub at: Timestamp,
    pub key: Option<IdempotencyKey>,
    pub command: Command,
}

#[derive(Deserialize)]
pub enum Command {
    Cluster(ClusterCommand),
    Config(ConfigCommand),
    Container(ContainerCommand),
    Agent(AgentCommand),
    Engine(EngineCommand),
    Discovery(DiscoveryCommand),
}

#[derive(Deserialize)]
pub enum ClusterCommand {
    Bootstrap {
        cluster_id: String,
        admin: Token,
        join: JoinToken,
        next_manager: ManagerId,
    },
    AllocateManager {
        token: JoinTokenId,
        incarnation: u64,
    },
    RetireManager(ManagerId),
    CreateToken(Token),
    RevokeToken(TokenId),
    CreateJoinToken(JoinToken),
    RevokeJoinToken(JoinTokenId),
    OpenBreaker {
        term: u64,
        version: Revision,
        silent: u32,
        fleet: u32,
        since: Revision,
        reason: String,
    },
    CloseBreaker {
        term: u64,
        version: Revision,
    },
    LiftBreaker {
        condition: Precondition,
    },
}

#[derive(Deserialize)]
pub enum ContainerCommand {
    Enroll {
        id: ContainerId,
        token: JoinTokenId,
        name: Name,
        engine_container: Option<String>,
    },
    Register {
        id: ContainerId,
        name: Name,
        labels: Labels,
    },
    Connect {
        id: ContainerId,
        boot: u64,
        address: String,
        engine_container: Option<String>,
        labels: Labels,
        capabilities: Capabilities,
        resources: Resources,
    },
    Judge {
        id: ContainerId,
        version: Revision,
        term: u64,
        state: ContainerState,
        fenced: bool,
        reason: String,
    },
    Leave {
        id: ContainerId,
        boot: u64,
    },
    Observe {
        engine: EngineId,
        as_of: Revision,
        found: Vec<Found>,
    },
    Remove {
        id: ContainerId,
        condition: Precondition,
    },
    Cordon {
        id: ContainerId,
        reason: String,
        condition: Precondition,
    },
    Uncordon {
        id: ContainerId,
        condition: Precondition,
    },
    Assess {
        id: ContainerId,
        boot: u64,
        assessment: Box<Assessment>,
    },
    Approve {
        id: ContainerId,
        fingerprint: String,
        token: JoinToken,
        condition: Precondition,
    },
    Adopt {
        id: ContainerId,
        term: u64,
        engine_container: String,
        token: Option<JoinToken>,
        adopted: bool,
        reason: String,
    },
}

#[derive(Deserialize)]
pub enum AgentCommand {
    Deploy {
        id: AgentId,
        spec: Box<AgentSpec>,
    },
    SetDesired {
        id: AgentId,
        desired: Desired,
        condition: Precondition,
    },
    Place(Vec<Placement>),
    Report {
        container: ContainerId,
        boot: u64,
        reports: Vec<AgentReport>,
    },
}

#[derive(Deserialize)]
pub struct Placement {
    pub agent: AgentId,
    pub version: Revision,
    pub container: ContainerId,
}

#[derive(Deserialize)]
pub enum EngineCommand {
    Add {
        id: EngineId,
        name: Name,
        url: EngineUrl,
    },
    Remove {
        id: EngineId,
        condition: Precondition,
    },
    SetState {
        id: EngineId,
        state: EngineState,
        reason: String,
    },
}

#[derive(Deserialize)]
pub enum DiscoveryCommand {
    Scan {
        id: ScanId,
        plan: ScanPlan,
        scheduled: bool,
    },
    Progress {
        id: ScanId,
        term: u64,
        count: ScanCount,
        met: Vec<Met>,
        findings: Vec<Finding>,
    },
    End {
        id: ScanId,
        term: u64,
        state: ScanState,
        complete: bool,
        reason: String,
    },
    Cancel {
        id: ScanId,
    },
}
