//! Request and response types for agents, their replicas and their output.

use std::{collections::BTreeMap, sync::Arc};

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    AgentId, AgentSpec, AgentState, ContainerId, Desired, Generation, JobRun, Name, NoteKind, OutputLine,
    OutputSource, PlacementId, Revision, Rollout, Timestamp,
    text::{quotes_output, without_output},
};

/// What stands in place of a value that is not shown.
pub const HIDDEN: &str = "(hidden)";

/// An agent and its current status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentView {
    /// The agent's id.
    pub id: AgentId,
    /// The agent's name.
    pub name: Name,
    /// The revision of the agent's last change; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The state of the replica that most needs attention. It is `running` only if no replica is waiting, starting or failed.
    pub state: AgentState,
    /// Whether all replicas are asleep. The state is then `stopped`, and a message, a call or a timer wakes the agent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sleeping: bool,
    /// The reason for the state, and what to do about it. The reason for a wait is computed on each read, so it may change
    /// without a new version.
    pub reason: String,
    /// The desired state: `running`, `paused`, `stopped` or `removed`.
    pub desired: Desired,
    /// The generation of the spec. It starts at 1 and increases with each change of the spec.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// The container in which the first replica is placed.
    pub container: Option<ContainerId>,
    /// The name of that container.
    pub container_name: Option<Name>,
    /// The fencing token of the first replica: the revision at which it was placed.
    #[schema(value_type = u64)]
    pub epoch: Revision,
    /// The sum of the replicas' restarts.
    pub restarts: u32,
    /// The number of replicas by state.
    pub counts: ReplicaCounts,
    /// The most recent rollout.
    pub rollout: Option<Arc<Rollout>>,
    /// The next run and the last runs of a scheduled job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleView>,
    /// The replicas, ordered by ordinal.
    pub replicas: Vec<ReplicaView>,
    /// When the agent was deployed.
    pub deployed_at: Timestamp,
    /// The agent's spec. The values in `env`, the arguments and the health command are `(hidden)` unless the caller may change agents.
    pub spec: Arc<AgentSpec>,
}

impl AgentView {
    /// Hides the values in its spec that may be secrets.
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
        reasons.any(|reason| quotes_output(reason))
    }

    /// Whether [`Self::hide_environment`] has anything to hide.
    pub fn has_environment(&self) -> bool {
        has_values(&self.spec)
    }
}

/// The progress of a job's schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleView {
    /// The time of the next run. It is in the past if that run is waiting, and null while the job is paused or stopped.
    pub next_run: Option<Timestamp>,
    /// The current run and the last ten others, newest first.
    pub runs: Vec<JobRun>,
    /// When the last successful run ended. Absent if there has been none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<Timestamp>,
    /// The number of runs that were skipped since the last one started.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped: u64,
    /// The number of all skipped runs.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped_total: u64,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

/// A replica (one numbered instance of an agent) and its placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaView {
    /// The replica's number, starting at 1.
    pub ordinal: u32,
    /// The id of the replica's placement; null if the replica is not placed.
    pub placement: Option<PlacementId>,
    /// The container in which the replica is placed.
    pub container: Option<ContainerId>,
    /// The name of that container.
    pub container_name: Option<Name>,
    /// The fencing token: the revision at which the replica was last placed.
    #[schema(value_type = u64)]
    pub epoch: Revision,
    /// The generation of the spec that the replica runs; null if the replica is not placed.
    #[schema(value_type = Option<u64>)]
    pub generation: Option<Generation>,
    /// The last observed state.
    pub state: AgentState,
    /// Whether the replica is asleep. Its state is then `stopped`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sleeping: bool,
    /// The reason for the state.
    pub reason: String,
    /// The number of process restarts since the replica was last deployed, updated, started or woken. Moves do not reset it.
    pub restarts: u32,
    /// The exit code of a process that has exited and will not be restarted; 128 plus the signal number if a signal killed it.
    pub exit_code: Option<u8>,
    /// The replica's last start from a save that may lack writes to its state directory. Absent if there has been none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub went_back: Option<crate::model::WentBack>,
    /// The number of attempts in a job's current or last run. Each is counted before its process starts. Absent for a service.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub attempts: u32,
    /// Whether a job was interrupted and not started again. Its state is then `failed`, until its runner returns with a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outcome_unknown: bool,
    /// Why the replica's newest files exist only in one container. Absent while its saves succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save_failure: Option<String>,
    /// Whether the process has started, but does not accept connections yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_listening: bool,
    /// Notes about the replica's kept files, such as those that a deploy has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files_notes: Vec<String>,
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

