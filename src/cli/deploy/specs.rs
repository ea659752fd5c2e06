//! Assembles the specs of a project's agents. Flags override the project file, which overrides what is inferred.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{
    infer::{Program, Sources},
    project::Project,
    python::{Dependencies, PythonProject},
};
use crate::{
    cli::{
        CliError,
        agents::spec::{Fields, SpecArgs},
    },
    model::{AgentSpec, Name},
};

/// The port of a web application, unless the spec has one.
pub(super) const DEFAULT_PORT: u16 = 8000;

/// How long a new replica must run to count as healthy. Without a health check, only this time reveals a crash at startup.
const SETTLE_SECONDS: u32 = 2;
const SETTLE_SECONDS_WITH_CHECK: u32 = 1;

/// The command-line options that override the specs.
pub(super) struct Overrides<'a> {
    pub name: Option<&'a Name>,
    pub port: Option<u16>,
    pub flags: &'a SpecArgs,
}

/// An agent to deploy.
#[derive(Debug)]
pub(super) struct Draft {
    pub spec: AgentSpec,
    /// Otherwise an existing agent keeps its number of replicas.
    pub sets_replicas: bool,
    /// The fields that were inferred, and their values.
    pub inferred: Vec<(&'static str, String)>,
}

/// The last value that the patches give for a field.
fn given<'a>(patches: &'a [Value], field: &str) -> Option<&'a Value> {
    let last = patches.iter().rev().find_map(|patch| patch.get(field));
    last.filter(|value| !value.is_null())
}

/// The agents of a project, in the order of its file. They have no bundles yet.
pub(super) fn drafts(
    project: &Project,
    sources: &Sources<'_>,
    python: Option<&PythonProject>,
    overrides: &Overrides<'_>,
) -> Result<Vec<Draft>, CliError> {
    let source = project.source.as_deref().unwrap_or("the command line");
    let documents = select(project, overrides, source)?;
    let (mut drafts, mut names) = (Vec::new(), BTreeSet::new());
    for own in documents {
        let called = own
            .get("name")
            .and_then(Value::as_str)
            .filter(|_| project.settings.agents.is_some());
        let called = called.map_or_else(|| source.to_owned(), |name| format!("agent {name} of {source}"));
        let mut fields = overrides.flags.read_over(own.into(), called)?;
        if project.settings.agents.is_some() {
            inherit(&mut fields, project.spec.clone(), overrides.flags, source)?;
        }
        fields
            .patches
            .extend(overrides.name.map(|name| json!({"name": name})));
        fields
            .patches
            .extend(overrides.port.map(|port| json!({"ports": [port]})));
        let draft = draft(fields, sources, python, overrides.port.is_some())?;
        if !names.insert(draft.spec.name.clone()) {
            let what = format!("agent {} is defined twice in {source}", draft.spec.name);
            return Err(CliError::usage(
                what,
                "give each entry of `agents` its own `name`",
            ));
        }
        drafts.push(draft);
    }
    Ok(drafts)
}

/// Puts the top-level fields under those of an entry of `agents`. The first patch of each is its document.
fn inherit(
    entry: &mut Fields,
    mut shared: Map<String, Value>,
    flags: &SpecArgs,
    source: &str,
) -> Result<(), CliError> {
    let own = &mut entry.patches[0];
    let (sets_command, sets_args) = (own.get("command").is_some(), own.get("args").is_some());
    if sets_command {
        shared.remove("command");
    }
    if sets_command || sets_args {
        shared.remove("args");
    }
    let shared = flags.read_over(shared.into(), source.to_owned())?;
    // If the entry has `args`, the shared ones are now only the words after the program in `command`.
    if let Some(words) = shared.patches[0]["args"].as_array()
        && let Some(args) = own.get_mut("args").and_then(Value::as_array_mut)
    {
        args.splice(..0, words.iter().cloned());
    }
    entry.patches.splice(..0, shared.patches);
    Ok(())
}

/// The documents of the agents to deploy.
fn select(
    project: &Project,
    overrides: &Overrides<'_>,
    source: &str,
) -> Result<Vec<Map<String, Value>>, CliError> {
    let Some(mut agents) = project.settings.agents.clone() else {
        return Ok(vec![project.spec.clone()]);
    };
    if let Some(name) = overrides.name {
        agents.retain(|agent| agent.get("name") == Some(&json!(name)));
        if agents.is_empty() {
            let next = "with `agents`, --name selects one of them; omit it to deploy all";
            return Err(CliError::usage(format!("{source} has no agent {name}"), next));
        }
    }
    if agents.len() > 1 && (overrides.port.is_some() || !overrides.flags.command.is_empty()) {
        let what = format!("{source} has several agents, but a command or a port applies to one");
        return Err(CliError::usage(what, "select the agent with --name"));
    }
    Ok(agents)
}

