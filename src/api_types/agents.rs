//! Agents, their replicas and their output.

use std::{collections::BTreeMap, sync::Arc};

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    model::{
        Agent, AgentId, AgentSpec, AgentState, ContainerId, Desired, Generation, Millis, Name, OutputSource,
        PlacementId, PlacementRole, Revision, Rollout,
        text::{LAST_WORDS, without_output},
    },
    state::{ReplicaStatus, State},
};

/// What stands in place of a value that is not shown.
pub const HIDDEN: &str = "(hidden)";

/// An agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentView {
    /// Its id.
    pub id: AgentId,
    /// Its name.
    pub name: Name,
    /// The revision of its last change; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The state of the replica that needs attention most: it is `running` only if none waits, starts or has failed.
    pub state: AgentState,
    /// Why it is in this state, and what to do. Why it waits is found out when it is read, and may change without a new
    /// version.
    pub reason: String,
    /// What the operator wants: `running`, `paused`, `stopped` or `removed`.
    pub desired: Desired,
    /// Counts the changes of its spec, from 1.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// Where its first replica is placed.
    pub container: Option<ContainerId>,
    /// The name of that container.
    pub container_name: Option<Name>,
    /// The revision that placed its first replica: the fencing token.
    #[schema(value_type = u64)]
    pub epoch: Revision,
    /// How often its replicas' processes were started again in their placements.
    pub restarts: u32,
    /// How many replicas are in which state.
    pub counts: ReplicaCounts,
    /// Its last roll-out.
    pub rollout: Option<Arc<Rollout>>,
    /// Its replicas, in order.
    pub replicas: Vec<ReplicaView>,
    /// When it was deployed.
    pub deployed_at: Millis,
    /// What to run. The values in `env` are `(hidden)` for who may not change agents.
    pub spec: Arc<AgentSpec>,
}

impl AgentView {
    /// An agent with where its replicas are.
    pub fn new(agent: &Agent, state: &State) -> Self {
        let replicas: Vec<_> = state
            .replicas(agent)
            .into_iter()
            .map(|status| ReplicaView::new(status, state))
            .collect();
        // An agent has at least one; without, it would be one that waits.
        let first = replicas.first();
        let telling = ReplicaView::telling(&replicas);
        let reason = telling.map(|replica| replica.as_reason_of(replicas.len()));
        Self {
            id: agent.id,
            name: agent.spec.name.clone(),
            version: agent.version,
            state: telling.map_or(AgentState::Pending, |replica| replica.state),
            reason: reason.unwrap_or_default(),
            desired: agent.desired,
            generation: agent.generation,
            container: first.and_then(|first| first.container),
            container_name: first.and_then(|first| first.container_name.clone()),
            epoch: first.map_or(0, |first| first.epoch),
            restarts: replicas
                .iter()
                .map(|replica| replica.restarts)
                .fold(0, u32::saturating_add),
            counts: ReplicaCounts::of(agent, state, &replicas),
            rollout: agent.rollout.clone(),
            replicas,
            deployed_at: agent.deployed_at,
            spec: agent.spec.clone(),
        }
    }

    /// Leaves of its environment only the names: values may be secrets.
    pub fn hide_environment(&mut self) {
        hide_environment(&mut self.spec);
    }

    /// Hides the output that its reasons quote.
    pub fn hide_output(&mut self) {
        if self.has_output() {
            let replicas = self.replicas.iter_mut().map(|replica| &mut replica.reason);
            let rollout = self
                .rollout
                .as_mut()
                .map(|rollout| &mut Arc::make_mut(rollout).reason);
            for reason in replicas.chain(rollout).chain([&mut self.reason]) {
                *reason = without_output(reason);
            }
        }
    }

    /// Whether a reason quotes output, or did before it was hidden.
    pub fn has_output(&self) -> bool {
        let replicas = self.replicas.iter().map(|replica| &replica.reason);
        let mut reasons = replicas.chain(self.rollout.as_ref().map(|rollout| &rollout.reason));
        reasons.any(|reason| reason.contains(LAST_WORDS))
    }

    /// Whether there is an environment to hide.
    pub fn has_environment(&self) -> bool {
        !self.spec.env.is_empty()
    }
}

/// One of an agent's numbered copies, and its placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaView {
    /// Which copy, from 1.
    pub ordinal: u32,
    /// The id of its placement; null where it has none.
    pub placement: Option<PlacementId>,
    /// Where it is placed.
    pub container: Option<ContainerId>,
    /// The name of that container.
    pub container_name: Option<Name>,
    /// The revision of its last placement: the fencing token.
    #[schema(value_type = u64)]
    pub epoch: Revision,
    /// Which generation of the spec its placement runs; null where it has none.
    #[schema(value_type = Option<u64>)]
    pub generation: Option<Generation>,
    /// What was last observed.
    pub state: AgentState,
    /// Why it is in this state.
    pub reason: String,
    /// How often its process was started again in this placement.
    pub restarts: u32,
    /// The exit code of a process that ended for good; 128 and its number for a signal.
    pub exit_code: Option<u8>,
}

impl ReplicaView {
    /// The first of those that need attention most.
    pub(crate) fn telling(replicas: &[Self]) -> Option<&Self> {
        replicas.iter().min_by_key(|replica| urgency(replica.state))
    }

    /// Its reason as that of an agent with so many replicas.
    pub(crate) fn as_reason_of(&self, replicas: usize) -> String {
        match replicas {
            1 => self.reason.clone(),
            _ => format!("replica {}: {}", self.ordinal, self.reason),
        }
    }

