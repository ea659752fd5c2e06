//! Containers and engines.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use utoipa::{
    ToSchema,
    openapi::{Object, ObjectBuilder, Type},
};

use crate::model::{
    Capabilities, CapacityBounds, Container, ContainerId, ContainerState, Drain, Engine, EngineId,
    EngineState, EngineUrl, HealthStatus, HostInfo, LabelSource, Labels, ManagerId, Name, Networks,
    Resources, Revision, Timestamp,
    text::{is_plain, plain_pattern},
};

/// A container and its current status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerView {
    /// The container's id. It is stable across address changes, sessions and restarts.
    pub id: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The revision of the container's last change; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// `candidate`, `registered`, `ready`, `suspect`, `lost`, or `stopped` after a clean shutdown.
    pub state: ContainerState,
    /// When the container entered this state.
    pub since: Timestamp,
    /// The reason for the state.
    pub reason: String,
    /// Whether the container is fenced: its agents are guaranteed to be unable to act.
    pub fenced: bool,
    /// The reason why an operator cordoned the container, which may be empty; null if it is not cordoned.
    pub cordoned: Option<String>,
    /// The status of the container's drain; null if there is none.
    #[serde(default)]
    pub drain: Option<Arc<Drain>>,
    /// Set if a second runner is known to use this runner's key: the evidence, and the second runner's address. It remains set
    /// until a runner joins again.
    pub cloned: Option<String>,
    /// The number of the runner's latest admitted start; 0 before the first. An older copy of its data directory has a lower one.
    #[serde(default)]
    pub start_number: u64,
    /// Identifies the boot of the machine and the data directory of that start; null if unknown.
    #[serde(default)]
    pub start_lock: Option<String>,
    /// The reason why a manager cut off the container's runner; null if none has. It remains set until the runner restarts.
    pub cut_off: Option<String>,
    /// The machine that hosts the container: its label `quorate.machine`, or else what its runner reports. Null if unknown.
    #[serde(default)]
    pub machine: Option<String>,
    /// The engine on which the container was found.
    pub engine: Option<EngineId>,
    /// The id that the engine assigned to the container.
    pub engine_container: Option<String>,
    /// Set if the runner claims to be in an engine's container but no manager has verified this: the claimed container, and the
    /// reason. Until the claim is verified, network commands for that container do not use this record.
    pub engine_claim: Option<String>,
    /// The runner's last known address.
    pub address: Option<String>,
    /// The manager that the runner is connected to; null if there is no session.
    #[schema(value_type = Option<u64>)]
    pub manager: Option<ManagerId>,
    /// For a candidate found by a scan, the fingerprint of its key as 64 hexadecimal digits. Approval applies to this key.
    pub fingerprint: Option<String>,
    /// The image that the container was started from.
    pub image: Option<String>,
    /// The engine networks that the container is connected to; at most 16 are recorded.
    pub networks: Networks,
    /// The result of the engine's health check: `unchecked`, `starting`, `healthy` or `unhealthy`. An unhealthy container keeps
    /// its agents but gets no new ones.
    pub health: HealthStatus,
    /// The container's labels. If several sources set the same key, the order of precedence is operator, join token, engine,
    /// runner.
    pub labels: BTreeMap<String, String>,
    /// The source of each label: `operator`, `token`, `engine` or `runner`.
    pub label_sources: BTreeMap<String, LabelSource>,
    /// The number of labels from the engine that were omitted because they are too large, too many or invalid.
    pub labels_left_out: u32,
    /// Whether the container was adopted: a manager installed and started its runner, rather than the container itself.
    pub adopted: bool,
    /// The last action taken to adopt the container, or the reason why it cannot be adopted; null if it never lacked a runner.
    pub adoption: Option<String>,
    /// The platform and version that the runner reported.
    pub capabilities: Capabilities,
    /// The host information that the runner detected: CPUs, limits, disk, GPUs, interpreters, and the capabilities declared in
    /// its configuration. Null until the runner has reported it.
    pub assessment: Option<Arc<HostInfo>>,
    /// The container's total capacity: the value that its runner reports, capped by `bounds`.
    pub resources: Resources,
    /// The capacity limits set by an operator and by the join token. Zero means no limit.
    pub bounds: CapacityBounds,
    /// The total resources requested by the agents placed in the container.
    pub used: Resources,
    /// The number of agents placed in the container.
    pub agents: usize,
    /// When the container was registered.
    pub registered_at: Timestamp,
}

