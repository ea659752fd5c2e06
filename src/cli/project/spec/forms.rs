//! Converts the forms that Compose and Kubernetes users write in a spec to the one form that the API accepts.

use serde_json::{Map, Value, json};

use super::variables::Variables;
use crate::terminal::units;

/// The names that Compose and Kubernetes have for fields with the same meaning.
const ALIASES: [(&str, &str); 4] = [
    ("environment", "env"),
    ("stop_grace_period", "stop_grace"),
    ("terminationGracePeriodSeconds", "stop_grace_seconds"),
    ("workingDir", "working_dir"),
];

/// Rewrites a spec, or a part of one, in the API's form. What has that form already stays as it is.
pub(crate) fn normalize(spec: &mut Value) -> Result<(), String> {
    normalize_structure(spec)?;
    normalize_values(spec)
}

/// As [`normalize`], and substitutes variables. Command lines are split first, so that a value cannot add arguments.
pub(crate) fn normalize_with(spec: &mut Value, variables: &mut Variables) -> Result<(), String> {
    normalize_structure(spec)?;
    variables.substitute("", spec)?;
    variables.require_set()?;
    normalize_values(spec)
}

/// Renames fields, and converts between strings, lists and maps.
fn normalize_structure(spec: &mut Value) -> Result<(), String> {
    if let Some(fields) = spec.as_object_mut() {
        rename(fields)?;
        command(fields)?;
        replica_range(fields)?;
    }
    for field in ["env", "labels"] {
        if let Some(Value::Array(entries)) = spec.get(field) {
            spec[field] = pairs(field, entries)?;
        }
    }
    for field in ["configs", "secrets"] {
        let entries = spec.get_mut(field).and_then(Value::as_array_mut).into_iter();
        for name in entries.flatten().filter(|entry| entry.is_string()) {
            *name = json!({"name": name.take()});
        }
    }
    for entry in spec
        .get_mut("links")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if let Some(text) = entry.as_str() {
            *entry = link(text)?;
        }
    }
    if let Some(protocol) = spec.get_mut("expose").filter(|expose| expose.is_string()) {
        *protocol = json!({"protocol": protocol.take()});
    }
    if let Some(command) = spec.pointer_mut("/health/command") {
        health_command(command)?;
    }
    Ok(())
}

/// Converts `AGENT` or `AGENT:PORT` to an entry of `links`.
pub(crate) fn link(text: &str) -> Result<Value, String> {
    let Some((agent, port)) = text.split_once(':') else {
        return Ok(json!({"agent": text}));
    };
    let invalid = |_| format!("`{text}` is not a link: write it as `db:5432`, with a port from 1 to 65535");
    Ok(json!({"agent": agent, "port": port.parse::<std::num::NonZeroU16>().map_err(invalid)?}))
}

/// Converts `replicas = { min, max, target }` to `replicas` and `autoscale`.
fn replica_range(fields: &mut Map<String, Value>) -> Result<(), String> {
    let Some(Value::Object(range)) = fields.get_mut("replicas") else {
        return Ok(());
    };
    let max = range.remove("max");
    let max = max.ok_or("`replicas` has no `max`; write it as in `replicas = { min = 0, max = 10 }`")?;
    let autoscale = fields.insert("replicas".into(), max).unwrap_or_default();
    match fields.insert("autoscale".into(), autoscale) {
        Some(_) => Err(
            "`replicas` is a range, so `autoscale` cannot be set too; put its fields into `replicas`".into(),
        ),
        None => Ok(()),
    }
}

/// Converts single values: numbers in quotes, ports, signals, keywords and units.
fn normalize_values(spec: &mut Value) -> Result<(), String> {
    for place in ["/replicas", "/priority", "/health/port"] {
        if let Some(value) = spec.pointer_mut(place)
            && let Some(number) = value.as_str().and_then(|text| text.parse::<u64>().ok())
        {
            *value = number.into();
        }
    }
    for entry in spec
        .get_mut("ports")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if let Some(text) = entry.as_str() {
            *entry = port(text)?.into();
        }
    }
    for place in ["/stop_signal", "/checkpoint/signal"] {
        if let Some(Value::String(signal)) = spec.pointer_mut(place) {
            let name = signal.to_ascii_uppercase();
            *signal = name.strip_prefix("SIG").unwrap_or(&name).to_owned();
        }
    }
    for field in ["restart", "strategy", "on_disconnect"] {
        if let Some(Value::String(word)) = spec.get_mut(field) {
            *word = match (field, word.as_str()) {
                ("restart", "no" | "Never") => "never".into(),
                ("restart", "unless-stopped" | "Always") => "always".into(),
                ("restart", "OnFailure") => "on_failure".into(),
                _ => word.replace('-', "_"),
            };
        }
    }
    units::in_spec(spec)
}

