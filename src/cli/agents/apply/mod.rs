//! `quorate apply` and `quorate diff`: files with several agents and configs, and Compose files.
//!
//! All files are read, and checked against the quotas, before any object is changed. The objects are then changed one by one, configs
//! and secrets first, so a failure may leave a part done; the same command does the rest. Nothing is ever removed, and an agent
//! keeps its uploaded code unless its spec sets `bundles`.

mod bundles;
mod compose_args;
mod diff;
mod fit;
pub(crate) mod quota;
mod source;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::diff::diff;
use self::{compose_args::ComposeArgs, fit::Found, quota::Origin};
use super::{
    Replacement,
    data_loss::{DiscardArgs, Invocation},
    goal::Goal,
    wait,
};
use crate::{
    CliError, Context,
    client::{AgentAction, Client, ClientError, Condition, Page},
    model::{AgentSpec, MAX_CONFIG_BYTES, Name, Revision, text::escaped},
    output::all_pages,
    prefix::Prefix,
    project::{
        compose::{self, Services, is_compose},
        spec::{
            Fields, documents,
            env_file::{self, Syntax},
            is_collection,
            variables::{Pairs, Variables},
        },
    },
    terminal::{input, units::lifetime},
};

/// How many agents `--wait` polls at a time.
const CONCURRENT_WAITS: usize = 32;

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
}

/// What to apply.
#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Show what would be created or updated, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until each agent's change completes or fails, for up to 15m per agent; `--wait=90s` sets another timeout
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_missing_value = "15m")]
    wait: Option<u64>,
    #[command(flatten)]
    discard: DiscardArgs,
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
    prefix: &Prefix,
) -> Result<Vec<Object>, CliError> {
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
        let spec = Box::new(fields.prefixed(prefix).named(None)?);
        all.push(Object::Agent {
            spec,
            keeps_bundles,
            wave: 0,
            copied_files: Vec::new(),
            origin: Origin::SpecFile,
        });
    }
    Ok(all)
}

impl Files {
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
            for name in variables.take_unset() {
                let warning = format!(
                    "{}: the variable {name} is not set, so an empty string is used",
                    input::called(path)
                );
                eprintln!("warning: {}", escaped(&warning));
            }
        }
        variables.add_defaults(defaults);
        Ok(variables)
    }

    /// All objects, each after those that it waits for. With `uploads`, the images and files of services are sent to the cluster.
    async fn prepare(&self, client: &Client, uploads: bool) -> Result<Vec<Object>, CliError> {
        let (mut all, services) = self.read()?;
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
                    spec: Box::new(spec),
                    keeps_bundles: false,
                    wave,
                    copied_files,
                    origin: Origin::Compose,
                }),
        );
        all.sort_by_key(|object| matches!(object, Object::Agent { .. }));
        Ok(all)
    }

    /// The objects of the spec files, and the services of the Compose files.
    fn read(&self) -> Result<(Vec<Object>, Services), CliError> {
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
            all.extend(objects(path, specs, variables, &self.compose.prefix)?);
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
        Ok((all, services))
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

    fn wanted(&self) -> Value {
        match self {
            Self::Config(config) => json!(config),
            Self::Secret(name, _) => json!({"name": name}),
            Self::Agent { spec, .. } => json!(spec),
        }
    }

    /// The object in the cluster, if it exists, and what is to replace it.
    async fn found(&self, client: &Client) -> Result<Option<Replacement>, ClientError> {
        match self {
            // A secret cannot be read back, so only its existence is compared.
            Self::Secret(name, _) => {
                let all = all_pages(Page::default(), async |page: &Page| client.secrets(page).await).await?;
                let found = all.items.into_iter().find(|one| one.name == *name);
                let (current, wanted) = (self.wanted(), self.wanted());
                Ok(found.map(|found| Replacement {
                    current,
                    wanted,
                    version: found.version,
                    agent: None,
                }))
            }
            Self::Agent {
                spec, keeps_bundles, ..
            } => {
                let mut found = Replacement::of(client, spec).await?;
                if let Some(found) = found.as_mut().filter(|_| *keeps_bundles) {
                    bundles::keep_bundles(found);
                } else if let Some(found) = &mut found
                    && let Some(warning) = source::reconcile(&found.current, &mut found.wanted)
                {
                    eprintln!("warning: {}", escaped(&warning));
                }
                Ok(found)
            }
            Self::Config(Config { name, .. }) => match client.get_config(name, &Page::default()).await {
                Err(error) if error.code() == Some("not_found") => Ok(None),
                read => read.map(|read| {
                    let value = std::str::from_utf8(&read.value).ok();
                    Some(Replacement {
                        current: json!({"name": name, "value": value, "content_type": read.content_type}),
                        wanted: self.wanted(),
                        version: read.version,
                        agent: None,
                    })
                }),
            },
        }
    }

    async fn write(&self, client: &Client, found: Option<&Replacement>) -> Result<Revision, ClientError> {
        Ok(match (self, found) {
            (
                Self::Config(Config {
                    name,
                    value,
                    content_type,
                }),
                _,
            ) => {
                client
                    .put_config(name, content_type, value.clone(), Condition::Any, None)
                    .await?
                    .version
            }
            (Self::Secret(name, value), _) => {
                client
                    .put_secret(name, value.clone(), Condition::Any)
                    .await?
                    .revision
            }
            (Self::Agent { spec, .. }, Some(found)) => {
                client
                    .change_agent(&spec.name, AgentAction::UpdateJson(&found.wanted), Condition::Any)
                    .await?
                    .revision
            }
            (Self::Agent { spec, .. }, None) => client.deploy_agent(spec).await?.version,
        })
    }
}

