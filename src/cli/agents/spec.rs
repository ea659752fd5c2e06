//! A spec as people give it: a file in TOML, YAML or JSON, options, or both. Options count more than the file.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::{documents, forms};
use crate::{
    cli::{
        CliError,
        args::{
            input,
            units::{cpu, seconds, size},
        },
        containers::container::pair,
    },
    model::{AgentSpec, Constraints, Name, text::escaped, unknown_field, unknown_variant},
};

const STRATEGIES: [&str; 6] = [
    "least-loaded",
    "round-robin",
    "capability-match",
    "resource-fit",
    "affinity",
    "spread",
];

/// What to run.
#[derive(Debug, Args)]
#[command(next_help_heading = "Spec")]
pub struct SpecArgs {
    /// Spec file in TOML, YAML or JSON; `-` reads standard input. Flags override the file
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Program to run and its arguments, after `--`
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Number of replicas, from 1 to 1000
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    replicas: Option<u32>,
    /// Set an environment variable (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Provide a secret: `NAME` as a file in $QUORATE_SECRETS, or `NAME=VARIABLE` as an environment variable
    /// (repeatable; replaces the current list)
    #[arg(long, value_name = "NAME[=VARIABLE]")]
    secret: Vec<String>,
    /// Provide a config: `NAME` as a file in $QUORATE_CONFIGS, or `NAME=VARIABLE` as an environment variable
    /// (repeatable; replaces the current list)
    #[arg(long, value_name = "NAME[=VARIABLE]")]
    config: Vec<String>,
    /// Set a label on the agent (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Working directory of the agent's process
    #[arg(long, value_name = "DIR")]
    working_dir: Option<String>,
    /// User to run as in the container, by name or UID; by default the agent gets a dedicated user
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Run only in containers that match this selector, such as `zone in (a,b),interpreter/python3>=3.11`
    #[arg(long, value_name = "SELECTOR")]
    constraints: Option<Constraints>,
    /// CPU to reserve per replica, such as 500m or 2cores; a bare number is millicores. Also the limit if the runner has a cgroup
    #[arg(long, value_name = "CPU", allow_negative_numbers = true, value_parser = cpu)]
    cpu: Option<u64>,
    /// Memory to reserve per replica, such as 256MiB; also the memory limit
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<u64>,
    /// Number of GPUs to reserve per replica
    #[arg(long, value_name = "COUNT")]
    gpus: Option<u64>,
    /// How to choose among the containers that fit: lowest resource use (least-loaded, the default), least recently chosen
    /// (round-robin), fewest capabilities (capability-match), highest resource use (resource-fit), closest to the agents in
    /// the spec's `affinity` or else to its own replicas (affinity), or fewest replicas of this agent (spread)
    #[arg(long, value_parser = STRATEGIES)]
    strategy: Option<String>,
    /// Spread replicas evenly across `container`, `engine` (Docker Engine), or the values of a label key such as `zone`
    #[arg(long, value_name = "KEY")]
    spread: Option<String>,
    /// When to restart the process after it exits: always (the default), unless it exited with 0 (on-failure), or never.
    /// For a job, always means never
    #[arg(long, value_parser = ["always", "on-failure", "never"])]
    restart: Option<String>,
    /// Replace a replica as soon as its container is lost, even though two copies may then run at once
    #[arg(long)]
    at_least_once: bool,
    /// Time between the stop signal and SIGKILL, such as 30s
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    stop_grace: Option<u64>,
    /// Subscribe to message topics, such as `market.*`; `*` matches one dot-separated segment, and a trailing `>` matches the
    /// rest (repeatable; replaces the current list)
    #[arg(long, value_name = "PATTERN")]
    subscribe: Vec<String>,
    /// Allow sending messages to addresses outside the agent's prefix (its name up to the first `-` or `.`), such as
    /// `billing-*` or `topic:orders.>`, where `>` matches the rest of a topic (repeatable; replaces the current list)
    #[arg(long, value_name = "PATTERN")]
    allow_send: Vec<String>,
    /// Allow calls through Quorate's proxy to agents outside the agent's prefix, which is its name up to the first `-` or `.`
    /// (repeatable; replaces the current list)
    #[arg(long, value_name = "PATTERN")]
    allow_call: Vec<String>,
    /// Allow subscribing at run time to message topics outside the agent's prefix, which is its name up to the first `-`
    /// or `.` (repeatable; replaces the current list)
    #[arg(long, value_name = "PATTERN")]
    allow_read: Vec<String>,
    /// Set any other spec field to a YAML value, such as `health={kind: tcp, port: 80}`; null removes a field, as in
    /// `env.OLD=null` (repeatable)
    #[arg(long, value_name = "FIELD=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
}

