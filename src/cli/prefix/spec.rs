//! Adds the prefix to the names in a spec.
//!
//! Only the fields that the user gives are rewritten, so an update leaves the agent's other references as they are. A name with a
//! leading `/` is a full name, and loses only that character. Each document must therefore be rewritten exactly once.

use serde_json::{Value, json};

use super::{Prefix, Rule};
use crate::{
    model::{AgentSpec, ContainerSpec, INPUT_PREFIX},
    terminal::error::CliError,
};

/// The fields that name an object. `*` stands for each entry of a list or a map.
const OF_SPEC: [(&str, Rule); 13] = [
    ("name", Prefix::name),
    ("secrets.*.name", Prefix::name),
    ("configs.*.name", Prefix::name),
    ("affinity.*.agent", Prefix::name),
    ("anti_affinity.*.agent", Prefix::name),
    ("depends_on.*.agent", Prefix::name),
    ("links.*.agent", Prefix::name),
    ("expose.signature.secret", Prefix::name),
    ("expose.signature.verify_token", Prefix::name),
    ("subscribe.*", Prefix::topic),
    ("allow.read.*", Prefix::topic),
    ("allow.call.*", Prefix::name),
    ("allow.send.*", Prefix::address_pattern),
];

/// The same for `container`. Its aliases and host names stay, because programs connect to them.
const OF_CONTAINER: [&str; 3] = ["project", "secrets.*", "networks.*"];

/// Leaves the prefix out of a job that an earlier release deployed without it, unless its process changes anyway. The variable alone
/// would run a finished job again.
pub(crate) fn keep_job_unchanged(spec: &mut AgentSpec, current: &AgentSpec) {
    if spec.is_job() && !current.env.contains_key(INPUT_PREFIX) {
        let mut without = spec.clone();
        without.env.remove(INPUT_PREFIX);
        if without.runs_as(current) {
            *spec = without;
        }
    }
}

impl Prefix {
    /// Records the prefix in the defaults of a whole spec. An update of some fields does not, because that would restart the agent.
    pub fn record_in(&self, defaults: &mut Value) {
        if let Some(namespace) = &self.0 {
            defaults["env"][INPUT_PREFIX] = format!("{namespace}-").into();
        }
    }

    /// Rewrites the normalized merge patches of a spec.
    pub fn add_to_patches(&self, patches: &mut Vec<Value>) {
        for patch in patches.iter_mut() {
            for (path, rule) in OF_SPEC {
                self.add_at(patch, path, rule);
            }
            if let Some(container) = patch.get_mut("container") {
                self.add_to_container_fields(container);
            }
        }
        let Some(start) = self.0.as_ref().map(|namespace| format!("{namespace}-")) else {
            return;
        };
        let has_renamed_file = patches
            .iter()
            .flat_map(|patch| [&patch["secrets"], &patch["configs"]])
            // A flag's entry is the only value of a table.
            .flat_map(|list| {
                let added = list.as_object().into_iter().flat_map(serde_json::Map::values);
                list.as_array().into_iter().flatten().chain(added)
            })
            .any(|input| {
                input["env"].is_null()
                    && input["name"]
                        .as_str()
                        .is_some_and(|name| name.starts_with(&start))
            });
        if has_renamed_file {
            patches.push(json!({"env": {INPUT_PREFIX: start}}));
        }
    }

    /// Rewrites the fields of a spec's `container`.
    pub fn add_to_container_fields(&self, container: &mut Value) {
        for path in OF_CONTAINER {
            self.add_at(container, path, Self::name);
        }
        let mounts = container.get_mut("mounts").and_then(Value::as_array_mut);
        for mount in mounts.into_iter().flatten() {
            // The other volumes belong to the project, and a host path is not a name.
            if matches!(mount["kind"].as_str(), Some("named" | "external")) {
                self.add_at(mount, "source", Self::name);
            }
        }
    }

    /// Rewrites the `container` of a Compose service.
    pub fn add_to_container(&self, container: &mut ContainerSpec) -> Result<(), CliError> {
        if self.0.is_some() {
            let mut fields = json!(container);
            self.add_to_container_fields(&mut fields);
            *container = serde_json::from_value(fields).map_err(|why| {
                CliError::usage(
                    format!("a secret or a network is not valid with the namespace's prefix: {why}"),
                    "use a shorter name",
                )
            })?;
        }
        Ok(())
    }

    /// Values of another type are left for the validation of the spec.
    fn add_at(&self, value: &mut Value, path: &str, rule: Rule) {
        let (step, rest) = path.split_once('.').unwrap_or((path, ""));
        match (step, value) {
            ("", Value::String(text)) => {
                *text = match text.strip_prefix('/') {
                    Some(full) => full.to_owned(),
                    None => rule(self, text),
                };
            }
            ("", _) => {}
            ("*", Value::Array(all)) => all.iter_mut().for_each(|one| self.add_at(one, rest, rule)),
            ("*", Value::Object(all)) => all.values_mut().for_each(|one| self.add_at(one, rest, rule)),
            (field, Value::Object(all)) => {
                if let Some(one) = all.get_mut(field) {
                    self.add_at(one, rest, rule);
                }
            }
            _ => {}
        }
    }
}
