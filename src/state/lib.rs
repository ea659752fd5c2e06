//! The replicated state machine: the cluster's objects, and how commands change them.
//!
//! Apply is a pure function, `apply(state, entry) -> reply`. It uses no clock, randomness, I/O, tasks or hash-ordered
//! iteration, so every manager computes the same state from the same log. Time comes from the proposals and never goes
//! backwards. The state uses structural sharing: a clone costs a few reference counts, so readers, planners and the
//! snapshot writer each hold their own version and never block apply.
//!
//! Tables are the source of truth. Indexes are derived from them, left out of snapshots and rebuilt on load.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `state` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `state` | the replicated state machine: applies commands and records events; does no I/O | |
//! | `plan` | scheduling and failure detection decisions, computed from a state; does no I/O | `state` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

#[macro_use]
extern crate quorate_model;

mod access;
mod agents;
mod bundles;
mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod engines;
mod gateway;
mod hub;
mod invariants;
mod liveness;
mod migrations;
pub mod plan;
mod reasons;
mod store;

use std::{net::SocketAddr, sync::Arc};

use imbl::OrdMap;
use quorate_model::{self as model, command};

use self::{
    access::{audit::Audit, namespaces::Upload},
    agents::{emergency::Hold, placement::Placements},
    checkpoints::{
        going_back::DirectoryUse, inline::InlineDeltas, restore_points::RestorePoint, saves::Saves,
    },
    cluster::events::Events,
    hub::{Discarded, HubHead, RecentMessageIds},
    store::{
        idempotency::IdempotencyCache,
        index::Index,
        part::{Part, part},
        touched::Written,
    },
};
use crate::{
    command::{Command, IdempotencyKey, Outcome, Proposal, Rejection, Reply},
    model::{
        Agent, AgentId, Authority, Blob, BlobId, Breaker, Bundle, BundleId, Checkpoint, ClusterSettings,
        Config, Container, ContainerId, EmergencyStop, EmergencyStopId, Engine, EngineId, Finding,
        GatewaySettings, HostCertificate, HostName, ImageSettings, IssuerKeys, JoinToken, JoinTokenId,
        Liveness, ManagerId, ManagerPin, Migration, MigrationId, Name, Namespace, NamespaceName, ObjectKind,
        PlacementId, Pool, PoolId, Rebalance, ReplicaId, Revision, RunnerPin, Scan, ScanId, Scope, Secret,
        SsoRule, Tables, Timestamp, Token, TokenId,
        hub::{DeadLetter, MailboxId, Sender},
    },
};

pub use self::access::audit::AuditRecord;
pub use self::access::namespaces::grants::Excess;
pub use self::access::namespaces::reads::{Captured, Captures};
pub use self::agents::fit;
pub(crate) use self::agents::shared_memory::MemoryGroup;
pub use self::checkpoints::{folds::DueFold, lost_blobs::SeenLosses};
pub use self::cluster::limits::{Limit, LimitUsage};
pub use self::cluster::quota::{
    MAX_AGENTS, MAX_CONFIG_TOTAL_BYTES, MAX_CONTAINER_TOTAL_BYTES, MAX_CONTAINERS, MAX_ENGINES, MAX_JOINED,
    MAX_SPEC_TOTAL_BYTES, MAX_TOKENS,
};
pub(crate) use self::engines::spread::MAX_SPREAD_BY_DEFAULT;
pub use self::invariants::Violation;
pub use self::store::import::Import;
pub use self::store::sections::SnapshotError;
pub use self::{
    agents::replica::{ReplicaStatus, UNSCHEDULABLE_AFTER},
    engines::{
        discovery::{MAX_CANDIDATES, MAX_FINDINGS, MAX_SCANS_UNDER_WAY},
        pool::is_retired,
    },
    hub::{
        HubTotals, KeyStore, KeyUsage, MAX_HUB_BYTES, MAX_KEY_MEMORY, Mailbox, PackUsage, Position, Record,
        ResolvedCaller, Unsettled, Usage,
    },
    migrations::{disruption_budget::SETTLED, migration::MAX_MOVING},
    store::{
        changes::{Changes, Counts},
        index::Placed,
        touched::{ByState, TableRevisions},
    },
};

/// Whatever apply decides for one command.
type Decision = Result<Outcome, Rejection>;