fn draft(
    mut fields: Fields,
    sources: &Sources<'_>,
    python: Option<&PythonProject>,
    mut checks_port: bool,
) -> Result<Draft, CliError> {
    let patches = &fields.patches;
    if given(patches, "bundles").is_some() {
        let what = "the spec sets `bundles`, which `quorate deploy` fills in";
        return Err(CliError::usage(what, "remove the field"));
    }
    let (mut defaults, mut inferred) = (json!({"env": {}}), Vec::new());
    if given(patches, "name").is_none() {
        let name = sources.name()?;
        inferred.push(("name", name.to_string()));
        defaults["name"] = json!(name);
    }
    let port = given(patches, "ports").and_then(|ports| u16::try_from(ports[0].as_u64()?).ok());
    let (mut port, has_image) = (port, given(patches, "image").is_some());
    let program = if given(patches, "command").is_some() {
        None
    } else if has_image {
        let found = sources.find_program()?;
        if found.is_none() {
            inferred.push(("command", "none, so the image's entry point runs".to_owned()));
        }
        found
    } else {
        Some(sources.program()?)
    };
    let mut words = Vec::new();
    if let Some(program) = program {
        // The replicas of an exposed application need no port, and so can share a container or a machine.
        let uses_socket = port.is_none() && !has_image && given(patches, "expose").is_some();
        if matches!(program, Program::Asgi(_)) {
            check_uvicorn(sources, python)?;
            if !uses_socket {
                let chosen = *port.get_or_insert(DEFAULT_PORT);
                (checks_port, defaults["ports"]) = (true, json!([chosen]));
            }
        }
        words = match uses_socket {
            true => program.words_for_socket(),
            false => program.words(port.unwrap_or(DEFAULT_PORT)),
        };
        let line = shlex::try_join(words.iter().map(String::as_str));
        inferred.push(("command", line.unwrap_or_default()));
        defaults["command"] = json!(words.first());
    }
    if let Some(port) = port {
        defaults["env"]["PORT"] = port.to_string().into();
        if checks_port && !patches.iter().any(|patch| patch.get("health").is_some()) {
            inferred.push(("health check", format!("TCP port {port}")));
            defaults["health"] = json!({"kind": "tcp", "port": port});
        }
    }
    let has_check = defaults.get("health").or(given(patches, "health")).is_some();
    let settle = if has_check {
        SETTLE_SECONDS_WITH_CHECK
    } else {
        SETTLE_SECONDS
    };
    defaults["update"] = json!({"settle_seconds": settle});
    if python.is_some() || sources.has_python() {
        defaults["env"]["PYTHONUNBUFFERED"] = "1".into();
        if sources.has_src_layout() {
            defaults["env"]["PYTHONPATH"] = "src".into();
        }
    }
    let sets_replicas = given(patches, "replicas").is_some();
    fields.patches.insert(0, defaults);
    let mut draft = Draft {
        spec: fields.named(None)?,
        sets_replicas,
        inferred,
    };
    draft.complete_command(&words)?;
    Ok(draft)
}

fn check_uvicorn(sources: &Sources<'_>, python: Option<&PythonProject>) -> Result<(), CliError> {
    if python.is_some_and(|python| !python.requires("uvicorn")) && !sources.mentions_uvicorn() {
        return Err(CliError::usage(
            "the project has a web application, but does not depend on uvicorn, which would serve it",
            "add uvicorn to its dependencies, or give another command after `--`",
        ));
    }
    Ok(())
}

impl Draft {
    /// Puts the arguments of an inferred command line before the spec's own `args`, and requires its interpreter.
    fn complete_command(&mut self, inferred: &[String]) -> Result<(), CliError> {
        let Some((command, args)) = inferred.split_first() else {
            return Ok(());
        };
        self.spec.args.splice(..0, args.iter().cloned());
        let interpreter = format!("interpreter/{command}");
        let is_interpreted = matches!(command.as_str(), "python3" | "node");
        if is_interpreted
            && self.spec.image.is_none()
            && !self.spec.constraints.as_str().contains(&interpreter)
        {
            self.constrain(&[interpreter])?;
        }
        Ok(())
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

    pub fn has_inferred_name(&self) -> bool {
        self.inferred.iter().any(|(field, _)| *field == "name")
    }
}
