//! A spec as a flat map of settings. A setting is the unit that a flag overrides and that `--unset` removes.
//!
//! | key | setting |
//! |---|---|
//! | `replicas`, `ports` | a field that is not a table |
//! | `expose.auth`, `env.MODE` | a field of a table, or an entry of a map |
//! | `expose` | that the table exists; its value is `{}` |
//! | `secrets.DB_URL`, `subscribe.orders.*` | an entry of one of the [`LISTS`] |

use std::{collections::BTreeMap, sync::LazyLock};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::merge;
use crate::{
    model::{AgentSpec, INPUT_PREFIX, UPLOAD_REGISTRY},
    project::drafts::{DEPLOYMENT_LABEL, FINGERPRINT_LABEL, RELEASE_INPUT_LABEL, SOURCE_LABEL},
};

/// Values by key. Null stands for a setting that is removed.
pub(crate) type Settings = BTreeMap<String, Value>;

/// The lists to which a flag adds an entry.
pub(crate) const LISTS: [&str; 8] = [
    "links",
    "secrets",
    "configs",
    "subscribe",
    "allow.send",
    "allow.call",
    "allow.read",
    "expose.hosts",
];

/// The tables that every spec has.
const MAPS: [&str; 3] = ["env", "labels", "resources"];

/// The only map inside a table whose entries are settings. A flag for one path must not undo the choice for another.
const CHOICES: &str = "files.prefer";

/// The tables that turn a feature on, each with the setting that says what it does.
pub(super) const FEATURES: [(&str, &str); 5] = [
    ("autoscale", "autoscale.min"),
    ("container", "container.project"),
    ("expose", "expose.protocol"),
    ("health", "health.kind"),
    ("schedule", "schedule.cron"),
];

/// The fields that identify the agent, or that each deployment fills in.
const GENERATED: [&str; 5] = ["name", "bundles", "image_digest", "image_upload", "last_deploy"];

/// In a patch, a table with only one of these keys adds an entry to a list, or removes the entry with that id.
const ADD: &str = "$add";
const REMOVE: &str = "$remove";

/// The values that a spec has without being asked.
static DEFAULTS: LazyLock<Settings> = LazyLock::new(|| {
    let bare = json!({
        "name": "a", "autoscale": {}, "checkpoint": {}, "container": {"project": "a"}, "expose": {}, "files": {},
        "health": {"kind": "ready"}, "keys": {}, "mailbox": {}, "retry": {}, "schedule": {"cron": "* * * * *"}, "update": {},
    });
    let bare = serde_json::from_value::<AgentSpec>(bare);
    let mut defaults = bare.map(|bare| flatten(&json!(bare))).unwrap_or_default();
    defaults.retain(|key, value| !is_table(value) && FEATURES.iter().all(|(_, main)| main != key));
    defaults
});

/// Whether a value only says that a table exists.
pub(super) fn is_table(value: &Value) -> bool {
    value.as_object().is_some_and(serde_json::Map::is_empty)
}

/// Whether `key` is a setting inside `outer`.
pub(super) fn is_within(key: &str, outer: &str) -> bool {
    key.strip_prefix(outer).is_some_and(|rest| rest.starts_with('.'))
}

/// The list and the entry's id, if the key is that of an entry.
pub(super) fn list_entry(key: &str) -> Option<(&'static str, &str)> {
    LISTS
        .into_iter()
        .find_map(|list| Some((list, key.strip_prefix(list)?.strip_prefix('.')?)))
}

/// A variable has one source, so a secret or a config that sets one is identified by it.
fn id_of(entry: &Value) -> &str {
    let id = entry["env"]
        .as_str()
        .or(entry["name"].as_str())
        .or(entry["agent"].as_str());
    short_id(id.or(entry.as_str()).unwrap_or_default())
}

/// The managers store the address pattern `billing` as `agent:billing`, and both must name the same entry.
pub(super) fn short_id(id: &str) -> &str {
    id.strip_prefix("agent:").unwrap_or(id)
}

/// The environment variable that a setting provides.
pub(super) fn variable<'a>(key: &'a str, value: &'a Value) -> Option<&'a str> {
    let plain = key.strip_prefix("env.").filter(|_| !value.is_null());
    plain.or(value["env"].as_str())
}

fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(field, value)| (field.clone(), without_nulls(value)))
            .collect(),
        Value::Array(entries) => entries.iter().map(without_nulls).collect(),
        value => value.clone(),
    }
}

fn is_generated(key: &str, value: &Value) -> bool {
    match key.split_once('.') {
        Some(("labels", label)) => [
            SOURCE_LABEL,
            FINGERPRINT_LABEL,
            DEPLOYMENT_LABEL,
            RELEASE_INPUT_LABEL,
        ]
        .contains(&label),
        Some(("env", name)) => name == INPUT_PREFIX,
        // These two are placeholders in a project that is built from its Dockerfile.
        None if key == "image" => value
            .as_str()
            .is_some_and(|name| name.starts_with(UPLOAD_REGISTRY)),
        None if key == "command" => *value == "",
        _ => GENERATED.contains(&key),
    }
}