/// Everything the managers agree on.
#[derive(Debug, Clone, Default)]
pub struct State {
    revision: Revision,
    term: u64,
    tables: TableRevisions,
    now: Timestamp,
    cluster_id: String,
    /// Zero until it is first raised; see [`State::cluster_version`].
    cluster_version: u16,
    next_manager: ManagerId,
    allocated: OrdMap<ManagerId, u64>,
    manager_pins: OrdMap<ManagerId, ManagerPin>,
    runner_pins: OrdMap<ContainerId, RunnerPin>,
    authority: Authority,
    configs: OrdMap<Name, Arc<Config>>,
    config_bytes: u64,
    containers: OrdMap<ContainerId, Arc<Container>>,
    agents: OrdMap<AgentId, Arc<Agent>>,
    placements: Placements,
    next_placement: PlacementId,
    engines: OrdMap<EngineId, Arc<Engine>>,
    tokens: OrdMap<TokenId, Arc<Token>>,
    join_tokens: OrdMap<JoinTokenId, Arc<JoinToken>>,
    answers: IdempotencyCache,
    breaker: Breaker,
    liveness: Liveness,
    scans: OrdMap<ScanId, Arc<Scan>>,
    findings: OrdMap<SocketAddr, Arc<Finding>>,
    events: Events,
    audit: Audit,
    secrets: OrdMap<Name, Arc<Secret>>,
    /// Of each replica that has some, oldest first.
    checkpoints: OrdMap<ReplicaId, Arc<[Checkpoint]>>,
    /// See [`State::collected`].
    collected: Revision,
    migrations: OrdMap<MigrationId, Arc<Migration>>,
    rebalance: Option<Rebalance>,
    pools: OrdMap<PoolId, Arc<Pool>>,
    hub: HubHead,
    mailboxes: OrdMap<MailboxId, Arc<Mailbox>>,
    dead_letters: OrdMap<u64, Arc<DeadLetter>>,
    sent: OrdMap<Sender, Arc<RecentMessageIds>>,
    /// The checksums of some messages in `sent`, by their sender and number. Empty before cluster version 5.
    sent_checksums: OrdMap<(Sender, u64), u32>,
    /// What runners were refused. It is kept apart, so that they can't push out what people have done.
    refusals: Audit,
    /// Letters of deleted and purged mailboxes, in the order in which they are disposed of.
    discarded: OrdMap<u64, Discarded>,
    /// When each loss was recorded.
    lost_blobs: OrdMap<BlobId, Timestamp>,
    bundles: OrdMap<BundleId, Arc<Bundle>>,
    /// The chunks of the checkpoints that are state directories, by version. Version 0 holds those of an unfinished save.
    chunks: OrdMap<(ReplicaId, Revision), Arc<[Blob]>>,
    images: ImageSettings,
    emergency_stops: OrdMap<EmergencyStopId, Arc<EmergencyStop>>,
    /// The agents that emergency stops cover.
    holds: OrdMap<AgentId, Hold>,
    /// The states and timers of each agent's keys and replicas.
    key_stores: OrdMap<AgentId, Arc<KeyStore>>,
    gateway: GatewaySettings,
    /// For each replica whose last save failed, the container that has its state directory.
    unsaved: OrdMap<ReplicaId, ContainerId>,
    /// The revision of the last recovery or restore at cluster version 3 or later.
    recovered: Revision,
    /// The revision at which the cluster was finalized at version 3; zero before that.
    v3_since: Revision,
    /// The earlier generations of each agent whose last checkpoints are kept, oldest first.
    restore_points: OrdMap<AgentId, Arc<[RestorePoint]>>,
    /// See [`State::pending_restore`].
    restores: OrdMap<ReplicaId, Revision>,
    settings: Arc<ClusterSettings>,
    system_secrets: OrdMap<Name, Arc<Secret>>,
    /// The gateway's certificates from the ACME server.
    certificates: OrdMap<HostName, Arc<HostCertificate>>,
    backups: Arc<crate::model::BackupRecords>,
    namespaces: OrdMap<NamespaceName, Arc<Namespace>>,
    sso_rules: OrdMap<Name, Arc<SsoRule>>,
    /// The keys of the issuers that rules name, by URL.
    issuer_keys: OrdMap<String, Arc<IssuerKeys>>,
    /// The namespace that has each used container of a pool to itself; `None` stands for the agents outside all namespaces.
    tenants: OrdMap<ContainerId, Option<NamespaceName>>,
    /// The progress of scoped tokens' uploads of each bundle.
    uploads: OrdMap<BundleId, Arc<Upload>>,
    /// The segments of the checkpoints that are incremental saves.
    saves: OrdMap<ReplicaId, Arc<Saves>>,
    directories: OrdMap<ReplicaId, DirectoryUse>,
    inline_deltas: InlineDeltas,
    index: Index,
    written: Written,
}

