//! `quorate apply` and `quorate diff`: files with several agents and configs, and Compose files.
//!
//! All files are read, and checked against the quotas, before any object is changed. The objects are then changed one by one, configs
//! and secrets first, so a failure may leave a part done; the same command does the rest. No object is ever removed. An agent
//! keeps its overrides, and its uploaded code unless its spec sets `bundles`.

mod bundles;
mod changes;
mod compose_args;
mod diff;
pub(crate) mod quota;
mod source;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::diff::diff;
use self::{changes::Changes, compose_args::ComposeArgs, quota::Origin};
use super::{submit::permission::AllowArgs, wait};
use crate::{
    CliError, Context,
    client::{Client, types::Danger},
    model::{AgentSpec, MAX_CONFIG_BYTES, Name},
    project::{
        compose::{self, Services, is_compose},
        credentials::env::SecretEnv,
        spec::{
            Fields, documents,
            env_file::{self, Syntax},
            is_collection,
            overrides::Inputs,
            unset::{Unset, file_options},
            variables::{Pairs, Variables},
        },
    },
    terminal::input,
};

/// Which files.
#[derive(Debug, Args)]
pub struct Files {
    /// File with agents and configs, in TOML, YAML or JSON, or a Compose file; `-` reads standard input (repeatable)
    #[arg(short, long, required = true, num_args = 1..)]
    file: Vec<PathBuf>,
    /// Substitute `$NAME` and `${NAME:-default}` in the values of spec files, as is always done in Compose files
    #[arg(long)]
    interpolate: bool,
    /// File of NAME=VALUE lines with variables to substitute; your environment overrides them (repeatable) [default: `.env`
    /// next to a Compose file]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) compose: ComposeArgs,
    #[command(flatten)]
    unset: Unset,
}

/// What to apply.
#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Show what would be created or updated, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    #[command(flatten)]
    wait: wait::WaitArgs,
    #[command(flatten)]
    allow: AllowArgs,
    /// Allow replacing the agents of another Compose project with the same name
    #[arg(long)]
    replace: bool,
}

/// A document with several objects.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Collection {
    agents: Vec<Value>,
    configs: Vec<Config>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    name: Name,
    value: String,
    #[serde(default = "plain_text")]
    content_type: String,
}

fn plain_text() -> String {
    "text/plain; charset=utf-8".to_owned()
}

enum Object {
    Config(Config),
    /// A secret of a Compose project.
    Secret(Name, Bytes),
    Agent {
        spec: Box<AgentSpec>,
        inputs: Box<Inputs>,
        /// Whether an existing agent keeps the code that `quorate deploy` uploaded.
        keeps_bundles: bool,
        /// The length of its longest chain of dependencies.
        wave: usize,
        /// The single files of a Compose project that are copied into its containers.
        copied_files: Vec<String>,
        origin: Origin,
    },
}

fn invalid(path: &Path, why: &str) -> CliError {
    let next = "fix the file: each document must be an agent spec or a Compose file, or contain the lists `agents` and `configs`";
    CliError::usage(
        format!("{} is invalid: {}", input::called(path), why.trim_end()),
        next,
    )
}

