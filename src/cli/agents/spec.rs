//! A spec as people give it: a file in TOML, YAML or JSON, options, or both. Options count more than the file.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::{Value, json};

use crate::{
    CliError,
    containers::container::pair,
    model::Constraints,
    prefix::Prefix,
    project::{
        compose::is_compose,
        credentials::env::SecretEnv,
        options::SpecFlags,
        spec::{
            Fields, documents,
            env_file::{self, Syntax},
            forms, is_collection, not_a_spec,
            settings::{adding, nested},
            unset::file_options,
            variables::{Pairs, Variables},
        },
    },
    terminal::{
        input,
        units::{cpu, seconds, size},
    },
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
    pub(crate) file: Option<PathBuf>,
    /// Substitute `$NAME` and `${NAME:-default}` from your environment in the values of the spec file and of --env-file
    #[arg(long)]
    pub(crate) interpolate: bool,
    /// Run in a container of this image; without a command, the image's entry point runs
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Program to run and its arguments, after `--`
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
    /// Number of replicas, from 1 to 1000
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    pub(crate) replicas: Option<u32>,
    /// Set an environment variable (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) env: Vec<(String, String)>,
    /// Set environment variables from a file of NAME=VALUE lines, stored as secrets; `-` reads standard input. --env overrides them (repeatable)
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Provide a secret: `NAME` as a file in $QUORATE_SECRETS, or `NAME=VARIABLE` as an environment variable
    /// (repeatable)
    #[arg(long, value_name = "NAME[=VARIABLE]")]
    pub(crate) secret: Vec<String>,
    /// Provide a config: `NAME` as a file in $QUORATE_CONFIGS, or `NAME=VARIABLE` as an environment variable
    /// (repeatable)
    #[arg(long, value_name = "NAME[=VARIABLE]")]
    pub(crate) config: Vec<String>,
    /// Set a label on the agent (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) label: Vec<(String, String)>,
    /// Working directory of the agent's process
    #[arg(long, value_name = "DIR")]
    pub(crate) working_dir: Option<String>,
    /// Give each replica a directory, $QUORATE_STATE_DIR, whose files are saved and move with the replica
    #[arg(long)]
    pub(crate) state_dir: bool,
    /// Keep the files that each replica writes beside its code, in its home and in its volumes; `--keep-files=false` turns this off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) keep_files: Option<bool>,
    /// Hold responses, messages and acknowledgements until the files written before them are saved. A new exclusive agent has this, and `--sync=false` turns it off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) sync: Option<bool>,
    /// Start from the last saves on another engine when the engine with the volumes has been down this long, such as 5m; 0 never does
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) move_after: Option<u64>,
    /// Keep the replica's version of this file, or of those in this directory, when a deploy changes it too; the choice is remembered
    #[arg(long, value_name = "PATH")]
    pub(crate) prefer_replica: Vec<String>,
    /// Replace the replica's version of this file, or of those in this directory, when a deploy changes it too; the choice is remembered
    #[arg(long, value_name = "PATH")]
    pub(crate) prefer_bundle: Vec<String>,
    /// User to run as in the container, by name or UID; by default the agent gets a dedicated user
    #[arg(long, value_name = "USER")]
    pub(crate) user: Option<String>,
    /// Run only in containers that match this selector, such as `zone in (a,b),interpreter/python3>=3.11`
    #[arg(long, value_name = "SELECTOR")]
    pub(crate) constraints: Option<Constraints>,
    /// CPU to reserve per replica, such as 500m or 2cores; a bare number is millicores. Also the limit if the runner has a cgroup
    #[arg(long, value_name = "CPU", allow_negative_numbers = true, value_parser = cpu)]
    pub(crate) cpu: Option<u64>,
    /// Memory to reserve per replica, such as 256MiB; also the memory limit
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(crate) memory: Option<u64>,
    /// Number of GPUs to reserve per replica
    #[arg(long, value_name = "COUNT")]
    pub(crate) gpus: Option<u64>,
    /// How to choose among the containers that fit: lowest resource use (least-loaded, the default), least recently chosen
    /// (round-robin), fewest capabilities (capability-match), highest resource use (resource-fit), closest to the agents in
    /// the spec's `affinity` or else to its own replicas (affinity), or fewest replicas of this agent (spread)
    #[arg(long, value_parser = STRATEGIES)]
    pub(crate) strategy: Option<String>,
    /// Spread replicas evenly across `container`, `engine` (Docker Engine), or the values of a label key such as `zone`
    #[arg(long, value_name = "KEY")]
    pub(crate) spread: Option<String>,
    /// When to restart the process after it exits: always (the default), unless it exited with 0 (on-failure), or never.
    /// For a job, always means never
    #[arg(long, value_parser = ["always", "on-failure", "never"])]
    pub(crate) restart: Option<String>,
    /// Replace a replica as soon as its container is lost, even though two copies may then run at once
    #[arg(long)]
    pub(crate) at_least_once: bool,
    /// Publish the agent on the gateway, with the protocol that it speaks
    #[arg(long, value_name = "PROTOCOL", value_parser = ["http", "mcp", "mcp-stdio", "a2a", "webhook", "keys", "tcp"])]
    pub(crate) expose: Option<String>,
    /// Publish the agent for callers without a token; an admin must allow that with `quorate gateway allow`
    #[arg(long)]
    pub(crate) public: bool,
    /// Also serve the agent at this host name; an admin must allow it with `quorate gateway allow-host` (repeatable)
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Vec<String>,
    /// Reach another agent over TCP: `db:5432` sets $DB_HOST and $DB_PORT, which other variables can use as `${DB_PORT}` (repeatable)
    #[arg(long, value_name = "AGENT[:PORT]", value_parser = forms::link)]
    pub(crate) link: Vec<Value>,
    /// Time between the stop signal and SIGKILL, such as 30s
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) stop_grace: Option<u64>,
    /// Time for a replica to finish its messages, calls or job before a planned change stops it, such as 5m
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) drain: Option<u64>,
    /// Subscribe to message topics, such as `market.*`; `*` matches one dot-separated segment, and a trailing `>` matches the
    /// rest (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(crate) subscribe: Vec<String>,
    /// Allow sending messages to addresses outside the agent's namespace or deployment, such as
    /// `billing-*` or `topic:orders.>`, where `>` matches the rest of a topic (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(crate) allow_send: Vec<String>,
    /// Allow calls through Quorate's proxy to agents outside the agent's namespace or deployment
    /// (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(crate) allow_call: Vec<String>,
    /// Allow subscribing at run time to message topics outside the agent's prefix, which is its name up to the first `-`
    /// or `.` (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(crate) allow_read: Vec<String>,
    /// Give the agent keys, which are addressed as AGENT@KEY and each have their own state, timers and message order
    #[arg(long)]
    pub(crate) keyed: bool,
    /// Run as a job that starts at most once per run; if it is interrupted, its outcome is unknown
    #[arg(long)]
    pub(crate) at_most_once: bool,
    /// Run as a job at the times of this cron expression, such as '0 3 * * *'
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) timezone: Option<String>,
    /// Stop a replica that has had no message, call or busy notice for this long, such as 5m, and start it again on demand
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) sleep_after: Option<u64>,
    /// Autoscale between this number of replicas and --replicas, by the backlog of messages and the calls in flight
    #[arg(long, value_name = "COUNT")]
    pub(crate) min_replicas: Option<u32>,
    /// Set any other spec field to a YAML value, such as `health={kind: tcp, port: 80}`; a list replaces the current one,
    /// and null removes a field, as in `env.OLD=null` (repeatable)
    #[arg(long, value_name = "FIELD=VALUE", value_parser = pair)]
    pub(crate) set: Vec<(String, String)>,
    #[arg(skip)]
    pub(crate) prefix: Prefix,
}

