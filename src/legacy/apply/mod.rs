//! The state machine of release `0d13ebb`, copied from that release without its queries.
//!
//! The entries after the last snapshot must be replayed with the rules under which they were acknowledged. The current rules
//! assign different object versions and reject different commands, so a conditional write that succeeded could fail on
//! replay. Do not change the behaviour of this module.

mod adopt;
mod agent;
mod breaker;
mod cluster;
mod config;
mod container;
mod discovery;
mod engine;
mod enroll;
mod events;
mod observe;
mod quota;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use imbl::OrdMap;
use serde::Deserialize;

use self::events::Events;
use super::{
    command::{Command, IdempotencyKey, Outcome, Proposal, Rejection, Reply},
    model::{
        Agent, AgentId, Breaker, Config, Container, ContainerId, Engine, EngineId, Finding, JoinToken,
        JoinTokenId, ManagerId, Name, Resources, Revision, Scan, ScanId, Timestamp, Token, TokenId,
    },
};

/// How far one entry may move log time.
const MAX_STEP: Duration = Duration::from_secs(3600);
const KEEP_ANSWERS_FOR: Duration = Duration::from_secs(24 * 3600);
const MAX_ANSWERS: usize = 1_000_000;

type Decision = Result<Outcome, Rejection>;

/// The payload of a snapshot. The three tables that events are derived from are cloned for each command.
#[derive(Default, Deserialize)]
pub struct State {
    pub revision: Revision,
    pub term: u64,
    _objects_revision: Revision,
    pub now: Timestamp,
    pub cluster_id: String,
    pub next_manager: ManagerId,
    pub allocated: BTreeMap<ManagerId, u64>,
    pub configs: BTreeMap<Name, Arc<Config>>,
    pub config_bytes: u64,
    pub containers: OrdMap<ContainerId, Arc<Container>>,
    pub agents: OrdMap<AgentId, Arc<Agent>>,
    pub engines: OrdMap<EngineId, Arc<Engine>>,
    pub tokens: BTreeMap<TokenId, Arc<Token>>,
    pub join_tokens: BTreeMap<JoinTokenId, Arc<JoinToken>>,
    /// Replies by idempotency key, oldest first.
    pub answers: VecDeque<(IdempotencyKey, Timestamp, Reply)>,
    pub breaker: Breaker,
    pub scans: BTreeMap<ScanId, Arc<Scan>>,
    pub findings: BTreeMap<SocketAddr, Arc<Finding>>,
    pub events: Events,
    #[serde(skip)]
    index: Index,
}

#[derive(Default)]
struct Index {
    container_names: BTreeMap<Name, ContainerId>,
    engine_containers: BTreeMap<String, ContainerId>,
    agent_names: BTreeMap<Name, AgentId>,
    placed: BTreeMap<ContainerId, Placed>,
    pending: BTreeSet<AgentId>,
    engine_names: BTreeMap<Name, EngineId>,
    fingerprints: BTreeMap<String, ContainerId>,
    invitations: BTreeMap<JoinTokenId, ContainerId>,
    answered: BTreeSet<(TokenId, String)>,
}

#[derive(Clone, Default)]
struct Placed {
    agents: BTreeSet<AgentId>,
    used: Resources,
}

impl State {
    /// Builds the indexes of a state that was read from a snapshot.
    pub fn indexed(mut self) -> Self {
        let index = &mut self.index;
        for (id, container) in &self.containers {
            index.container_names.insert(container.name.clone(), *id);
            if let Some(theirs) = &container.engine_container {
                index.engine_containers.insert(theirs.clone(), *id);
            }
            index.note_candidate(container);
        }
        for (id, agent) in &self.agents {
            index.agent_names.insert(agent.spec.name.clone(), *id);
            index.note_agent(*id, agent);
        }
        for (id, engine) in &self.engines {
            index.engine_names.insert(engine.name.clone(), *id);
        }
        for (key, ..) in &self.answers {
            index.answered.insert((key.principal, key.key.clone()));
        }
        self
    }

    /// Applies a proposal at the current revision and term.
    pub fn apply(&mut self, Proposal { at, key, command }: Proposal) {
        let first = self.now == Timestamp::default();
        let bound = if first { at } else { self.now.after(MAX_STEP) };
        self.now = self.now.max(at.min(bound));
        if let Some(key) = &key {
            self.forget_old_answers();
            if !self.index.answered.insert((key.principal, key.key.clone())) {
                return;
            }
        }
        let reply = Reply {
            revision: self.revision,
            replayed: false,
            result: self.decide(&command),
        };
        self.answers.extend(key.map(|key| (key, self.now, reply)));
    }

    fn forget_old_answers(&mut self) {
        while let Some((key, at, _)) = self.answers.front() {
            if self.answers.len() < MAX_ANSWERS && self.now.since(*at) < KEEP_ANSWERS_FOR {
                return;
            }
            self.index.answered.remove(&(key.principal, key.key.clone()));
            self.answers.pop_front();
        }
    }

    fn decide(&mut self, command: &Command) -> Decision {
        let before = self.before();
        let decision = match command {
            Command::Config(command) => return self.decide_config(command),
            Command::Cluster(command) => self.decide_cluster(command),
            Command::Container(command) => self.decide_container(command),
            Command::Agent(command) => self.decide_agent(command),
            Command::Engine(command) => self.decide_engine(command),
            Command::Discovery(command) => self.decide_discovery(command),
        };
        self.tell(&before, command);
        decision
    }

    fn cluster_id(&self) -> Option<&str> {
        (!self.cluster_id.is_empty()).then_some(&self.cluster_id)
    }
}