/// The objects in the documents of one spec file. With `variables`, they are interpolated.
fn objects(
    path: &Path,
    documents: Vec<Value>,
    mut variables: Option<&mut Variables>,
    unset: &Unset,
) -> Result<Vec<Object>, CliError> {
    let prefix = &unset.prefix;
    let (mut all, mut agents) = (Vec::new(), Vec::new());
    for mut document in documents {
        if !is_collection(&document) {
            agents.push(document);
            continue;
        }
        if let Some(lists) = document.as_object_mut() {
            // In YAML, `configs:` without entries is null.
            lists.retain(|_, list| !list.is_null());
        }
        if let (Some(variables), Some(configs)) = (variables.as_deref_mut(), document.get_mut("configs")) {
            let substituted = variables
                .substitute("configs", configs)
                .and_then(|()| variables.require_set());
            substituted.map_err(|why| invalid(path, &why))?;
        }
        let several: Collection =
            serde_path_to_error::deserialize(document).map_err(|why| invalid(path, &why.to_string()))?;
        if let Some(large) = several
            .configs
            .iter()
            .find(|one| one.value.len() > MAX_CONFIG_BYTES)
        {
            let why = format!("config {} is larger than {MAX_CONFIG_BYTES} bytes", large.name);
            return Err(invalid(path, &why));
        }
        agents.extend(several.agents);
        for config in several.configs {
            let name = prefix.full_name(&config.name)?;
            all.push(Object::Config(Config { name, ..config }));
        }
    }
    for (number, agent) in (1..).zip(agents) {
        let source = format!("agent {number} of {}", input::called(path));
        let keeps_bundles = agent.get("bundles").is_none();
        let fields = match variables.as_deref_mut() {
            Some(variables) => Fields::interpolated(agent, source, variables)?,
            None => Fields::of(agent, source)?,
        };
        let mut fields = fields.prefixed(prefix);
        fields.options = file_options(Some(path), variables.is_some());
        all.push(Object::Agent {
            inputs: Box::new(fields.merge_overrides(None, unset)),
            spec: Box::new(fields.named(None)?),
            keeps_bundles,
            wave: 0,
            copied_files: Vec::new(),
            origin: Origin::SpecFile,
        });
    }
    Ok(all)
}

impl Files {
    fn unset(&self) -> Unset {
        Unset {
            prefix: self.compose.prefix.clone(),
            ..self.unset.clone()
        }
    }

    /// The environment, on top of the files of `--env-file`, or else of `.env` next to the first Compose file.
    fn variables(&self, compose_file: Option<&Path>) -> Result<Variables, CliError> {
        if !self.env_file.is_empty() && compose_file.is_none() && !self.interpolate {
            return Err(CliError::usage(
                "--env-file provides variables to substitute, but spec files are not interpolated by default",
                "add --interpolate; to set an agent's environment, use `quorate agent update NAME --env-file FILE`",
            ));
        }
        // A directory of this name is usually a Python virtual environment.
        let default = compose_file.map(|file| compose::directory(file).join(".env"));
        let default = default.filter(|path| self.env_file.is_empty() && path.is_file());
        let (mut variables, mut defaults) = (Variables::of_process(), Pairs::new());
        for path in self.env_file.iter().chain(&default) {
            env_file::read(path, Syntax::Interpolated, &mut variables, &mut defaults)?;
            super::spec::require_set(path, &mut variables)?;
        }
        variables.add_defaults(defaults);
        Ok(variables)
    }

    /// All objects, each after those that it waits for. With `uploads`, the images and files of services are sent to the cluster.
    async fn prepare(&self, client: &Client, uploads: bool) -> Result<Vec<Object>, CliError> {
        let (mut all, services, variables) = self.read()?;
        let project = Box::pin(self.compose.prepare(client, services, uploads)).await?;
        all.extend(
            project
                .secrets
                .into_iter()
                .map(|(name, value)| Object::Secret(name, value)),
        );
        // The code of a service is its image.
        all.extend(
            project
                .agents
                .into_iter()
                .map(|(spec, wave, copied_files)| Object::Agent {
                    inputs: Box::new(Inputs::of_spec(&spec, &self.unset())),
                    spec: Box::new(spec),
                    keeps_bundles: false,
                    wave,
                    copied_files,
                    origin: Origin::Compose,
                }),
        );
        for object in &mut all {
            if let Object::Agent { spec, inputs, .. } = object {
                inputs.secret_env = SecretEnv::among(&spec.env, &variables.of_files);
            }
        }
        Ok(all)
    }