impl Apply {
    /// Each object with its present version. Fails before anything is changed if an update would delete data or exceed a quota.
    async fn review(&self, client: &Client) -> Result<Vec<Found>, CliError> {
        let mut all = Vec::new();
        for object in self.files.prepare(client, !self.dry_run).await? {
            let found = object.found(client).await?;
            if let (Object::Agent { copied_files, .. }, Some(found), false) = (&object, &found, self.dry_run)
            {
                let invocation = Invocation {
                    copied_files,
                    ..Invocation::default()
                };
                found.check_data(client, self.discard, invocation).await?;
            }
            all.push((object, found));
        }
        fit::within_quotas(client, all).await
    }
}

pub(crate) async fn apply(context: &Context, asked: Apply) -> Result<(), CliError> {
    let (client, mut agents) = (&context.client, BTreeMap::<usize, Vec<_>>::new());
    for (object, found) in asked.review(client).await? {
        let (kind, name) = object.called();
        // Storing the same value again restarts nothing.
        let is_secret = matches!(object, Object::Secret(..));
        let (same, exists) = (
            found
                .as_ref()
                .filter(|found| found.current == found.wanted && !is_secret),
            found.is_some(),
        );
        let result = match (same, exists) {
            (Some(_), _) => "unchanged",
            (None, true) if is_secret => "stored",
            (None, true) => "updated",
            (None, false) => "created",
        };
        let revision = match same {
            Some(found) => found.version,
            None if asked.dry_run => 0,
            None => object.write(client, found.as_ref()).await?,
        };
        let tense = if asked.dry_run { "would be" } else { "is" };
        let said = json!({"kind": kind, "name": name, "result": result, "dry_run": asked.dry_run});
        context
            .output
            .print_result(&format!("{kind} {name} {tense} {result}"), &said)?;
        if let Object::Agent { spec, wave, .. } = object {
            let written = match &found {
                Some(found) => AgentAction::UpdateJson(&found.wanted),
                None => AgentAction::Update(&spec),
            };
            let goal = Goal::of(written, revision).running();
            agents.entry(wave).or_default().push((spec.name, goal));
        }
    }
    for wave in agents.into_values() {
        stream::iter(wave)
            .map(|(name, goal)| async move { wait::until_done(client, &name, goal, asked.wait).await })
            .buffer_unordered(CONCURRENT_WAITS)
            .try_collect::<()>()
            .await?;
    }
    Ok(())
}
