//! The one rule for what survives a deployment: a flag or an update stays until it is unset, or until the file changes that setting.
//!
//! It is a three-way merge, as in `kubectl apply`. Each deployment leaves a [`LastDeploy`] in the spec. The next one compares it with
//! the current spec, which reveals every update, also those through the API, and with the file, which reveals the edits.
//!
//! The record is part of the spec, so a rollback and a revert restore the overrides of their generation. What they keep of the
//! later spec, such as the number of replicas, then counts as an update.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    not_a_spec,
    settings::{self, FEATURES, Settings, chosen, digests, flatten, is_table, is_within, patched, variable},
    unset::{DOCKERFILE_OPTION, FILE_OPTION, INTERPOLATE_OPTION, Unset},
};
use crate::{
    client::types::other_source,
    model::{AgentSpec, HostInfo, LastDeploy, text::escaped},
    project::credentials::env::SecretEnv,
    terminal::error::CliError,
};

/// A program and its arguments are overridden together, because an inferred program brings its own arguments.
const COMMAND: [&str; 2] = ["command", "args"];

/// What a command was given for one agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inputs {
    pub(super) file: Value,
    /// As patches.
    pub(super) flags: Vec<Value>,
    /// The flags that affect the deployment other than through a field.
    pub options: BTreeMap<String, String>,
    pub unset: Unset,
    /// The variables that come from environment files.
    pub secret_env: SecretEnv,
    /// The overrides that were merged before the spec was assembled, because inference depends on them.
    pub(super) merged: Settings,
}

/// The keys whose values differ between two maps.
fn differing<T: PartialEq>(one: &BTreeMap<String, T>, other: &BTreeMap<String, T>) -> BTreeSet<String> {
    let keys = one.keys().chain(other.keys());
    keys.filter(|key| one.get(*key) != other.get(*key))
        .cloned()
        .collect()
}

/// The settings that have changed since the last deployment.
fn updated(current: &AgentSpec, record: &LastDeploy) -> BTreeSet<String> {
    let now = chosen(current);
    let mut keys = differing(&digests(&now), &record.deployed);
    // The managers add their defaults to what was deployed, and nobody asked for those.
    let is_new = |key: &&String| !record.deployed.contains_key(*key);
    let added = Settings::from_iter(keys.iter().filter(is_new).map(|key| (key.clone(), Value::Null)));
    let without = patched(&json!(current), &settings::patches(&added));
    if let Ok(mut bare) = serde_json::from_value::<AgentSpec>(without) {
        bare.add_defaults(u16::MAX);
        bare.complete_history(true);
        // They also give a container to an image with volumes, which only an engine can know.
        let mut inheriting = bare.clone();
        inheriting.inherit_defaults(current);
        bare.container = inheriting.container;
        let defaults = chosen(&bare);
        keys.retain(|key| !added.contains_key(key) || defaults.get(key) != now.get(key));
    }
    if COMMAND.iter().any(|key| keys.contains(*key)) {
        keys.extend(COMMAND.map(str::to_owned));
    }
    // The default `retry` applies only as a whole, so an update of one field takes the others along.
    if keys.iter().any(|key| is_within(key, "retry")) && !record.file.contains_key("retry") {
        keys.extend(now.keys().filter(|key| is_within(key, "retry")).cloned());
    }
    // No port is inferred for a check of the user's own.
    if keys.contains("health.kind") && now.contains_key("health.port") {
        keys.insert("health.port".into());
    }
    // A table that was removed and then added again has none of the file's fields.
    let is_in_new_table = |key: &&String| added.keys().any(|table| is_within(key, table));
    keys.extend(record.file.keys().filter(is_in_new_table).cloned());
    keys
}

/// Drops the overrides whose variable now has another source among `newer`.
fn drop_displaced(overrides: &mut Settings, newer: &Settings) {
    overrides.retain(|key, value| {
        let own = variable(key, value);
        let mut others = newer.iter().filter(|(other, _)| *other != key);
        own.is_none() || others.all(|(other, value)| variable(other, value) != own)
    });
}

/// The file of an earlier `--dockerfile`, or an empty text for `--no-dockerfile`.
pub(crate) fn dockerfile_option<'a>(current: &'a AgentSpec, unset: &Unset) -> Option<&'a str> {
    let file = current.last_deploy.as_ref()?.options.get(DOCKERFILE_OPTION)?;
    let still_applies = file.is_empty() == current.image_upload.is_none();
    (still_applies && !unset.covers(DOCKERFILE_OPTION, &Value::Null)).then_some(file.as_str())
}