    /// The objects of the spec files, the services of the Compose files, and their variables.
    fn read(&self) -> Result<(Vec<Object>, Services, Variables), CliError> {
        input::check_one_stdin(self.file.iter().chain(&self.env_file))?;
        let (mut spec_files, mut project) = (Vec::new(), Vec::new());
        for path in &self.file {
            let text = input::text(path, "agents and configs")?;
            let parsed = documents::parse(path, &text).map_err(|why| invalid(path, &why))?;
            let (composed, specs): (Vec<_>, Vec<_>) = parsed.into_iter().partition(is_compose);
            project.extend(composed.into_iter().map(|document| (path.clone(), document)));
            spec_files.push((path, specs));
        }
        let mut variables = self.variables(project.first().map(|(path, _)| path.as_path()))?;
        let mut all = Vec::new();
        for (path, specs) in spec_files {
            let variables = self.interpolate.then_some(&mut variables);
            all.extend(objects(path, specs, variables, &self.unset())?);
        }
        let services = self.compose.options().services(project, &mut variables)?;
        let mut seen = BTreeSet::new();
        if let Some((kind, name)) = all
            .iter()
            .map(Object::called)
            .chain(services.names().map(|name| ("agent", name)))
            .find(|called| !seen.insert(*called))
        {
            return Err(CliError::usage(
                format!("{kind} {name} is defined twice"),
                "remove one of the definitions",
            ));
        }
        Ok((all, services, variables))
    }
}

impl Object {
    fn called(&self) -> (&'static str, &Name) {
        match self {
            Self::Config(config) => ("config", &config.name),
            Self::Secret(name, _) => ("secret", name),
            Self::Agent { spec, .. } => ("agent", &spec.name),
        }
    }
}

/// What storing `wanted` does to an object.
fn result_of(current: Option<&Value>, wanted: &Value) -> &'static str {
    match current {
        None => "created",
        Some(current) if current == wanted => "unchanged",
        Some(_) => "updated",
    }
}

impl Apply {
    fn report(&self, context: &Context, kind: &str, name: &Name, result: &str) -> Result<(), CliError> {
        let tense = if self.dry_run { "would be" } else { "is" };
        let data = json!({"kind": kind, "name": name, "result": result, "dry_run": self.dry_run});
        context
            .output
            .print_result(&format!("{kind} {name} {tense} {result}"), &data)
    }
}

pub(crate) async fn apply(context: &Context, asked: Apply) -> Result<(), CliError> {
    let client = &context.client;
    let objects = asked.files.prepare(client, !asked.dry_run).await?;
    let changes = Changes::of(client, objects).await?;
    let changes = changes.within_quotas(client, asked.dry_run).await?;
    let permission = asked.allow.permission().with(Danger::Replace, asked.replace);
    let permission = asked.files.compose.extend(permission);
    let mut reviewed = Vec::new();
    for agent in changes.agents {
        let submission = agent.submission;
        let result = result_of(submission.current_json(), submission.wanted_json());
        let mut approved = None;
        if asked.dry_run {
            submission.check_overrides()?;
            submission.judge(client, &permission).await?;
        } else {
            approved = Some(
                submission
                    .review(client, &permission, &agent.copied_files)
                    .await?,
            );
        }
        reviewed.push((agent.name, agent.wave, result, approved));
    }
    for value in &changes.values {
        let mut result = result_of(value.current.as_ref(), &value.wanted);
        // A secret cannot be compared, so it is always stored. Storing the same value again restarts nothing.
        if value.is_secret() && value.current.is_some() {
            result = "stored";
        }
        if !asked.dry_run && (value.is_secret() || value.current.as_ref() != Some(&value.wanted)) {
            value.write(client).await?;
        }
        asked.report(context, value.kind(), &value.name, result)?;
    }
    let mut agents = BTreeMap::<usize, Vec<_>>::new();
    for (name, wave, result, approved) in reviewed {
        if let Some(approved) = approved {
            let goal = approved.submit(client).await?.goal().running();
            agents.entry(wave).or_default().push((name.to_string(), goal));
        }
        asked.report(context, "agent", &name, result)?;
    }
    for wave in agents.into_values() {
        wait::until_each_done(client, wave, asked.wait)
            .try_collect::<()>()
            .await?;
    }
    Ok(())
}