/// Fields of a spec, as merge patches (RFC 7386) in their order.
pub struct Fields {
    pub patches: Vec<Value>,
    /// Where they come from, for errors.
    source: String,
    /// Shown if the fields are used as a whole spec. In an update, a null removes a variable on purpose.
    warnings: Vec<String>,
}

impl SpecArgs {
    /// Reads the file, once: it may be standard input.
    pub fn read(&self) -> Result<Fields, CliError> {
        let source = self
            .file
            .as_deref()
            .map_or_else(|| "the command line".into(), input::called);
        let mut from_file = json!({});
        if let Some(path) = &self.file {
            let text = input::text(path, "an agent spec")?;
            let mut all = documents::parse(path, &text).map_err(|why| not_a_spec(&source, &why))?;
            if all.len() > 1 || all.iter().any(is_collection) {
                let what = format!("{source} contains several objects");
                return Err(CliError::usage(what, "use `quorate apply -f` for this file"));
            }
            from_file = all.remove(0);
        }
        let mut fields = Fields::of(from_file, source)?;
        let given = self.options().into_iter().filter(|(_, value)| !value.is_null());
        fields
            .patches
            .extend(given.map(|(field, value)| nested(field, value)));
        for (field, text) in &self.set {
            let invalid = |why: String| not_a_spec(&format!("`--set {field}`"), &why);
            let mut patch = nested(field, documents::parse_field(field, text).map_err(invalid)?);
            // Splitting it would replace the `args` that the file or the agent has.
            if !patch["command"].is_string() {
                forms::normalize(&mut patch).map_err(invalid)?;
            }
            fields.patches.push(patch);
        }
        Ok(fields)
    }

    /// Null for those that were left out.
    fn options(&self) -> Vec<(&'static str, Value)> {
        let word = |word: &Option<String>| json!(word.as_ref().map(|word| word.replace('-', "_")));
        let inputs = |all: &[String]| {
            let each = all.iter().map(|one| match one.split_once('=') {
                Some((name, env)) => json!({"name": name, "env": env}),
                None => json!({"name": one}),
            });
            if all.is_empty() {
                Value::Null
            } else {
                each.collect()
            }
        };
        let pairs = |all: &[(String, String)]| {
            if all.is_empty() {
                Value::Null
            } else {
                all.iter().cloned().collect()
            }
        };
        let list = |all: &[String]| json!(Some(all).filter(|all| !all.is_empty()));
        vec![
            ("command", json!(self.command.first())),
            ("args", json!(self.command.get(1..))),
            ("replicas", json!(self.replicas)),
            ("env", pairs(&self.env)),
            ("labels", pairs(&self.label)),
            ("secrets", inputs(&self.secret)),
            ("configs", inputs(&self.config)),
            ("working_dir", json!(self.working_dir)),
            ("user", json!(self.user)),
            ("constraints", json!(self.constraints)),
            ("resources.cpu_millis", json!(self.cpu)),
            ("resources.memory_bytes", json!(self.memory)),
            ("resources.gpus", json!(self.gpus)),
            ("strategy", word(&self.strategy)),
            ("spread", json!(self.spread)),
            ("restart", word(&self.restart)),
            (
                "on_disconnect",
                json!(self.at_least_once.then_some("at_least_once")),
            ),
            ("stop_grace_seconds", json!(self.stop_grace)),
            ("subscribe", list(&self.subscribe)),
            ("allow.send", list(&self.allow_send)),
            ("allow.call", list(&self.allow_call)),
            ("allow.read", list(&self.allow_read)),
        ]
    }
}

impl Fields {
    /// The fields of one document, in any form that [`forms`] accepts.
    pub fn of(mut document: Value, source: String) -> Result<Self, CliError> {
        forms::normalize(&mut document).map_err(|why| not_a_spec(&source, &why))?;
        Ok(Self {
            warnings: forms::warnings(&document),
            patches: vec![document],
            source,
        })
    }

    /// The spec of these fields alone. It gets the name if they have none.
    pub fn named(&self, name: Option<Name>) -> Result<AgentSpec, CliError> {
        for warning in &self.warnings {
            eprintln!("warning: {}", escaped(&format!("{}: {warning}", self.source)));
        }
        self.spec(name.map_or_else(|| json!({}), |name| json!({"name": name})))
    }

    /// A spec with these fields changed. `sent` is the same spec as the manager sent it.
    pub fn over(&self, spec: &AgentSpec, sent: &Value) -> Result<Value, CliError> {
        let known = json!(spec);
        if known == *sent {
            return Ok(json!(self.spec(known)?));
        }
        // The fields must be known ones, but only the newer manager can check the whole spec.
        self.unchecked(known)?;
        Ok(self.patched(sent.clone()))
    }

    fn patched(&self, mut whole: Value) -> Value {
        self.patches.iter().for_each(|patch| merge(&mut whole, patch));
        whole
    }