impl ContainerView {
    /// A container with what is placed on it.
    pub fn new(container: &Container, used: Resources, agents: usize) -> Self {
        let (labels, sources) = (container.labels.iter(), container.labels.iter());
        Self {
            id: container.id,
            name: container.name.clone(),
            version: container.version,
            state: container.state,
            since: container.since,
            reason: container.reason.clone(),
            fenced: container.fenced,
            cordoned: container.cordoned.clone(),
            drain: container.drain.clone(),
            cloned: container.cloned.clone(),
            start_number: container.starts.number,
            start_lock: (container.starts.shown.lock != 0)
                .then(|| format!("{:016x}", container.starts.shown.lock)),
            cut_off: container.cut_off.clone(),
            machine: container.machine().map(str::to_owned),
            engine: container.engine.as_ref().map(|place| place.engine),
            engine_container: container.engine_container.clone(),
            engine_claim: container.engine_claim.as_ref().map(|claim| {
                let short: String = claim.container.chars().take(12).collect();
                format!("the runner claims to be in container {short}: {}", claim.reason)
            }),
            address: container.address.clone(),
            manager: container.holder(),
            fingerprint: container.fingerprint.clone(),
            image: container.image.clone(),
            networks: container.networks.clone(),
            health: container.health,
            labels: labels.map(|(key, value, _)| (key.into(), value.into())).collect(),
            label_sources: sources.map(|(key, _, source)| (key.into(), source)).collect(),
            labels_left_out: container.labels.left_out,
            adopted: container.adoption.as_ref().is_some_and(|known| known.adopted),
            adoption: container.adoption.as_ref().map(|known| known.reason.clone()),
            capabilities: container.capabilities.clone(),
            assessment: container.assessment.clone(),
            resources: container.capacity(),
            bounds: container.bounds,
            used,
            agents,
            registered_at: container.registered_at,
        }
    }
}

/// A request to register a container before its runner joins.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerRequest {
    /// The container's name. The runner must join under the same name, with a join token created for that name.
    pub name: Name,
    /// The container's labels.
    #[serde(default)]
    pub labels: Labels,
}

/// A request to set a container's labels.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelRequest {
    /// The complete set of operator-assigned labels.
    pub labels: Labels,
}

/// A request to cordon a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CordonRequest {
    /// A human-readable reason on one line. Only the first 512 characters are stored.
    #[serde(default, deserialize_with = "line")]
    #[schema(schema_with = line_schema)]
    pub reason: String,
}

fn line_schema() -> Object {
    let text = ObjectBuilder::new().schema_type(Type::String);
    let about = "A human-readable reason on one line. Only the first 512 characters are stored.";
    text.description(Some(about))
        .pattern(Some(plain_pattern()))
        .build()
}

/// A reason that people are shown as it is.
fn line<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    if is_plain(&text) {
        Ok(text)
    } else {
        Err(D::Error::custom(
            "`reason` contains a line break or another control or invisible character: use a single line of plain text",
        ))
    }
}

/// A request to add a Docker Engine to watch.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EngineRequest {
    /// The engine's name.
    pub name: Name,
    /// `unix:///path/to/docker.sock`, `tls://host:port` or `tcp://host:port`.
    pub url: EngineUrl,
}

/// A Docker Engine that the cluster watches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EngineView {
    /// The engine's id in the cluster.
    pub id: EngineId,
    /// The engine's name.
    pub name: Name,
    /// The revision of the engine's last change; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The address of the engine's API.
    pub url: EngineUrl,
    /// The id that the engine itself reports, used to recognize it on reconnection. Absent until the engine has been reached, or
    /// if it has no stable id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_id: Option<String>,
    /// The manager on whose machine the engine's Unix socket is located.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub manager: Option<ManagerId>,
    /// The container whose runner offers the engine's Unix socket through its session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runner: Option<ContainerId>,
    /// `unknown`, `connected` or `unreachable`.
    pub state: EngineState,
    /// The reason for the state.
    pub reason: String,
    /// A warning about the engine's address, for example that it is unauthenticated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// When the engine was added.
    pub added_at: Timestamp,
}

impl From<&Engine> for EngineView {
    fn from(engine: &Engine) -> Self {
        Self {
            id: engine.id,
            name: engine.name.clone(),
            version: engine.version,
            url: engine.url.clone(),
            own_id: engine.own_id.clone(),
            manager: engine.manager,
            runner: engine.runner,
            state: engine.state,
            reason: engine.reason.clone(),
            warning: engine.url.warning().map(str::to_owned),
            added_at: engine.added_at,
        }
    }
}