impl Inputs {
    /// For a spec that is derived whole, such as that of a Compose service.
    pub fn of_spec(spec: &AgentSpec, unset: &Unset) -> Self {
        Self {
            file: patched(&json!({}), &settings::patches(&chosen(spec))),
            unset: unset.clone(),
            ..Self::default()
        }
    }

    /// Puts references in place of the flags' secret values, which the record would otherwise store. Of the file it has only digests.
    pub fn hide_values(&mut self) {
        for patch in &mut self.flags {
            self.secret_env.hide_in_fields(patch);
        }
    }

    /// The settings that the flags name. Those that they remove are null.
    fn flagged(&self) -> Settings {
        let removed = self.flags.iter().flat_map(settings::removed_by);
        let mut flagged = Settings::from_iter(removed.map(|key| (key, Value::Null)));
        flagged.extend(flatten(&patched(&json!({}), &self.flags)));
        flagged
    }

    /// The agent's overrides, with their values.
    fn recorded(&self, current: &AgentSpec) -> Settings {
        let now = flatten(&json!(current));
        let file = flatten(&self.file);
        let Some(record) = &current.last_deploy else {
            // Scaling has never needed the file.
            let is_scaled =
                current.replicas > 1 && current.autoscale.is_none() && !file.contains_key("replicas");
            return Settings::from_iter(is_scaled.then(|| ("replicas".into(), json!(current.replicas))));
        };
        let updated = updated(current, record);
        let mut overrides = Settings::new();
        for key in record.overrides.keys().chain(&updated) {
            let requested = record.overrides.get(key).filter(|_| !updated.contains(key));
            let requested = requested.and_then(|text| serde_json::from_str::<Value>(text).ok());
            let value = requested.or_else(|| now.get(key).cloned()).unwrap_or_default();
            // An update that removes what a flag added leaves nothing to remember, unless a health check would be inferred.
            let was_flagged = record
                .overrides
                .keys()
                .any(|own| own == key || is_within(own, key));
            let is_undone = value.is_null() && updated.contains(key) && was_flagged && key != "health";
            if !is_undone || file.contains_key(key) {
                overrides.insert(key.clone(), value);
            }
        }
        let mut edited = differing(&digests(&file), &record.file);
        // A table that the file gains does not replace the overrides inside it. One that it loses takes them along.
        for (table, main) in FEATURES {
            let has_own = overrides.contains_key(main) && !edited.contains(main);
            if edited.contains(table) && !file.contains_key(table) && !has_own {
                overrides.retain(|key, _| !is_within(key, table));
            }
        }
        if COMMAND.iter().any(|key| edited.contains(*key))
            && COMMAND.iter().all(|key| overrides.contains_key(*key))
        {
            edited.extend(COMMAND.map(str::to_owned));
        }
        overrides.retain(|key, _| !edited.contains(key));
        let mut newer = file;
        newer.retain(|key, _| edited.contains(key));
        drop_displaced(&mut overrides, &newer);
        // Removing a field would create its table.
        let lacks_table = |key: &str| {
            FEATURES
                .iter()
                .any(|(table, _)| is_within(key, table) && !now.contains_key(*table))
        };
        overrides.retain(|key, _| !lacks_table(key));
        overrides
    }

    /// The overrides that lie between the file and this command's flags.
    pub(super) fn earlier(&self, current: Option<&AgentSpec>) -> Settings {
        let mut overrides = current.map(|current| self.recorded(current)).unwrap_or_default();
        let flagged = self.flagged();
        overrides.retain(|key, value| {
            let is_restored = value.is_null() && flagged.contains_key(key);
            !is_restored && !self.unset.covers(key, value)
        });
        drop_displaced(&mut overrides, &flagged);
        without_implied_tables(overrides)
    }

    /// The `earlier` overrides that the flags leave alone, and the overrides that the flags make.
    fn split(&self, current: Option<&AgentSpec>) -> (Settings, Settings) {
        let mut kept = self.earlier(current);
        let before = patched(&self.file, &settings::patches(&kept));
        let after = flatten(&patched(&before, &self.flags));
        let flagged = self.flagged();
        let mut touched = differing(&flatten(&before), &after);
        touched.extend(flagged.keys().cloned());
        kept.retain(|key, _| !touched.contains(key));
        let file = flatten(&self.file);
        let is_removed = |table: &String| flagged.get(table).is_some_and(Value::is_null);
        let mut new = Settings::new();
        for key in &touched {
            let hides_something = file.contains_key(key) || flagged.contains_key(key);
            let is_implied = touched
                .iter()
                .any(|table| is_within(key, table) && is_removed(table));
            match after.get(key) {
                Some(value) => drop(new.insert(key.clone(), value.clone())),
                None if hides_something && !is_implied => drop(new.insert(key.clone(), Value::Null)),
                None => {}
            }
        }
        kept.retain(|key, _| {
            !flagged
                .keys()
                .any(|table| is_within(key, table) && is_removed(table))
        });
        (kept, new)
    }