    fn unchecked(&self, whole: Value) -> Result<AgentSpec, CliError> {
        serde_path_to_error::deserialize(self.patched(whole))
            .map_err(|why| not_a_spec(&self.source, &why.to_string()))
    }

    fn spec(&self, whole: Value) -> Result<AgentSpec, CliError> {
        let spec = self.unchecked(whole)?;
        spec.check()
            .map_err(|why| not_a_spec(&self.source, &why.to_string()))?;
        Ok(spec)
    }
}

/// Whether a document lists `agents`, or `configs` with their values, in place of being an agent's spec.
pub(super) fn is_collection(document: &Value) -> bool {
    let has_value = document.pointer("/configs/0/value").is_some();
    document.get("name").is_none() && (document.get("agents").is_some() || has_value)
}

/// `a.b` and a value as `{a: {b: value}}`. The key of a label may have dots of its own.
fn nested(field: &str, value: Value) -> Value {
    match field.split_once('.') {
        Some((outer, inner)) => json!({outer: {inner: value}}),
        None => json!({field: value}),
    }
}

fn merge(whole: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        return patch.clone_into(whole);
    };
    let mut fields = whole.as_object_mut().map(std::mem::take).unwrap_or_default();
    for (field, value) in patch {
        if value.is_null() {
            fields.remove(field);
        } else {
            merge(fields.entry(field).or_insert(Value::Null), value);
        }
    }
    *whole = fields.into();
}

fn not_a_spec(source: &str, why: &str) -> CliError {
    let next = match unknown_field(why).or_else(|| unknown_variant(why)) {
        Some((_, Some(near))) => format!("did you mean `{near}`?"),
        _ => "fix the spec; only a name and a command (after `--`) are required".to_owned(),
    };
    CliError::usage(
        format!("{source} is not a valid agent spec: {}", why.trim_end()),
        next,
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        spec: SpecArgs,
        #[arg(long)]
        name: Option<Name>,
    }

    fn spec(line: &[&str]) -> AgentSpec {
        read(line).unwrap()
    }

    fn read(line: &[&str]) -> Result<AgentSpec, CliError> {
        let words = ["deploy"].iter().chain(line);
        let line = Line::try_parse_from(words).unwrap();
        line.spec.read()?.named(line.name)
    }

    #[test]
    fn options_and_a_file_say_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        fs::write(
            &path,
            "name = \"a\"\ncommand = \"sh\"\nargs = [\"-c\", \"true\"]\nrestart = \"never\"\n\
             on_disconnect = \"at_least_once\"\nstrategy = \"resource_fit\"\nconstraints = \"zone=a\"\nuser = \"web\"\n[env]\nK = \"v=w\"\n[resources]\ncpu_millis = 5\n",
        )
        .unwrap();
        let by_options = spec(&[
            "--name",
            "a",
            "--env",
            "K=v=w",
            "--cpu",
            "5",
            "--restart",
            "never",
            "--at-least-once",
            "--strategy",
            "resource-fit",
            "--constraints",
            "zone=a",
            "--user",
            "web",
            "--",
            "sh",
            "-c",
            "true",
        ]);
        assert_eq!(spec(&["-f", path.to_str().unwrap()]), by_options);
        assert!(read(&["--name", "a"]).is_err());
        let renamed = spec(&["-f", path.to_str().unwrap(), "--set", "command=my sh"]);
        assert_eq!(
            (renamed.command.as_str(), &renamed.args),
            ("my sh", &by_options.args)
        );
        // Without a telling name, as on standard input.
        let path = dir.path().join("agent");
        let texts = [
            toml::to_string(&by_options).unwrap(),
            serde_json::to_string(&by_options).unwrap(),
            serde_saphyr::to_string(&by_options).unwrap(),
        ];
        for text in texts {
            fs::write(&path, &text).unwrap();
            assert_eq!(spec(&["-f", path.to_str().unwrap()]), by_options, "{text}");
        }
    }

    #[test]
    fn a_slip_in_a_file_is_told_with_the_right_word() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        for (text, expected) in [
            ("name = \"a\"\ncomand = \"sh\"\n", "did you mean `command`?"),
            ("name = \"a\"\nstrategy = \"sprad\"\n", "did you mean `spread`?"),
            ("name = \"A\"\ncommand = \"sh\"\n", "is not a name"),
            ("name = \"a\"\ncommand = \"\"\n", "`command` is empty"),
            (
                "name = \"a\"\ncommand = \"x\"\nconstraints = \"a b\"\n",
                "`a b` is not a selector term",
            ),
        ] {
            fs::write(&path, text).unwrap();
            let failure = format!("{:?}", read(&["-f", path.to_str().unwrap()]).unwrap_err());
            assert!(failure.contains(expected), "{failure}");
        }
    }
}