impl SpecArgs {
    /// Reads the file, once: it may be standard input.
    pub(crate) fn read(&self) -> Result<Fields, CliError> {
        let source = self
            .file
            .as_deref()
            .map_or_else(|| "the command line".into(), input::called);
        let mut from_file = json!({});
        if let Some(path) = &self.file {
            input::check_one_stdin(self.env_file.iter().chain([path]))?;
            let text = input::text(path, "an agent spec")?;
            let mut all = documents::parse(path, &text).map_err(|why| not_a_spec(&source, &why))?;
            if all.iter().any(is_compose) {
                let what = format!("{source} is a Compose file");
                return Err(CliError::usage(what, "use `quorate apply -f` for this file"));
            }
            if all.len() > 1 || all.iter().any(is_collection) {
                let what = format!("{source} contains several objects");
                return Err(CliError::usage(what, "use `quorate apply -f` for this file"));
            }
            from_file = all.remove(0);
        }
        self.read_over(from_file, source)
    }

    /// The flags as patches, without those that name a file.
    pub(crate) fn flags(&self) -> Result<Vec<Value>, CliError> {
        let given = self.options().into_iter().filter(|(_, value)| !value.is_null());
        let mut patches: Vec<_> = given.map(|(field, value)| nested(field, value)).collect();
        let mut targets = BTreeSet::new();
        if let Some(link) = self
            .link
            .iter()
            .find(|link| !targets.insert(link["agent"].as_str()))
        {
            let what = format!("`--link` names the agent {} twice", link["agent"]);
            return Err(CliError::usage(
                what,
                "list both under `links` in the spec file, each with a `name`",
            ));
        }
        patches.extend(self.entries());
        for (field, text) in &self.set {
            let invalid = |why: String| not_a_spec(&format!("`--set {field}`"), &why);
            let mut patch = nested(field, documents::parse_field(field, text).map_err(invalid)?);
            // Splitting it would replace the `args` that the file or the agent has.
            if !patch["command"].is_string() {
                forms::normalize(&mut patch).map_err(invalid)?;
            }
            patches.push(patch);
        }
        Ok(patches)
    }