/// The reason why an agent can or cannot be placed in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Explained)]
pub struct PlacementExplanation {
    /// The container's id.
    pub container: ContainerId,
    /// The container's name.
    pub container_name: Option<Name>,
    /// Whether the container already hosts the agent, or could accept it now.
    pub fits: bool,
    /// A human-readable explanation.
    pub verdict: String,
    /// The machine-readable explanation. Its `verdict` is `here`, `fits`, `not_ready`, `cordoned`, `drained`, `unhealthy`,
    /// `mismatch`, `no_room`, `anti_affinity`, `port_taken` or `old_runner`; the other fields are the values that were checked.
    #[schema(value_type = Object)]
    pub why: serde_json::Value,
}

/// The number of an agent's replicas by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaCounts {
    /// Replicas that are waiting for a container and are not yet considered unschedulable.
    pub pending: usize,
    /// Replicas that are running, and so have passed their health check.
    pub running: usize,
    /// Replicas that are placed with the current spec.
    pub updated: usize,
    /// Replicas that crashed in every container in which they were tried.
    pub crash_loop: usize,
    /// Replicas that have been waiting for a container for a long time.
    pub unschedulable: usize,
}

/// One generation of an agent's spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GenerationView {
    /// The generation number.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// When the next generation replaced this one; null for the current spec.
    pub until: Option<Timestamp>,
    /// The number of replicas that are placed with this generation.
    pub placed: usize,
    /// The spec. The values in `env` are `(hidden)` unless the caller may change agents.
    pub spec: Arc<AgentSpec>,
}

fn has_values(spec: &AgentSpec) -> bool {
    let mut mounts = spec.container.iter().flat_map(|container| &container.mounts);
    let mut checks = spec.health.iter();
    !spec.env.is_empty()
        || !spec.args.is_empty()
        || spec.last_deploy.is_some()
        || mounts.any(|mount| !mount.driver_opts.is_empty())
        || checks.any(|check| !check.command.is_empty() || check.path.iter().any(|path| path.contains('?')))
}

/// Hides the parts of a spec that may have passwords: the values of variables and of volumes' options, the arguments, and the
/// command or the query of the health check.
pub fn hide_environment(spec: &mut Arc<AgentSpec>) {
    if !has_values(spec) {
        return;
    }
    let spec = Arc::make_mut(spec);
    // Its digests would let a viewer test guesses of a password.
    spec.last_deploy = None;
    let mounts = spec
        .container
        .iter_mut()
        .flat_map(|container| &mut container.mounts);
    let options = mounts.flat_map(|mount| mount.driver_opts.values_mut());
    spec.env
        .values_mut()
        .chain(options)
        .for_each(|value| HIDDEN.clone_into(value));
    hide_words(&mut spec.args);
    if let Some(check) = &mut spec.health {
        hide_words(&mut check.command);
        if let Some((path, _)) = check.path.as_ref().and_then(|path| path.split_once('?')) {
            check.path = Some(format!("{path}?{HIDDEN}"));
        }
    }
}

fn hide_words(words: &mut Vec<String>) {
    words.truncate(1);
    words.fill(HIDDEN.to_owned());
}

/// A request to change the number of replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// The desired number of replicas.
    #[schema(minimum = 1, maximum = 1000)]
    pub replicas: u32,
}

/// A request to roll back to an earlier spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The generation to restore. Defaults to the most recent generation that worked and ran something different.
    #[schema(value_type = Option<u64>)]
    pub generation: Option<Generation>,
    /// Also restores each replica's last checkpoint or state directory of that generation. The replicas restart together. The states
    /// of keys, timers and messages do not change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore_data: bool,
}

/// The predicted result of a change. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRun {
    /// The agent immediately after the change, with its pending replicas placed; null if the agent would be removed.
    pub agent: Option<AgentView>,
    /// The number of processes that would be stopped, immediately or during a rollout.
    pub stops: usize,
    /// The reasons why the agent can or cannot be placed in each container, for the first 100 containers.
    pub explanation: Vec<PlacementExplanation>,
    /// Why the result may differ from what was asked for, such as an image's tag that could not be looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A line of a replica's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// When the line was written.
    pub at: Timestamp,
    /// The source of the line.
    pub source: OutputSource,
    /// What a note reports. Absent for the program's own output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<NoteKind>,
    /// The text, without the line terminator. Bytes that are not valid UTF-8 are replaced.
    pub text: String,
    /// The raw bytes in base64; present only if they are not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Whether the line continues in the next entry from the same source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

impl From<&OutputLine> for LogLine {
    fn from(line: &OutputLine) -> Self {
        let is_binary = str::from_utf8(&line.text).is_err();
        Self {
            at: line.at,
            source: line.source,
            kind: line.kind(),
            text: String::from_utf8_lossy(&line.text).into_owned(),
            base64: is_binary.then(|| BASE64.encode(&line.text)),
            partial: line.partial,
        }
    }
}

impl LogLine {
    /// A note that is not part of the stored log.
    pub fn note(at: Timestamp, kind: NoteKind, text: &str) -> Self {
        Self {
            at,
            source: OutputSource::Note,
            kind: Some(kind),
            text: text.to_owned(),
            base64: None,
            partial: false,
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
