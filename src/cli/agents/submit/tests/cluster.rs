//! One agent in the real state machine, changed by the real merge. Only the HTTP API between the two is left out.

use clap::Parser;
use quorate_state::fixture::StateFixture;
use serde_json::{Value, json};

use super::super::Source;
use crate::{
    CliError,
    agents::spec::SpecArgs,
    model::{
        AgentId, AgentSpec,
        command::{AgentCommand, AgentEdit, ClusterCommand, Command, PoolCommand, Precondition},
    },
    project::{
        options::SpecFlags,
        spec::{Fields, merge, unset::Unset, without_record},
    },
};

const ID: AgentId = AgentId(1);

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    unset: Unset,
}

fn parse(document: &Value, flags: &[&str]) -> (Fields, Unset) {
    let line = Line::try_parse_from(["deploy"].iter().chain(flags)).unwrap();
    let fields = line.spec.read_over(document.clone(), "the file".into());
    (fields.unwrap(), line.unset)
}

pub(super) struct Cluster {
    fixture: StateFixture,
    /// The agent's spec file.
    pub file: Value,
    /// What the last deployment said about overrides.
    pub notice: String,
}

impl Cluster {
    /// A cluster whose policies allow everything, and a file with these fields.
    pub fn new(fields: &Value) -> Self {
        let mut fixture = StateFixture::new();
        fixture.put_secrets(&["a", "b"]);
        let grants = ["image-user", "publish", "external", "host-paths", "privileges"];
        let images = json!({"engines": [], "max": 9, "allow": ["*"], "uploads": "allow", "grants": grants});
        for command in [
            Command::Pool(PoolCommand::SetImagePolicy {
                policy: serde_json::from_value(images).unwrap(),
                condition: Precondition::Any,
            }),
            Command::Cluster(ClusterCommand::SetGatewayPolicy {
                policy: serde_json::from_value(json!({"public": ["*"], "hosts": ["*"]})).unwrap(),
                condition: Precondition::Any,
            }),
        ] {
            fixture.apply(command).unwrap();
        }
        let mut file = json!({"name": "shop", "command": "serve"});
        merge(&mut file, fields);
        Self {
            fixture,
            file,
            notice: String::new(),
        }
    }

    fn current(&self) -> Option<AgentSpec> {
        self.fixture.state.agent(ID).map(|agent| (*agent.spec).clone())
    }

    pub fn spec(&self) -> AgentSpec {
        self.current().unwrap()
    }

    pub fn generation(&self) -> u64 {
        self.fixture.state.agent(ID).unwrap().generation
    }

    pub fn edit(&mut self, change: AgentEdit) {
        let condition = Precondition::Any;
        let command = AgentCommand::Change {
            id: ID,
            change,
            condition,
        };
        self.fixture.apply(Command::Agent(command)).unwrap();
    }

    /// Stores a spec, as `POST` and `PUT` do.
    pub fn store(&mut self, mut spec: AgentSpec) {
        spec.check().unwrap();
        if self.current().is_some() {
            return self.edit(AgentEdit::Update(spec.into()));
        }
        spec.add_defaults(self.fixture.state.cluster_version());
        let spec = spec.into();
        let command = Command::Agent(AgentCommand::Deploy { id: ID, spec });
        self.fixture.apply(command).unwrap();
    }

    /// Changes the file so that its next deployment needs a new process.
    pub fn edit_code(&mut self) {
        let version = self.fixture.revision.to_string();
        merge(&mut self.file, &json!({"env": {"VERSION": version}}));
    }

    /// `agent deploy -f FILE FLAGS`.
    pub fn try_deploy(&mut self, flags: &[&str]) -> Result<(), CliError> {
        let current = self.current();
        let (mut fields, unset) = parse(&self.file, flags);
        let inputs = fields.merge_overrides(current.as_ref(), &unset);
        let mut spec = fields.named(None)?;
        if let Some(current) = &current {
            let source = Source::Whole(spec, inputs.clone());
            spec = source.successor(current, &without_record(json!(current)))?.0;
            inputs.check(current, &spec)?;
            self.notice = inputs.notice(current).unwrap_or_default();
        }
        spec.last_deploy = Some(Box::new(inputs.record(current.as_ref(), &spec)));
        self.store(spec);
        Ok(())
    }

    pub fn deploy(&mut self, flags: &[&str]) {
        self.try_deploy(flags).unwrap();
    }

    /// `agent update FLAGS`.
    pub fn update(&mut self, flags: &[&str]) {
        let current = self.spec();
        let (mut fields, unset) = parse(&json!({}), flags);
        fields.unset = unset;
        fields.check_unset(&current).unwrap();
        let source = Source::Fields("shop".into(), fields);
        let next = source.successor(&current, &without_record(json!(current)));
        self.store(next.unwrap().0);
    }

    /// Lets the rollout of the latest generation miss its deadline.
    pub fn fail_rollout(&mut self) {
        assert!(self.try_revert());
    }

    /// The same, but the rollout may pause. Returns whether it was reverted.
    pub fn try_revert(&mut self) -> bool {
        self.fixture.fail_rollout(ID)
    }
}