/// What a normalized, complete spec says that its author may not have meant.
pub(crate) fn warnings(spec: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for field in ["env", "labels"] {
        let entries = spec[field].as_object().into_iter().flatten();
        warnings.extend(entries.filter(|(_, value)| value.is_null()).map(|(key, _)| {
            format!("`{field}.{key}` has no value and is ignored; write \"\" for an empty value")
        }));
    }
    if let Some(path) = spec["command"].as_str()
        && path.contains(char::is_whitespace)
        && spec.get("args").is_none()
    {
        warnings.push(format!(
            "`{path}` is used as the path of one program; to pass arguments, write `command` as a list"
        ));
    }
    warnings
}

fn rename(fields: &mut Map<String, Value>) -> Result<(), String> {
    for (alias, name) in ALIASES {
        if let Some(value) = fields.remove(alias)
            && fields.insert(name.into(), value).is_some()
        {
            return Err(format!("`{alias}` and `{name}` are the same field"));
        }
    }
    Ok(())
}

/// Accepts one line, and the `CMD` and `CMD-SHELL` of Docker's health checks.
fn health_command(command: &mut Value) -> Result<(), String> {
    if let Some(line) = command.as_str() {
        *command = words(line)?.into();
    } else if let Some(list) = command.as_array_mut() {
        match list.first().and_then(Value::as_str) {
            Some("CMD") => drop(list.remove(0)),
            Some("CMD-SHELL") => drop(list.splice(..1, [json!("sh"), json!("-c")])),
            _ => {}
        }
    }
    Ok(())
}

/// Reads `"8080"` or `"8080/tcp"`.
fn port(text: &str) -> Result<u16, String> {
    text.strip_suffix("/tcp").unwrap_or(text).parse().map_err(|_| {
        format!("`ports` has the entry `{text}`; write only the TCP port that the agent listens on: ports are not published")
    })
}

/// Turns a list or a command line in `command` into a program and its `args`.
fn command(fields: &mut Map<String, Value>) -> Result<(), String> {
    let mut all: Vec<Value> = match fields.get("command") {
        Some(Value::Array(list)) => list.clone(),
        Some(Value::String(line)) if !fields.contains_key("args") && is_command_line(line) => {
            words(line)?.into_iter().map(Value::from).collect()
        }
        _ => return Ok(()),
    };
    if all.is_empty() {
        return Err("`command` is empty".into());
    }
    fields.insert("command".into(), all.remove(0));
    match fields.remove("args") {
        Some(Value::Array(args)) => all.extend(args),
        None | Some(Value::Null) => {}
        Some(_) => return Err("`args` must be a list".into()),
    }
    fields.insert("args".into(), all.into());
    Ok(())
}

/// A path may contain spaces, so only text that starts with the bare name of a program is split.
fn is_command_line(text: &str) -> bool {
    let first = text.split_once(char::is_whitespace);
    first.is_some_and(|(program, _)| !program.contains('/'))
}

/// Splits a command line by the quoting rules of a POSIX shell. Nothing is expanded.
pub(crate) fn words(line: &str) -> Result<Vec<String>, String> {
    if let Some(operator) = shell_operator(line) {
        return Err(format!(
            "`command` contains `{operator}`, which needs a shell; write it as [\"sh\", \"-c\", \"...\"]"
        ));
    }
    shlex::split(line).ok_or_else(|| "`command` has a quote that is not closed".into())
}

/// The first unquoted character that only a shell would act on. The runner starts a command without one.
fn shell_operator(line: &str) -> Option<char> {
    let (mut characters, mut quote) = (line.chars(), None);
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => _ = characters.next(),
            (None, '\'' | '"') => quote = Some(character),
            (None, '&' | '|' | ';' | '<' | '>') => return Some(character),
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    None
}

/// Reads `KEY=VALUE`, or `{name, value}` as in Kubernetes, where a missing value is empty.
fn pair(entry: &Value) -> Option<(&str, &str)> {
    let Some(fields) = entry.as_object() else {
        return entry.as_str()?.split_once('=');
    };
    let value = if entry["value"].is_null() {
        ""
    } else {
        entry["value"].as_str()?
    };
    let is_plain = fields.keys().all(|key| key == "name" || key == "value");
    is_plain.then_some((entry["name"].as_str()?, value))
}

/// Turns a list of pairs into a map.
fn pairs(field: &str, entries: &[Value]) -> Result<Value, String> {
    let mut map = Map::new();
    for entry in entries {
        let Some((key, value)) = pair(entry) else {
            return Err(format!("`{field}` has the entry {entry}; write it as KEY=VALUE"));
        };
        if map.insert(key.to_owned(), value.into()).is_some() {
            return Err(format!("`{field}` has the duplicate key `{key}`"));
        }
    }
    Ok(map.into())
}
