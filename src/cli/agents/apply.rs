//! `quorate apply` and `quorate diff`: files with several agents and configs.
//!
//! All files are read and checked before anything is sent. The objects are then changed one by one, the configs first, so a
//! failure may leave a part done; the same command does the rest. Nothing is ever removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Replacement, documents,
    goal::Goal,
    spec::{Fields, is_collection},
    wait,
};
use crate::{
    cli::{CliError, Context, access::token::lifetime, args::input, output::error::FAILED},
    client::{AgentAction, Client, ClientError, Condition, Page},
    model::{AgentSpec, MAX_CONFIG_BYTES, Name, Revision},
};

/// How many agents `--wait` polls at a time.
const CONCURRENT_WAITS: usize = 32;

/// Which files.
#[derive(Debug, Args)]
pub struct Files {
    /// File with agents and configs, in TOML, YAML or JSON; `-` reads standard input (repeatable)
    #[arg(short, long, required = true, num_args = 1..)]
    file: Vec<PathBuf>,
}

/// What to apply.
#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    files: Files,
    /// Show what would be created or updated, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until each agent's change completes or fails, for up to 15m per agent; `--wait=90s` sets another timeout
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_missing_value = "15m")]
    wait: Option<u64>,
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
    Agent(Box<AgentSpec>),
}

impl Files {
    /// All objects, the configs first: an agent waits for a config that it names.
    fn read(&self) -> Result<Vec<Object>, CliError> {
        let mut all = Vec::new();
        for path in &self.file {
            let source = input::called(path);
            let wrong = |why: String| {
                let next = "fix the file: each document must be an agent spec, or contain the lists `agents` and `configs`";
                CliError::usage(format!("{source} is invalid: {}", why.trim_end()), next)
            };
            let mut agents = Vec::new();
            let text = input::text(path, "agents and configs")?;
            for mut document in documents::parse(path, &text).map_err(wrong)? {
                if !is_collection(&document) {
                    agents.push(document);
                    continue;
                }
                if let Some(lists) = document.as_object_mut() {
                    // In YAML, `configs:` without entries is null.
                    lists.retain(|_, list| !list.is_null());
                }
                let several: Collection =
                    serde_path_to_error::deserialize(document).map_err(|why| wrong(why.to_string()))?;
                if let Some(large) = several
                    .configs
                    .iter()
                    .find(|one| one.value.len() > MAX_CONFIG_BYTES)
                {
                    return Err(wrong(format!(
                        "config {} is larger than {MAX_CONFIG_BYTES} bytes",
                        large.name
                    )));
                }
                agents.extend(several.agents);
                all.extend(several.configs.into_iter().map(Object::Config));
            }
            for (number, agent) in (1..).zip(agents) {
                let fields = Fields::of(agent, format!("agent {number} of {source}"))?;
                all.push(Object::Agent(Box::new(fields.named(None)?)));
            }
        }
        let mut seen = BTreeSet::new();
        if let Some((kind, name)) = all
            .iter()
            .map(Object::called)
            .find(|called| !seen.insert(*called))
        {
            return Err(CliError::usage(
                format!("{kind} {name} is defined twice"),
                "remove one of the definitions",
            ));
        }
        all.sort_by_key(|object| matches!(object, Object::Agent(_)));
        Ok(all)
    }
}

impl Object {
    fn called(&self) -> (&'static str, &Name) {
        match self {
            Self::Config(config) => ("config", &config.name),
            Self::Agent(spec) => ("agent", &spec.name),
        }
    }

    fn wanted(&self) -> Value {
        match self {
            Self::Config(config) => json!(config),
            Self::Agent(spec) => json!(spec),
        }
    }

    /// The object in the cluster, if it exists, and what is to replace it.
    async fn found(&self, client: &Client) -> Result<Option<Replacement>, ClientError> {
        match self {
            Self::Agent(spec) => Replacement::of(client, spec).await,
            Self::Config(Config { name, .. }) => match client.get_config(name, &Page::default()).await {
                Err(error) if error.code() == Some("not_found") => Ok(None),
                read => read.map(|read| {
                    let value = std::str::from_utf8(&read.value).ok();
                    Some(Replacement {
                        current: json!({"name": name, "value": value, "content_type": read.content_type}),
                        wanted: self.wanted(),
                        version: read.version,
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
            (Self::Agent(spec), Some(found)) => {
                client
                    .change_agent(&spec.name, AgentAction::UpdateJson(&found.wanted), Condition::Any)
                    .await?
                    .revision
            }
            (Self::Agent(spec), None) => client.deploy_agent(spec).await?.version,
        })
    }
}

pub(in crate::cli) async fn apply(context: &Context, asked: Apply) -> Result<(), CliError> {
    let (client, mut agents) = (&context.client, Vec::new());
    for object in asked.files.read()? {
        let (kind, name) = object.called();
        let found = object.found(client).await?;
        let (same, exists) = (
            found.as_ref().filter(|found| found.current == found.wanted),
            found.is_some(),
        );
        let result = match (same, exists) {
            (Some(_), _) => "unchanged",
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
        if let Object::Agent(spec) = object {
            let goal = Goal::of(AgentAction::Update(&spec), revision).running();
            agents.push((spec.name, goal));
        }
    }
    stream::iter(agents)
        .map(|(name, goal)| async move { wait::until_done(client, &name, goal, asked.wait).await })
        .buffer_unordered(CONCURRENT_WAITS)
        .try_collect()
        .await
}

/// Ends with 1 if anything differs, as `diff` does.
pub(in crate::cli) async fn diff(context: &Context, files: Files) -> Result<(), CliError> {
    let mut differs = false;
    for object in files.read()? {
        let (kind, name) = object.called();
        let found = object.found(&context.client).await?;
        let mut fields = BTreeMap::new();
        let new = found.is_none();
        match found {
            Some(found) => compare("", &found.current, &found.wanted, &mut fields),
            None => compare("", &Value::Null, &object.wanted(), &mut fields),
        }
        if fields.is_empty() {
            continue;
        }
        differs = true;
        let mut text = format!("{kind} {name}{}", if new { " (new)" } else { "" });
        for (field, Difference { from, to }) in &fields {
            for (sign, value) in [('-', from), ('+', to)]
                .into_iter()
                .filter(|(_, value)| !value.is_null())
            {
                text += &format!("\n{sign} {field}: {value}");
            }
        }
        context.output.print_result(
            &text,
            &json!({"kind": kind, "name": name, "new": new, "fields": fields}),
        )?;
    }
    CliError::exit(if differs { FAILED } else { 0 })
}

/// A field in the cluster and in the file. It is null where it is absent.
#[derive(Serialize)]
struct Difference {
    from: Value,
    to: Value,
}

fn compare(field: &str, from: &Value, to: &Value, found: &mut BTreeMap<String, Difference>) {
    if from.is_object() || to.is_object() {
        let keys: BTreeSet<_> = [from, to]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|fields| fields.keys())
            .collect();
        for key in keys {
            let inner = if field.is_empty() {
                key.clone()
            } else {
                format!("{field}.{key}")
            };
            compare(&inner, &from[key], &to[key], found);
        }
    } else if from != to {
        found.insert(
            field.to_owned(),
            Difference {
                from: from.clone(),
                to: to.clone(),
            },
        );
    }
}