    /// A path that both flags name keeps the replica's version.
    fn conflict_choices(&self) -> Vec<(String, String)> {
        let sides = [("bundle", &self.prefer_bundle), ("replica", &self.prefer_replica)];
        let choices = sides.into_iter().flat_map(|(side, paths)| {
            let paths = paths
                .iter()
                .map(|path| path.trim_start_matches("./").trim_end_matches('/'));
            paths.map(move |path| (path.to_owned(), side.to_owned()))
        });
        choices.collect()
    }

    /// The patches of the flags that add to a list.
    fn entries(&self) -> Vec<Value> {
        let mut patches = Vec::new();
        for (list, given) in [("secrets", &self.secret), ("configs", &self.config)] {
            patches.extend(given.iter().map(|one| match one.split_once('=') {
                Some((name, env)) => adding(list, json!({"name": name, "env": env})),
                None => adding(list, json!({"name": one})),
            }));
        }
        patches.extend(self.link.iter().map(|link| adding("links", link.clone())));
        for (list, given) in [
            ("subscribe", &self.subscribe),
            ("allow.send", &self.allow_send),
            ("allow.call", &self.allow_call),
            ("allow.read", &self.allow_read),
            ("expose.hosts", &self.host),
        ] {
            patches.extend(given.iter().map(|one| adding(list, json!(one))));
        }
        patches
    }

    fn document(
        &self,
        document: Value,
        source: String,
        variables: &mut Variables,
    ) -> Result<Fields, CliError> {
        if self.interpolate {
            Fields::interpolated(document, source, variables)
        } else {
            Fields::of(document, source)
        }
    }

    /// Null for those that were left out.
    fn options(&self) -> Vec<(&'static str, Value)> {
        let word = |word: &Option<String>| json!(word.as_ref().map(|word| word.replace('-', "_")));
        let pairs = |all: &[(String, String)]| {
            if all.is_empty() {
                Value::Null
            } else {
                all.iter().cloned().collect()
            }
        };
        vec![
            ("image", json!(self.image)),
            ("command", json!(self.command.first())),
            ("args", json!(self.command.get(1..))),
            ("replicas", json!(self.replicas)),
            ("env", pairs(&self.env)),
            ("labels", pairs(&self.label)),
            ("working_dir", json!(self.working_dir)),
            ("checkpoint.directory", json!(self.state_dir.then_some(true))),
            ("files.keep", json!(self.keep_files)),
            ("sync", json!(self.sync)),
            ("files.move_after_seconds", json!(self.move_after)),
            ("files.prefer", pairs(&self.conflict_choices())),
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
            ("drain_seconds", json!(self.drain)),
            ("keyed", json!(self.keyed.then_some(true))),
            (
                "kind",
                json!((self.schedule.is_some() || self.at_most_once).then_some("job")),
            ),
            ("at_most_once", json!(self.at_most_once.then_some(true))),
            ("schedule.cron", json!(self.schedule)),
            ("schedule.timezone", json!(self.timezone)),
            ("sleep_after_seconds", json!(self.sleep_after)),
            ("autoscale.min", json!(self.min_replicas)),
            ("expose.protocol", json!(self.expose)),
            ("expose.auth", json!(self.public.then_some("none"))),
        ]
    }
}

impl SpecFlags for SpecArgs {
    fn name_over(&self, name: Option<&Value>) -> Option<String> {
        let document = json!({"name": name});
        let mut fields = self
            .document(document, String::new(), &mut Variables::of_process())
            .ok()?;
        fields.patches.extend(self.flags().ok()?);
        fields.prefixed(&self.prefix).name().map(str::to_owned)
    }

    fn read_over(&self, document: Value, source: String) -> Result<Fields, CliError> {
        let mut variables = Variables::of_process();
        let mut fields = self.document(document, source, &mut variables)?;
        fields.options = file_options(self.file.as_deref(), self.interpolate);
        let syntax = if self.interpolate {
            Syntax::Interpolated
        } else {
            Syntax::Literal
        };
        let mut env = Pairs::new();
        for path in &self.env_file {
            env_file::read(path, syntax, &mut variables, &mut env)?;
            require_set(path, &mut variables)?;
        }
        fields
            .patches
            .extend((!env.is_empty()).then(|| json!({"env": env})));
        fields.secret_env = SecretEnv::new(env);
        fields.patches.extend(self.flags()?);
        Ok(fields.prefixed(&self.prefix))
    }
}

pub(super) fn require_set(path: &Path, variables: &mut Variables) -> Result<(), CliError> {
    variables.require_set().map_err(|why| {
        CliError::usage(
            format!("{}: {why}", input::called(path)),
            "single quotes also keep a `$` literal",
        )
    })
}
