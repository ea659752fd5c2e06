//! The dry run of several changes: applies them to a copy of the state, and finds an order in which all are accepted.
//!
//! The commands are the real ones, so the result follows every rule of apply. Only two things are assumed, because a client checks
//! its changes before it uploads anything: a bundle that the caller cannot use yet is empty, and an image's tag has not moved.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    State,
    command::{AgentCommand, AgentEdit, Command, ConfigCommand, Precondition, Rejection, SecretCommand},
    model::{AgentId, AgentSpec, Name, ObjectKind, Scope, Sealed},
};

/// How often a rejected change is tried. The bound keeps the work linear in the number of changes.
const MAX_PASSES: usize = 8;

/// One change of a batch. The content of a config or a secret does not matter, only its length.
#[derive(Debug, Clone)]
pub enum BatchChange {
    /// Stores a config. The bytes stand for its value and its content type.
    Config(Name, Bytes),
    /// Stores a secret. The bytes stand for its sealed value.
    Secret(Name, Bytes),
    /// Creates the agent with the spec's name, or updates it.
    Agent(Box<AgentSpec>),
}

/// The change that does not fit into a batch.
#[derive(Debug)]
pub struct BatchRejection {
    /// The kind of its object.
    pub kind: ObjectKind,
    /// The name of its object.
    pub name: Name,
    /// What apply would return.
    pub rejection: Rejection,
    /// The quota of its namespace that an agent's spec violates, if that is the reason.
    pub quota: Option<&'static str>,
    /// Whether the spec violates that quota by not stating the resource.
    pub is_unstated: bool,
}

/// A copy of the state, with the changes that have been accepted so far.
#[derive(Debug, Clone)]
pub struct BatchTrial<'a> {
    state: State,
    scope: &'a Scope,
    /// The id of the last new agent.
    last_id: u64,
}

impl<'a> BatchTrial<'a> {
    /// Starts a dry run for a token with this scope.
    pub fn new(state: &State, scope: &'a Scope) -> Self {
        Self {
            state: state.clone(),
            scope,
            last_id: 0,
        }
    }

    /// Applies all changes, and returns their indexes in the order that worked. A rejected change is tried again after the others,
    /// which may free the room that it needs.
    ///
    /// # Errors
    /// The first change that is still rejected when no other one can be applied.
    pub fn apply_all(&mut self, changes: &[BatchChange]) -> Result<Vec<usize>, Box<BatchRejection>> {
        let mut order = Vec::new();
        let mut pending = Vec::from_iter(0..changes.len());
        let mut passes = 1..MAX_PASSES;
        loop {
            let accepted_before = order.len();
            let mut first_rejection = None;
            for at in std::mem::take(&mut pending) {
                match self.apply(&changes[at]) {
                    Ok(()) => order.push(at),
                    Err(rejection) => {
                        first_rejection.get_or_insert(rejection);
                        pending.push(at);
                    }
                }
            }
            let Some(rejection) = first_rejection else {
                return Ok(order);
            };
            if order.len() == accepted_before || passes.next().is_none() {
                return Err(rejection);
            }
        }
    }

    fn apply(&mut self, change: &BatchChange) -> Result<(), Box<BatchRejection>> {
        let condition = Precondition::Any;
        match change {
            BatchChange::Config(name, value) => {
                let put = ConfigCommand::Put {
                    name: name.clone(),
                    content_type: "".into(),
                    value: value.clone(),
                    condition,
                };
                self.simulate(ObjectKind::Config, name, &Command::Config(put))
            }
            BatchChange::Secret(name, bytes) => {
                let ca = self.state.authority().cas.last();
                let sealed = Sealed {
                    key: ca.map(|ca| ca.fingerprint).unwrap_or_default(),
                    nonce: Default::default(),
                    bytes: bytes.clone(),
                };
                let put = SecretCommand::Put {
                    name: name.clone(),
                    sealed,
                    condition,
                };
                self.simulate(ObjectKind::Secret, name, &Command::Secret(put))
            }
            BatchChange::Agent(spec) => self.apply_spec(spec),
        }
    }

    fn apply_spec(&mut self, spec: &AgentSpec) -> Result<(), Box<BatchRejection>> {
        let found = self.state.find_agent_in(self.scope, &spec.name);
        let known = found.filter(|agent| agent.spec.name == spec.name).cloned();
        let current = known.as_ref().map(|agent| &*agent.spec);
        let mut spec = spec.clone();
        if current.is_none() {
            spec.add_defaults(self.state.cluster_version());
        }
        let spec = Arc::new(with_assumed_image(spec, current));
        for id in spec.stored_bundle_ids() {
            self.state.assume_uploaded(self.scope, id);
        }
        let command = match &known {
            Some(agent) => AgentCommand::Change {
                id: agent.id,
                change: AgentEdit::Update(spec.clone()),
                condition: Precondition::Any,
            },
            None => AgentCommand::Deploy {
                id: self.unused_id(),
                spec: spec.clone(),
            },
        };
        let Err(mut rejected) = self.simulate(ObjectKind::Agent, &spec.name, &Command::Agent(command)) else {
            return Ok(());
        };
        // An earlier check may have rejected the spec. It may then be in a namespace whose quota the caller must not learn.
        let violation = self.state.violated_agent_quota(current, &spec);
        if let Some(violation) = violation.filter(|violation| violation.rejection == rejected.rejection) {
            rejected.quota = Some(violation.field);
            rejected.is_unstated = violation.is_unstated;
        }
        Err(rejected)
    }

    fn simulate(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        command: &Command,
    ) -> Result<(), Box<BatchRejection>> {
        let result = self.state.simulate_in(self.scope, command);
        result.map(drop).map_err(|rejection| {
            Box::new(BatchRejection {
                kind,
                name: name.clone(),
                rejection,
                quota: None,
                is_unstated: false,
            })
        })
    }

    fn unused_id(&mut self) -> AgentId {
        self.last_id += 1;
        while self.state.agent(AgentId(self.last_id)).is_some() {
            self.last_id += 1;
        }
        AgentId(self.last_id)
    }
}

/// Fills in what the managers would otherwise look up in a registry, or take from an upload.
fn with_assumed_image(mut spec: AgentSpec, current: Option<&AgentSpec>) -> AgentSpec {
    if spec.image_digest.is_some() {
        return spec;
    }
    if let Some(upload) = &spec.image_upload {
        spec.image_digest = Some(upload.digest());
    } else if let Some(current) = current.filter(|current| current.image == spec.image) {
        spec.image_digest.clone_from(&current.image_digest);
        spec.image_upload.clone_from(&current.image_upload);
    } else if spec.names_upload() {
        // The image policy recognises an upload only with a digest.
        spec.image_digest = Some(format!("sha256:{}", "0".repeat(64)));
    }
    spec
}