/// The settings of a whole or partial spec.
pub(crate) fn flatten(spec: &Value) -> Settings {
    let mut settings = Settings::new();
    for (field, value) in spec.as_object().into_iter().flatten() {
        collect(field.clone(), value, &mut settings);
    }
    settings
}

fn collect(key: String, value: &Value, settings: &mut Settings) {
    match value {
        _ if value.is_null() || is_generated(&key, value) => {}
        Value::Array(entries) if LISTS.contains(&key.as_str()) => {
            let keyed = |entry: &Value| (format!("{key}.{}", id_of(entry)), without_nulls(entry));
            settings.extend(entries.iter().map(keyed));
        }
        Value::Object(fields) if !key.contains('.') || key == CHOICES => {
            for (field, value) in fields {
                collect(format!("{key}.{field}"), value, settings);
            }
            if !MAPS.contains(&key.as_str()) && key != CHOICES {
                settings.insert(key, json!({}));
            }
        }
        _ => drop(settings.insert(key, without_nulls(value))),
    }
}

/// The settings of a spec that are not defaults.
pub(super) fn chosen(spec: &AgentSpec) -> Settings {
    let mut settings = flatten(&json!(spec));
    settings.retain(|key, value| DEFAULTS.get(key) != Some(&*value));
    settings
}

/// The keys that a patch removes by name.
pub(super) fn removed_by(patch: &Value) -> Vec<String> {
    let mut keys = Vec::new();
    for (field, value) in patch.as_object().into_iter().flatten() {
        let inner = value.as_object().into_iter().flatten();
        let removed = inner.filter(|(_, value)| value.is_null());
        keys.extend(removed.map(|(inner, _)| format!("{field}.{inner}")));
        keys.extend(value.is_null().then(|| field.clone()));
    }
    keys.retain(|key| !LISTS.contains(&key.as_str()) && !MAPS.contains(&key.as_str()));
    keys.retain(|key| !is_generated(key, &Value::Null));
    keys
}

pub(super) fn digests(settings: &Settings) -> BTreeMap<String, String> {
    let digest = |value: &Value| data_encoding::HEXLOWER.encode(&Sha256::digest(value.to_string())[..6]);
    let pairs = settings.iter().map(|(key, value)| (key.clone(), digest(value)));
    pairs.collect()
}

/// `a.b` and a value as `{a: {b: value}}`. The key of a label may have dots of its own.
pub(crate) fn nested(field: &str, value: Value) -> Value {
    if let Some(path) = field
        .strip_prefix(CHOICES)
        .and_then(|rest| rest.strip_prefix('.'))
    {
        return nested(CHOICES, json!({path: value}));
    }
    match field.split_once('.') {
        Some((outer, inner)) => json!({outer: {inner: value}}),
        None => json!({field: value}),
    }
}

/// A patch that adds an entry to a list, in place of one with the same id.
pub(crate) fn adding(list: &str, entry: Value) -> Value {
    nested(list, json!({ADD: entry}))
}

/// The patches that give these settings their values.
pub(super) fn patches(settings: &Settings) -> Vec<Value> {
    let mut patches = Vec::new();
    // A table comes after its fields, because removing a field creates its table.
    for (key, value) in settings.iter().rev() {
        match list_entry(key) {
            Some((list, id)) if value.is_null() => patches.push(nested(list, json!({REMOVE: id}))),
            Some((list, _)) => patches.push(adding(list, value.clone())),
            None => {
                // A patch would merge a table with the old value.
                if value.is_object() && key.contains('.') {
                    patches.push(nested(key, Value::Null));
                }
                patches.push(nested(key, value.clone()));
            }
        }
    }
    patches
}

pub(super) fn patched(whole: &Value, patches: &[Value]) -> Value {
    let mut whole = whole.clone();
    patches.iter().for_each(|patch| merge(&mut whole, patch));
    whole
}

/// Applies a patch that adds or removes an entry. Returns false for any other patch.
pub(super) fn edit_list(list: &mut Value, patch: &Value) -> bool {
    let (added, id) = match (patch.get(ADD), patch[REMOVE].as_str()) {
        (Some(entry), _) => (Some(entry), id_of(entry)),
        (None, Some(id)) => (None, id),
        (None, None) => return false,
    };
    let mut entries = list.as_array_mut().map(std::mem::take).unwrap_or_default();
    let place = entries.iter().position(|entry| id_of(entry) == id);
    entries.retain(|entry| id_of(entry) != id);
    if let Some(entry) = added {
        entries.insert(place.unwrap_or(entries.len()), entry.clone());
    }
    *list = entries.into();
    true
}

/// Puts the entries of each list in their `current` order, unless some were added or removed. A new order would restart the agent.
pub(super) fn keep_order(next: &mut Value, current: &Value) {
    for list in LISTS {
        let pointer = format!("/{}", list.replace('.', "/"));
        if let Some(Value::Array(entries)) = next.pointer_mut(&pointer)
            && let Some(Value::Array(earlier)) = current.pointer(&pointer)
            && entries.len() == earlier.len()
        {
            let place = |entry: &Value| earlier.iter().position(|old| id_of(old) == id_of(entry));
            if entries.iter().all(|entry| place(entry).is_some()) {
                entries.sort_by_key(place);
            }
        }
    }
}