/// All of the state that can't be computed, but for single numbers and texts: each part once, in the order of snapshots.
/// A new table is a field of [`State`], and a line at the end.
const PARTS: &[Part] = &[
    part!(allocated, table "managers", Cluster),
    part!(configs, table "configs", Config),
    part!(containers, table "containers", Container),
    // Changes of these two are found in `Written`, not by a comparison.
    part!(agents, table "agents"),
    part!(placements, table "placements"),
    part!(engines, table "engines", Engine),
    part!(tokens, table "tokens", Token),
    part!(join_tokens, table "join-tokens", JoinToken),
    part!(answers, value "answers"),
    part!(breaker, value "breaker", Breaker),
    part!(liveness, value "liveness", Cluster),
    part!(scans, table "scans", Scan),
    part!(findings, table "findings", Scan),
    part!(events, value "events"),
    part!(audit, value "audit"),
    part!(manager_pins, table "manager-pins", Cluster),
    part!(authority, value "authority", Cluster),
    part!(runner_pins, table "runner-pins", Cluster),
    part!(secrets, table "secrets", Secret),
    part!(checkpoints, table "checkpoints", Checkpoint),
    part!(collected, value "collected", Checkpoint),
    part!(migrations, table "migrations", Migration),
    part!(rebalance, value "rebalance", Migration),
    part!(pools, table "pools", Pool),
    part!(hub, value "hub"),
    part!(mailboxes, table "mailboxes", Message),
    part!(dead_letters, table "dead-letters", Mailbox),
    part!(sent, table "sent"),
    part!(sent_checksums, table "sent-checksums"),
    part!(refusals, value "refusals"),
    part!(lost_blobs, table "lost-blobs", Checkpoint),
    part!(discarded, table "discarded"),
    part!(bundles, table "bundles", Checkpoint),
    part!(chunks, table "chunks", Checkpoint),
    part!(images, value "images", Pool),
    part!(emergency_stops, table "emergency-stops", Agent),
    part!(holds, table "holds", Agent),
    part!(key_stores, table "keys"),
    part!(gateway, value "gateway", Cluster),
    part!(unsaved, table "unsaved", Agent),
    part!(recovered, value "recovered"),
    part!(v3_since, value "v3-since"),
    part!(restore_points, table "restore-points"),
    part!(restores, table "restores"),
    part!(settings, value "settings", Cluster),
    part!(system_secrets, table "system-secrets", Cluster),
    part!(certificates, table "certificates", Cluster),
    part!(backups, value "backups", Cluster),
    part!(namespaces, table "namespaces", Cluster),
    part!(sso_rules, table "sso-rules", Cluster),
    part!(issuer_keys, table "issuer-keys", Cluster),
    part!(tenants, table "tenants"),
    part!(uploads, table "uploads", Checkpoint),
    part!(saves, table "saves", Checkpoint),
    part!(directories, table "directories"),
    part!(inline_deltas, table "inline-deltas"),
];

impl State {
    /// Applies the entry at `revision`, which a leader of `term` appended.
    pub fn apply(&mut self, revision: Revision, term: u64, proposal: &Proposal) -> Reply {
        self.advance(revision, term);
        self.pass_time(proposal.at);
        let Some(key) = &proposal.key else {
            return Reply {
                revision,
                replayed: false,
                result: self.decide_for(proposal),
            };
        };
        self.answers.forget_old(self.now);
        if let Some(answer) = self.answers.find(key) {
            return match answer {
                Ok(first) => Reply {
                    replayed: true,
                    ..first
                },
                Err(reused) => Reply {
                    revision,
                    replayed: false,
                    result: Err(reused),
                },
            };
        }
        let reply = Reply {
            revision,
            replayed: false,
            result: self.decide_for(proposal),
        };
        // The API judges such a change again, and proposes it with the same key.
        let is_retried = proposal.command.is_bound_to_generation()
            && matches!(reply.result, Err(Rejection::Condition { .. }));
        if !is_retried {
            self.answers.remember(key, &reply, self.now);
        }
        reply
    }

    /// Log time never goes back. How far it goes on is the leader's to say, which knows most managers' clocks and its own
    /// monotonic one.
    fn pass_time(&mut self, at: Timestamp) {
        planted!(LogTimeGoesBack => self.now = at; return;);
        self.now = self.now.max(at);
    }