    fn new(status: ReplicaStatus, state: &State) -> Self {
        let container = status.container();
        let active = status.active.as_ref();
        Self {
            ordinal: status.id.ordinal,
            placement: active.map(|placement| placement.id),
            container,
            container_name: container
                .and_then(|id| state.container(id))
                .map(|container| container.name.clone()),
            epoch: status.epoch,
            generation: active.map(|placement| placement.generation),
            state: status.state,
            reason: status.reason.to_string(),
            restarts: status.restarts(),
            exit_code: status.exit_code,
        }
    }
}

/// Where an agent is placed, as the cache has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementView {
    /// The agent.
    pub agent: AgentId,
    /// Its name.
    pub agent_name: Name,
    /// Where the first of its placed replicas is.
    pub container: ContainerId,
    /// The name of that container.
    pub container_name: Option<Name>,
    /// The revision that placed it: the fencing token.
    pub epoch: Revision,
    /// The container and the epoch of each replica that is placed, by ordinal.
    pub replicas: BTreeMap<u32, (ContainerId, Revision)>,
}

/// Why a container would or would not get an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explained {
    /// The container.
    pub container: ContainerId,
    /// Its name.
    pub container_name: Option<Name>,
    /// Whether it has the agent, or could take it now.
    pub fits: bool,
    /// Why, for a person to act on.
    pub verdict: String,
    /// The same for programs: `verdict` is `here`, `fits`, `not_ready`, `cordoned`, `drained`, `unhealthy`, `mismatch`,
    /// `no_room`, `anti_affinity` or `port_taken`; beside it stands what was looked at.
    #[schema(value_type = Object)]
    pub why: serde_json::Value,
}

/// How many of an agent's replicas are in which state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaCounts {
    /// Those that wait for a container, and not for long yet.
    pub pending: usize,
    /// Those that are running, and so have passed their health check.
    pub running: usize,
    /// Those that are placed with the spec of now.
    pub updated: usize,
    /// Those that crashed wherever they were tried.
    pub crash_loop: usize,
    /// Those that have waited for long.
    pub unschedulable: usize,
}

impl ReplicaCounts {
    fn of(agent: &Agent, state: &State, replicas: &[ReplicaView]) -> Self {
        let count = |state| replicas.iter().filter(|replica| replica.state == state).count();
        Self {
            pending: count(AgentState::Pending),
            running: count(AgentState::Running),
            updated: state
                .placements_of(agent.id)
                .filter(|one| one.role == PlacementRole::Active && !agent.is_outdated(one))
                .count(),
            crash_loop: count(AgentState::CrashLoop),
            unschedulable: count(AgentState::Unschedulable),
        }
    }
}

/// How much a state asks for an operator's attention; the smaller the more.
fn urgency(state: AgentState) -> u8 {
    use AgentState as S;
    match state {
        S::CrashLoop | S::Failed => 0,
        S::Unschedulable => 1,
        S::Pending | S::Assigned | S::Starting | S::Stopping => 2,
        S::Running => 3,
        S::Paused | S::Stopped => 4,
    }
}

/// One of an agent's specs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GenerationView {
    /// Its generation.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// When the next one replaced it; null for the spec of now.
    pub until: Option<Millis>,
    /// How many replicas are placed with it.
    pub placed: usize,
    /// The spec. The values in `env` are `(hidden)` for who may not change agents.
    pub spec: Arc<AgentSpec>,
}

/// Leaves of a spec's environment only the names: values may be secrets.
pub fn hide_environment(spec: &mut Arc<AgentSpec>) {
    if !spec.env.is_empty() {
        Arc::make_mut(spec)
            .env
            .values_mut()
            .for_each(|value| HIDDEN.clone_into(value));
    }
}

/// Another number of replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// How many there are to be.
    #[schema(minimum = 1, maximum = 1000)]
    pub replicas: u32,
}

/// A return to an earlier spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// Whose spec; that of the last generation that worked and ran something else when absent.
    #[schema(value_type = Option<u64>)]
    pub generation: Option<Generation>,
}

/// What a change would lead to. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRun {
    /// The agent right after the change, with its waiting replicas placed; null when it would be gone.
    pub agent: Option<AgentView>,
    /// How many of its processes would be stopped, at once or in the course of a roll-out.
    pub stops: usize,
    /// Why containers would or would not get it; the first hundred.
    pub explanation: Vec<Explained>,
}

/// A line of a replica's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// When it was written.
    pub at: Millis,
    /// Who wrote it.
    pub source: OutputSource,
    /// Without its end. Bytes that are not UTF-8 are replaced.
    pub text: String,
    /// Its bytes in base64, where they are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Whether it goes on in the next line of its source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

impl LogLine {
    /// The line with these bytes.
    pub fn new(at: Millis, source: OutputSource, partial: bool, bytes: &[u8]) -> Self {
        let base64 = str::from_utf8(bytes).is_err().then(|| BASE64.encode(bytes));
        Self {
            at,
            source,
            text: String::from_utf8_lossy(bytes).into_owned(),
            base64,
            partial,
        }
    }

    /// Its bytes as they were written, with its end if it has one.
    pub fn into_bytes(self) -> Vec<u8> {
        let exact = self.base64.and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let mut bytes = exact.unwrap_or_else(|| self.text.into_bytes());
        bytes.extend((!self.partial).then_some(b'\n'));
        bytes
    }
}