    /// Lays the agent's overrides over a spec that was assembled from these inputs.
    pub fn over(&self, spec: &AgentSpec, current: &AgentSpec) -> Result<AgentSpec, CliError> {
        let (mut kept, _) = self.split(Some(current));
        // The assembly may have added to those that it had. Others remain if the agent was updated during a long build.
        kept.retain(|key, value| self.merged.get(key) != Some(&*value));
        let mut next = patched(&json!(spec), &settings::patches(&kept));
        settings::keep_order(&mut next, &json!(current));
        let invalid = |why: String| not_a_spec(&with_overrides(&format!("agent {}", spec.name), &kept), &why);
        let next: AgentSpec =
            serde_path_to_error::deserialize(next).map_err(|why| invalid(why.to_string()))?;
        if !kept.is_empty() {
            next.check().map_err(|why| invalid(why.to_string()))?;
        }
        Ok(next)
    }

    /// The options of earlier deployments that still apply.
    fn earlier_options(&self, current: &AgentSpec, kept: &Settings) -> BTreeMap<String, String> {
        let recorded = current.last_deploy.as_ref().map(|record| record.options.clone());
        let mut options = recorded.unwrap_or_default();
        // The other options are named after the setting that their flag also gives.
        options.retain(|name, _| match name.as_str() {
            _ if self.options.contains_key(name) => false,
            DOCKERFILE_OPTION => dockerfile_option(current, &self.unset).is_some(),
            _ => kept.contains_key(name),
        });
        options
    }

    /// Whether this command or an earlier one has given an option.
    pub fn has_option(&self, name: &str, current: Option<&AgentSpec>) -> bool {
        let earlier = current.map(|current| self.earlier_options(current, &self.split(Some(current)).0));
        self.options.contains_key(name) || earlier.is_some_and(|options| options.contains_key(name))
    }

    /// The record to store with the spec `next`.
    pub fn record(&self, current: Option<&AgentSpec>, next: &AgentSpec) -> LastDeploy {
        let (mut overrides, new) = self.split(current);
        let mut options = self.options.clone();
        options.extend(
            current
                .iter()
                .flat_map(|current| self.earlier_options(current, &overrides)),
        );
        overrides.extend(new);
        let stored = flatten(&json!(next));
        let requested = |(key, value): (String, Value)| {
            // A variable may hold a password, and nothing is ever added to its value.
            let is_stored = is_within(&key, "env") || stored.get(&key).unwrap_or(&Value::Null) == &value;
            (
                key,
                if is_stored {
                    String::new()
                } else {
                    value.to_string()
                },
            )
        };
        LastDeploy {
            file: digests(&flatten(&self.file)),
            deployed: digests(&chosen(next)),
            overrides: without_implied_tables(overrides)
                .into_iter()
                .map(requested)
                .collect(),
            options,
        }
    }

    /// One line that names the overrides which stay.
    pub fn notice(&self, current: &AgentSpec) -> Option<String> {
        let (kept, _) = self.split(Some(current));
        let mut names = listed(&kept);
        if self
            .earlier_options(current, &kept)
            .contains_key(DOCKERFILE_OPTION)
        {
            let negation = if current.image_upload.is_some() { "" } else { "no " };
            names.push(format!("{negation}{DOCKERFILE_OPTION}"));
        }
        (!names.is_empty()).then(|| {
            format!(
                "agent {} keeps from earlier flags and updates: {} (--unset KEY drops one, and --reset all)",
                current.name,
                names.join(", ")
            )
        })
    }