    /// Notes an entry that carries no command: a leader's first, or a membership change.
    pub fn advance(&mut self, revision: Revision, term: u64) {
        self.revision = revision;
        self.term = term;
    }

    /// Decides, and notes for whom if it took effect.
    fn decide_for(&mut self, proposal: &Proposal) -> Decision {
        let asked = self.asked_for(proposal);
        let scope = proposal.by.scope().cloned().unwrap_or_default();
        let decision = self.decide(&scope, &proposal.command);
        if decision.is_ok() {
            self.note_audit(&proposal.command, asked);
        }
        decision
    }

    fn decide(&mut self, scope: &Scope, command: &Command) -> Decision {
        let command = self.authorize(scope, command)?;
        let decision = self.dispatch(scope, &command);
        self.wake_for_load(&command);
        decision
    }

    fn dispatch(&mut self, scope: &Scope, command: &Command) -> Decision {
        match command {
            Command::Cluster(of) => self.compare(command, |state| state.decide_cluster(of)),
            Command::Config(of) => {
                // Written often, and no event tells of it: nothing is kept to compare with.
                let decision = self.decide_config(of);
                if decision.is_ok() {
                    self.tables.note(Tables::of(&[ObjectKind::Config]), self.revision);
                    self.config_changed(command);
                }
                decision
            }
            Command::Container(of) => self.compare(command, |state| state.decide_container(of)),
            Command::Agent(of) => self.compare(command, |state| state.decide_agent(of)),
            Command::Engine(of) => self.compare(command, |state| state.decide_engine(of)),
            Command::Discovery(of) => self.compare(command, |state| state.decide_discovery(of)),
            Command::Secret(of) => self.compare(command, |state| state.decide_secret(of)),
            Command::Checkpoint(of) => self.compare(command, |state| state.decide_checkpoint(of)),
            Command::Migration(of) => self.compare(command, |state| state.decide_migration(of)),
            Command::Pool(of) => self.compare(command, |state| state.decide_pool(of)),
            Command::Hub(of) => self.decide_hub(of),
            Command::Bundle(of) => self.compare(command, |state| state.decide_bundle(scope, of)),
            Command::Namespace(of) => self.compare(command, |state| state.decide_namespace(of)),
            Command::Sso(of) => self.compare(command, |state| state.decide_sso(of)),
        }
    }

    /// Decides, and tells what that has changed.
    fn compare(&mut self, command: &Command, decide: impl FnOnce(&mut Self) -> Decision) -> Decision {
        let before = self.before();
        let decision = decide(self);
        if decision.is_ok() {
            self.advance_moves();
        }
        let cluster = (command.family() == ObjectKind::Cluster) && decision.is_ok();
        let changed = self.note_changes(&before, cluster);
        self.tell(&before, &changed, command);
        decision
    }

    /// Does what follows for migrations and drains from any change, and from the passing of time.
    fn advance_moves(&mut self) {
        self.advance_migrations();
        if !self.index.draining.is_empty() {
            self.advance_drains();
            // A drain that is forced stops the source of a migration, whose undo may empty another container.
            self.advance_migrations();
            self.advance_drains();
        }
    }

    /// Whether any entry at this time would take a step of a migration or of a drain.
    pub fn moves_are_due(&self, now: Timestamp) -> bool {
        self.migrations_are_due(now) || self.drains_are_due(now)
    }

    /// A copy of the state at a later time, for plans.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Self {
        Self {
            now: self.now.max(now),
            ..self.clone()
        }
    }

    /// Applies a command as if it were the next log entry. Call it on a copy of the state, for dry runs and plans.
    ///
    /// # Errors
    /// The rejection that the command would get.
    pub fn simulate(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        self.simulate_in(&Scope::default(), command)
    }

    /// Like [`Self::simulate`], for a token with this scope.
    pub(crate) fn simulate_in(&mut self, scope: &Scope, command: &Command) -> Result<Outcome, Rejection> {
        self.revision += 1;
        self.decide(scope, command)
    }

    /// The revision of the last entry.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The term of the last entry.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The first answer to a request, while it is kept.
    pub fn answered(&self, key: &IdempotencyKey) -> Option<Reply> {
        self.answers.find(key)?.ok()
    }

    /// Log time: the latest clock any proposer has shown.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// The cluster's id; `None` until it is bootstrapped.
    pub fn cluster_id(&self) -> Option<&str> {
        (!self.cluster_id.is_empty()).then_some(&self.cluster_id)
    }
}

#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
#[cfg(test)]
pub(crate) mod tests;
