//! `--unset` and `--reset`, which remove the settings that flags and updates have given an agent.

use std::{collections::BTreeMap, path::Path};

use serde_json::{Value, json};

use super::settings::{self, Settings, is_within, list_entry, nested, short_id, variable};
use crate::{
    model::{AgentSpec, text::escaped, unknown_field},
    prefix::Prefix,
    terminal::error::CliError,
};

// The flags that an agent remembers although they are not fields of its spec.
pub(crate) const DOCKERFILE_OPTION: &str = "dockerfile";
pub(super) const FILE_OPTION: &str = "file";
pub(super) const INTERPOLATE_OPTION: &str = "interpolate";

/// Its value is the inferred name that `--name` took the place of.
pub(crate) const NAME_OPTION: &str = "name";

/// `--port` also asks for a health check, and a command after `--` turns off the build of a Node project. Each of these two is
/// named after the setting that its flag gives, and lasts as long as that does.
pub(crate) const PORT_OPTION: &str = "ports";
pub(crate) const COMMAND_OPTION: &str = "command";

/// The options for `--file` and `--interpolate`.
pub(crate) fn file_options(file: Option<&Path>, interpolates: bool) -> BTreeMap<String, String> {
    let name = file.map(|file| {
        file.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    });
    let options = [
        (FILE_OPTION, name),
        (INTERPOLATE_OPTION, interpolates.then(String::new)),
    ];
    let given = options
        .into_iter()
        .filter_map(|(option, value)| Some((option.to_owned(), value?)));
    given.collect()
}

/// The overrides that a deployment drops.
#[derive(Debug, Clone, Default)]
pub struct Unset {
    /// The arguments of `--unset`.
    pub keys: Vec<String>,
    /// Whether all are dropped.
    pub reset: bool,
    pub(crate) prefix: Prefix,
}

/// Parses the argument of `--unset`. A misspelt field would leave the setting in place.
pub(crate) fn key(text: &str) -> Result<String, String> {
    if [DOCKERFILE_OPTION, FILE_OPTION, INTERPOLATE_OPTION].contains(&text) {
        return Ok(text.to_owned());
    }
    let field = list_entry(text).map_or(text, |(list, _)| list);
    let parsed = serde_json::from_value::<AgentSpec>(nested(field, Value::Null));
    let why = parsed.err().map(|why| why.to_string()).unwrap_or_default();
    match unknown_field(&why) {
        Some((field, Some(near))) => Err(format!("a spec has no field `{field}`; did you mean `{near}`?")),
        Some((field, None)) => Err(format!("a spec has no field `{field}`")),
        None => Ok(text.to_owned()),
    }
}

impl Unset {
    /// Whether the setting or option with this key is dropped.
    pub fn covers(&self, key: &str, value: &Value) -> bool {
        self.reset || self.keys.iter().any(|asked| self.names(asked, key, value))
    }

    fn names(&self, asked: &str, key: &str, value: &Value) -> bool {
        if let Some((list, entry)) = list_entry(asked) {
            let rules = [Prefix::name, Prefix::topic, Prefix::address_pattern];
            let is_it = |text: &str| {
                text == short_id(entry)
                    || rules
                        .iter()
                        .any(|rule| short_id(&rule(&self.prefix, entry)) == text)
            };
            return list_entry(key).is_some_and(|(own, id)| {
                own == list && (is_it(id) || value["name"].as_str().is_some_and(is_it))
            });
        }
        match asked.split_once('.') {
            Some(("env", name)) => key == asked || variable(key, value) == Some(name),
            Some(("labels", _)) => key == asked,
            _ => key == asked || is_within(key, asked) || (asked, key) == ("command", "args"),
        }
    }

    /// The patches that remove the settings from a spec.
    pub(super) fn removals(&self, spec: &Value) -> Vec<Value> {
        if self.keys.is_empty() {
            return Vec::new();
        }
        let mut removed = settings::flatten(spec);
        removed.retain(|key, value| self.covers(key, value));
        removed.values_mut().for_each(|value| *value = Value::Null);
        settings::patches(&removed)
    }

    /// Reports each key whose removal has no effect. `given` are the settings of the file and the flags, and `others` are the
    /// agent's overrides and options.
    pub(super) fn check(
        &self,
        current: &AgentSpec,
        given: &Settings,
        others: &Settings,
    ) -> Result<(), CliError> {
        let name = &current.name;
        let mut inherited = serde_json::from_value::<AgentSpec>(json!({"name": name})).ok();
        inherited
            .iter_mut()
            .for_each(|bare| bare.inherit_defaults(current));
        let inherited = inherited.as_ref().map(settings::chosen).unwrap_or_default();
        let all = settings::flatten(&json!(current));
        for asked in &self.keys {
            let is_in =
                |settings: &Settings| settings.iter().any(|(key, value)| self.names(asked, key, value));
            let is_inherited = |(key, value): (&String, &Value)| {
                !self.names(asked, key, value) || inherited.get(key) == Some(value)
            };
            let shown = escaped(asked);
            if is_in(given) {
                eprintln!("`{shown}` of agent {name} is set as the file or a flag says");
            } else if is_in(&inherited) && settings::chosen(current).iter().all(is_inherited) {
                return Err(CliError::usage(
                    format!(
                        "`{shown}` of agent {name} cannot be unset, because a spec that omits it leaves it unchanged"
                    ),
                    "set it to the value that you want, as with `--sync=false` or `--set files.exclude=[]`",
                ));
            } else if !is_in(&all) && !is_in(others) {
                eprintln!("warning: agent {name} has no `{shown}` to unset");
            }
        }
        Ok(())
    }
}
