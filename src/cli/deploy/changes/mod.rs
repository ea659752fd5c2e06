//! Shows how a deployment changes an existing agent.

pub(super) mod save;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    model::{AgentSpec, text::escaped},
    project::drafts::{
        DEPLOYMENT_LABEL, FINGERPRINT_LABEL, RELEASE_INPUT_LABEL, SOURCE_LABEL, release::own_command,
    },
};

/// The most characters of a value that are shown.
const MAX_SHOWN: usize = 200;

/// The difference between an agent's spec and its successor.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// One line for each changed field.
    pub lines: Vec<String>,
}

/// A spec without what every deployment changes, and with its command line as one field.
fn comparable(spec: &AgentSpec) -> Value {
    let mut whole = json!(spec);
    let (program, args) = own_command(spec);
    let words = [program].into_iter().chain(args).map(String::as_str);
    whole["command"] = json!(shlex::try_join(words).unwrap_or_default());
    (whole["args"], whole["bundles"]) = (Value::Null, Value::Null);
    (whole["image_digest"], whole["image_upload"]) = (Value::Null, Value::Null);
    whole["last_deploy"] = Value::Null;
    whole["keep_files"] = json!(spec.kept_files());
    whole["labels"][SOURCE_LABEL] = Value::Null;
    whole["labels"][FINGERPRINT_LABEL] = Value::Null;
    whole["labels"][DEPLOYMENT_LABEL] = Value::Null;
    whole["labels"][RELEASE_INPUT_LABEL] = Value::Null;
    whole
}

fn shown(value: &Value) -> String {
    let mut value = value.clone();
    // Unset fields would hide the few that matter.
    let drop_unset = |value: &mut Value| {
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|_, value| !value.is_null() && *value != json!([]));
        }
    };
    drop_unset(&mut value);
    value.as_array_mut().into_iter().flatten().for_each(drop_unset);
    let text = value.to_string();
    match text.char_indices().nth(MAX_SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

impl Changes {
    pub fn between(old: &AgentSpec, new: &AgentSpec) -> Self {
        let mut changes = Self::default();
        let bare = json!({"name": new.name, "expose": {}, "checkpoint": {}});
        let bare = serde_json::from_value::<AgentSpec>(bare);
        let defaults = bare.map_or(Value::Null, |bare| comparable(&bare));
        changes.compare("", &comparable(old), &comparable(new), &defaults);
        changes
    }

    fn compare(&mut self, field: &str, old: &Value, new: &Value, default: &Value) {
        if let (Some(before), Some(after)) = (old.as_object(), new.as_object()) {
            for key in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
                let inner = format!("{field}.{key}");
                self.compare(inner.trim_start_matches('.'), &old[key], &new[key], &default[key]);
            }
            return;
        }
        if old == new {
            return;
        }
        // A variable may hold a password.
        let value = |value: &Value| match field.starts_with("env.") {
            true => String::new(),
            false => format!(": {}", shown(value)),
        };
        let is_unset = |value: &Value| value.is_null() || value == default && !value.is_object();
        self.lines.push(match (is_unset(old), is_unset(new)) {
            (true, _) => format!("+ {field}{}", value(new)),
            (_, true) => format!("- {field}{}", value(old)),
            _ if field.starts_with("env.") => format!("~ {field}"),
            _ => format!("~ {field}: {} -> {}", shown(old), shown(new)),
        });
    }

    /// Prints the changes.
    pub fn report(&self, name: &str) {
        if !self.lines.is_empty() {
            eprintln!("changes to agent {name}:");
            self.lines
                .iter()
                .for_each(|line| eprintln!("  {}", escaped(line)));
        }
    }
}
