//! The specs of a project's agents and of its release command, before they are sent to the cluster.

pub(crate) mod env_files;
pub(crate) mod files;
pub(crate) mod notices;
pub(crate) mod plan;
pub(crate) mod release;
pub(crate) mod specs;

use serde_json::{Value, json};

use self::release::own_command;
use super::{
    infer::commands::{Command, Commands},
    python::Dependencies,
    spec::{Fields, overrides::Inputs},
};
pub(crate) use crate::client::types::{FINGERPRINT_LABEL, SOURCE_LABEL};
use crate::{
    model::{AgentSpec, Injection, Name},
    terminal::error::CliError,
};

pub(crate) use crate::model::hub::DEPLOYMENT_LABEL;

/// The label with the id of the project's own bundle, if the agent's bundle also has what the release command wrote.
pub(crate) const RELEASE_INPUT_LABEL: &str = "quorate.release-input";

/// The fields that the further processes of a `Procfile` do not inherit.
const OF_THE_MAIN_PROCESS: &str = "replicas ports publish health expose autoscale sleep_after_seconds progress_seconds checkpoint \
    handover kind schedule at_most_once subscribe keyed keys mailbox retry affinity anti_affinity";

/// An agent to deploy.
#[derive(Debug)]
pub(crate) struct Draft {
    pub spec: AgentSpec,
    /// What the spec was assembled from.
    pub inputs: Inputs,
    /// The fields that were inferred, and their values.
    pub inferred: Vec<(&'static str, String)>,
    /// What the project runs, unless the user has set the command.
    pub commands: Option<Commands>,
    /// The secrets that get a random value unless they exist.
    pub generated: Vec<Name>,
}

pub(crate) fn command_line(words: &[String]) -> String {
    shlex::try_join(words.iter().map(String::as_str)).unwrap_or_default()
}

impl Draft {
    /// Whether `spec` has the same command line.
    pub fn runs(&self, spec: &AgentSpec) -> bool {
        own_command(&self.spec) == own_command(spec)
    }

    /// An agent `NAME-KIND` that runs another command with the same code and settings. It serves nothing and has no state.
    pub fn companion(&self, kind: &str, command: &Command) -> Result<Self, CliError> {
        let name = format!("{}-{}", self.spec.name, kind.to_ascii_lowercase());
        let name = name.parse::<Name>().map_err(|why| {
            CliError::usage(
                format!("the process type `{kind}` gives no valid agent name: {why}"),
                "rename the type, or pass a shorter --name",
            )
        })?;
        let mut fields = json!(self.spec);
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|field, _| !OF_THE_MAIN_PROCESS.split_whitespace().any(|own| own == field));
        }
        if let Some(bundles) = fields.get_mut("bundles").and_then(Value::as_object_mut) {
            bundles.remove("kept_files");
        }
        let (program, args) = (command.words.first(), command.words.get(1..));
        let own = json!({"name": name, "command": program, "args": args});
        let mut draft = Self {
            spec: Fields::of(own, format!("the process type `{kind}`"))?.spec(fields)?,
            inputs: Inputs::default(),
            inferred: vec![("process", format!("{name}: {}", command_line(&command.words)))],
            commands: None,
            generated: Vec::new(),
        };
        draft.spec.env.remove("PORT");
        // It has no state directory, which may be all that the main process saves.
        if self.spec.has_saves() && !draft.spec.has_saves() {
            draft.spec.sync = None;
        }
        draft.require(command.interpreter)?;
        // What it takes from the main process counts as its file, so that its own updates stay.
        draft.inputs = Inputs::of_spec(&draft.spec, &self.inputs.unset);
        draft.inputs.secret_env = self.inputs.secret_env.clone();
        Ok(draft)
    }

    /// Keeps the agent out of containers that lack an interpreter.
    fn require(&mut self, interpreter: Option<&str>) -> Result<(), CliError> {
        let term = interpreter.map(|name| format!("interpreter/{name}"));
        match term.filter(|term| self.spec.image.is_none() && !self.spec.constraints.as_str().contains(term))
        {
            Some(term) => self.constrain(&[term]),
            None => Ok(()),
        }
    }

    fn constrain(&mut self, terms: &[String]) -> Result<(), CliError> {
        let own = Some(self.spec.constraints.as_str()).filter(|own| !own.trim().is_empty());
        let all: Vec<_> = own.into_iter().chain(terms.iter().map(String::as_str)).collect();
        let all = all.join(",");
        self.spec.constraints = all.parse().map_err(|why| {
            CliError::usage(
                format!("the constraints `{all}` are invalid: {why}"),
                "shorten `constraints`",
            )
        })?;
        Ok(())
    }

    /// Adds what the agent's dependencies need.
    pub fn depend_on(&mut self, dependencies: &Dependencies) -> Result<(), CliError> {
        for (variable, value) in &dependencies.env {
            self.spec
                .env
                .entry(variable.clone())
                .or_insert_with(|| value.clone());
        }
        self.constrain(&dependencies.constraints)
    }

    /// Whether `env`, a secret or a config sets a variable.
    pub fn sets_variable(&self, name: &str) -> bool {
        self.spec.env.contains_key(name)
            || self
                .spec
                .inputs()
                .any(|(_, one)| one.env.as_deref() == Some(name))
    }

    pub fn has_inferred_name(&self) -> bool {
        self.inferred.iter().any(|(field, _)| *field == "name")
    }

    /// Adds a secret `AGENT.VARIABLE` for each variable that the hosting platform would generate, unless the user has set it.
    pub fn add_generated_secrets(&mut self) {
        for variable in self.commands.iter().flat_map(|all| &all.generated) {
            let name = format!("{}.{}", self.spec.name, variable.to_ascii_lowercase());
            if let Some(name) = name
                .parse::<Name>()
                .ok()
                .filter(|_| !self.sets_variable(variable))
            {
                self.generated.push(name.clone());
                self.spec.secrets.push(Injection {
                    name,
                    env: Some(variable.clone()),
                    on_change: None,
                });
            }
        }
    }
}