    /// Fails if the change to `next` would lose a setting that the user may still want.
    pub fn check(&self, current: &AgentSpec, next: &AgentSpec) -> Result<(), CliError> {
        let name = &current.name;
        let mut given = flatten(&self.file);
        let file = digests(&given);
        given.extend(self.flagged());
        let mut others = self.recorded(current);
        let options = current
            .last_deploy
            .iter()
            .flat_map(|record| record.options.keys());
        others.extend(options.map(|option| (option.clone(), Value::Null)));
        self.unset.check(current, &given, &others)?;
        let Some(record) = &current.last_deploy else {
            let lost = self.lost(current, next, &given);
            if lost.is_empty() {
                return Ok(());
            }
            return Err(CliError::usage(
                format!(
                    "this would remove {} from agent {name}, which has no record of the settings that came from flags",
                    lost.join(", ")
                ),
                "to keep them, repeat their flags once or put them in the file; to remove them, pass --reset, or --unset KEY for each",
            ));
        };
        let stays_public = self.split(Some(current)).0.get("expose.auth") == Some(&json!("none"));
        if let Some(source) = other_source(current, next).filter(|_| stays_public) {
            return Err(CliError::usage(
                format!(
                    "agent {name} was made public for another project, {}",
                    escaped(source)
                ),
                "pass --public to publish this one too, or `--unset expose.auth`",
            ));
        }
        // These two make the command read local files and variables, so the cluster cannot turn them on.
        for option in [FILE_OPTION, INTERPOLATE_OPTION] {
            let is_omitted = !self.options.contains_key(option) && !self.unset.covers(option, &Value::Null);
            if let Some(value) = record
                .options
                .get(option)
                .filter(|_| is_omitted && file != record.file)
            {
                let flag = format!("--{option} {}", escaped(value));
                return Err(CliError::usage(
                    format!(
                        "agent {name} was deployed with `{}`, and its settings differ without it",
                        flag.trim_end()
                    ),
                    format!("pass that flag again, or `--unset {option}` to deploy without it"),
                ));
            }
        }
        Ok(())
    }

    /// The settings of `current` that `next` lacks, although nothing that was `given` says so.
    fn lost(&self, current: &AgentSpec, next: &AgentSpec, given: &Settings) -> Vec<String> {
        let mut lost = chosen(current);
        let remaining = chosen(next);
        // Inference adds terms to the constraints, so they can shrink without vanishing.
        let is_dropped = |term: &str| {
            let is_inferred = HostInfo::decides(term) && !term.starts_with("capability/");
            !is_inferred && !next.constraints.as_str().contains(term)
        };
        let loses_term = current
            .constraints
            .as_str()
            .split(',')
            .map(str::trim)
            .any(is_dropped);
        // An application that becomes exposed gets its port from the runner.
        let loses_port = current.expose.is_none() && next.expose.is_some();
        lost.retain(|key, value| {
            let is_gone = match key.as_str() {
                "constraints" => loses_term,
                // These are inferred, and inference may have changed.
                "command" | "args" | "update" | "update.settle_seconds" => false,
                "ports" | "env.PORT" | "health" | "health.kind" | "health.port" if loses_port => false,
                _ => !remaining.contains_key(key),
            };
            let is_removed = |(table, value): (&String, &Value)| value.is_null() && is_within(key, table);
            is_gone
                && !given.contains_key(key)
                && !given.iter().any(is_removed)
                && !self.unset.covers(key, value)
        });
        drop_displaced(&mut lost, &remaining);
        let tables = Vec::from_iter(
            lost.iter()
                .filter(|(_, value)| is_table(value))
                .map(|(key, _)| key.clone()),
        );
        lost.retain(|key, _| !tables.iter().any(|table| is_within(key, table)));
        listed(&lost)
    }
}

/// Drops each table that exists because of its fields, so that it goes when they are unset.
fn without_implied_tables(mut overrides: Settings) -> Settings {
    let keys = Vec::from_iter(overrides.keys().cloned());
    overrides.retain(|key, value| !is_table(value) || !keys.iter().any(|inner| is_within(inner, key)));
    overrides
}

/// The keys as `--unset` takes them. Values are never shown, because a variable may hold a password.
fn listed(settings: &Settings) -> Vec<String> {
    let shown = settings
        .iter()
        .filter(|(key, _)| *key != "args" || !settings.contains_key("command"));
    shown
        .map(|(key, value)| format!("{}{}", if value.is_null() { "no " } else { "" }, escaped(key)))
        .collect()
}

/// Names the source of a spec in an error, which an override may have caused.
pub(super) fn with_overrides(source: &str, overrides: &Settings) -> String {
    if overrides.is_empty() {
        return source.to_owned();
    }
    let names = listed(overrides).join(", ");
    format!("{source}, with the earlier settings {names} (which --unset drops),")
}
