//! Containers and engines.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use utoipa::{
    ToSchema,
    openapi::{Object, ObjectBuilder, Type},
};

use crate::model::{
    Assessment, Capabilities, CapacityBounds, Container, ContainerId, ContainerState, Drain, Engine,
    EngineId, EngineState, EngineUrl, HealthStatus, LabelSource, Labels, ManagerId, Millis, Name, Networks,
    Resources, Revision,
    text::{is_plain, plain_pattern},
};

/// A container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerView {
    /// Its id; it stays the same across addresses, sessions and restarts.
    pub id: ContainerId,
    /// Its name.
    pub name: Name,
    /// The revision of its last change; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// `candidate`, `registered`, `ready`, `suspect`, `lost`, or `stopped` where it ended in order.
    pub state: ContainerState,
    /// Since when.
    pub since: Millis,
    /// Why it is in this state.
    pub reason: String,
    /// Whether its agents are proven unable to act.
    pub fenced: bool,
    /// Why an operator wants no new agents in it, perhaps empty; null unless it is cordoned.
    pub cordoned: Option<String>,
    /// Its drain; null unless it is drained.
    #[serde(default)]
    pub drain: Option<Arc<Drain>>,
    /// Why its runner's key is known to exist twice, and where the second one called from; null unless it is. It stays so
    /// until a runner joins anew.
    pub cloned: Option<String>,
    /// For what a manager has sent its runner away; null unless it has. It stays so until the runner starts anew.
    pub cut_off: Option<String>,
    /// The engine it was found on.
    pub engine: Option<EngineId>,
    /// The engine's own id of it.
    pub engine_container: Option<String>,
    /// In which container of an engine its runner says it is, and why no manager has found it there; null unless that is
    /// so. Until then no command about the networks of that container goes by this record.
    pub engine_claim: Option<String>,
    /// Where its runner was last seen.
    pub address: Option<String>,
    /// The manager that holds its runner's session; null while there is none.
    #[schema(value_type = Option<u64>)]
    pub manager: Option<ManagerId>,
    /// The key of a candidate that a scan found, which is what is approved: 64 hexadecimal digits.
    pub fingerprint: Option<String>,
    /// The image it was started from.
    pub image: Option<String>,
    /// The networks of its engine that it is connected to; at most 16 are noted.
    pub networks: Networks,
    /// What the engine's health check says: `unchecked`, `starting`, `healthy` or `unhealthy`. One that is
    /// unhealthy keeps its agents and gets no new ones.
    pub health: HealthStatus,
    /// Its labels. Where several sources tell one, an operator's word counts before a join token's, that before its
    /// engine's, and that before its runner's.
    pub labels: BTreeMap<String, String>,
    /// Who tells each of them: `operator`, `token`, `engine` or `runner`.
    pub label_sources: BTreeMap<String, LabelSource>,
    /// How many more its engine tells, which are too large, too many or break the rule for labels.
    pub labels_left_out: u32,
    /// Whether its runner was brought in by a manager, not started by the container itself.
    pub adopted: bool,
    /// What was last done to bring a runner in, or why that can't be done; null where none was missing.
    pub adoption: Option<String>,
    /// What its runner found out.
    pub capabilities: Capabilities,
    /// What its runner found when it looked at it: processors, limits, disk, GPUs, interpreters, and what
    /// its configuration declares. Null until it has looked.
    pub assessment: Option<Arc<Assessment>>,
    /// What it can host in all: what its runner says, but no more than an operator and its join token say.
    pub resources: Resources,
    /// What they say; zero of something is no bound.
    pub bounds: CapacityBounds,
    /// What the agents placed on it ask for together.
    pub used: Resources,
    /// How many agents are placed on it.
    pub agents: usize,
    /// When it was registered.
    pub registered_at: Millis,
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
            cut_off: container.cut_off.clone(),
            engine: container.engine.as_ref().map(|place| place.engine),
            engine_container: container.engine_container.clone(),
            engine_claim: container.engine_claim.as_ref().map(|claim| {
                let short: String = claim.container.chars().take(12).collect();
                format!("its runner says that it is in {short}: {}", claim.reason)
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

/// Registers a container before its runner comes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerRequest {
    /// Its name; the runner joins under the same, with a join token that was made for it.
    pub name: Name,
    /// Its labels.
    #[serde(default)]
    pub labels: Labels,
}

/// Labels a container.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelRequest {
    /// All labels that operators give it.
    pub labels: Labels,
}

/// Cordons a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CordonRequest {
    /// Why, for a person to read: one line, of which at most 512 characters are kept.
    #[serde(default, deserialize_with = "line")]
    #[schema(schema_with = line_schema)]
    pub reason: String,
}

fn line_schema() -> Object {
    let text = ObjectBuilder::new().schema_type(Type::String);
    let about = "Why, for a person to read: one line, of which at most 512 characters are kept.";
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
            "`reason` holds a line break, or another character that a terminal acts on instead of showing it: write one plain line",
        ))
    }
}

/// Adds an engine to watch.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EngineRequest {
    /// Its name.
    pub name: Name,
    /// `unix:///path/to/docker.sock`, `tls://host:port` or `tcp://host:port`.
    pub url: EngineUrl,
}

/// An engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EngineView {
    /// Its id.
    pub id: EngineId,
    /// Its name.
    pub name: Name,
    /// The revision of its last change; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// Where it is reached.
    pub url: EngineUrl,
    /// The engine's own id, by which it is known again; absent until it was reached, or if it has none that lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_id: Option<String>,
    /// The manager on whose machine its Unix socket is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub manager: Option<ManagerId>,
    /// `unknown`, `connected` or `unreachable`.
    pub state: EngineState,
    /// Why it is in this state.
    pub reason: String,
    /// What speaks against its address, such as that anyone may use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// When it was added.
    pub added_at: Millis,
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
            state: engine.state,
            reason: engine.reason.clone(),
            warning: engine.url.warning().map(str::to_owned),
            added_at: engine.added_at,
        }
    }
}
