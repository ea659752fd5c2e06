//! The value syntaxes of the Compose specification: durations, ports, commands and lists of pairs.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use super::keys::scalar;
use crate::{project::spec::forms, terminal::units};

pub(super) fn count(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a whole number"))
}

pub(super) fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(format!("`{text}` is neither true nor false")),
    }
}

/// Millicores from a number of cores.
pub(super) fn cpus(text: &str) -> Result<u64, String> {
    units::cpu(&format!("{text}cores"))
        .map_err(|_| format!("`{text}` is not a number of cores, such as 0.5 or 2"))
}

/// Seconds, rounded up, from a duration such as `1m30s`, `1.5s` or `500ms`.
pub(super) fn duration(text: &str) -> Result<u64, String> {
    let invalid = || format!("`{text}` is not a duration; use a value such as 500ms, 30s or 1m30s");
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let (mut rest, mut nanoseconds) = (if text == "0" { "" } else { text }, 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|next| !is_numeric(next)).ok_or_else(invalid)?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let factor = match unit {
            "ns" => 1.0,
            "us" | "µs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return Err(invalid()),
        };
        nanoseconds += (number.parse::<f64>().map_err(|_| invalid())? * factor).round();
        rest = after;
    }
    Ok((nanoseconds / 1e9).ceil() as u64)
}

/// The entries of a list. A single value is a list of one.
pub(super) fn list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(entries) => entries,
        Value::Null => Vec::new(),
        single => vec![single],
    }
}

/// A list of words, or a line that is split as a shell would split it.
pub(super) fn words(value: Value) -> Result<Vec<String>, String> {
    match value {
        Value::Array(entries) => entries.iter().map(scalar).collect(),
        line => forms::words(&scalar(&line)?),
    }
}

/// A map, or a list of `KEY=VALUE` and `KEY`. The last entry for a key counts, and a key without a value is null.
pub(super) fn pairs(value: Value) -> Result<Map<String, Value>, String> {
    let pair = |entry: &Value| {
        let text = entry.as_str().ok_or("write each entry as KEY=VALUE")?;
        Ok(match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), value.into()),
            None => (text.to_owned(), Value::Null),
        })
    };
    match value {
        Value::Object(fields) => Ok(fields),
        Value::Array(entries) => entries.iter().map(pair).collect(),
        _ => Err("expected a map, or a list of KEY=VALUE".into()),
    }
}

/// An entry of `ports` or `expose`.
pub(super) struct Port {
    /// The ports inside the container.
    pub targets: RangeInclusive<u16>,
    /// The machine's port for the first of them, or 0 for any.
    pub host_port: u16,
    pub host_ip: Option<String>,
    pub is_tcp: bool,
}

/// Reads `[[HOST_IP:]HOST_PORT:]PORT[/PROTOCOL]`, where a port may be a range, or a map with `target` and `published`.
pub(super) fn port(entry: &Value) -> Result<Port, String> {
    let text = scalar(entry.get("target").unwrap_or(entry))?;
    let field = |key: &str| scalar(&entry[key]).unwrap_or_default();
    let (protocol, published, host_ip) = (field("protocol"), field("published"), field("host_ip"));
    let (address, protocol) = text.split_once('/').unwrap_or((&text, &protocol));
    let mut parts = address.rsplitn(3, ':');
    let target = parts.next().unwrap_or_default();
    let (host, host_ip) = (
        parts.next().unwrap_or(&published),
        parts.next().unwrap_or(&host_ip),
    );
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    };
    let host = if host.is_empty() { Some(0..=0) } else { range(host) };
    match (range(target).filter(|targets| *targets.start() > 0), host) {
        (Some(targets), Some(host)) if *host.start() == 0 || host.len() >= targets.len() => Ok(Port {
            targets,
            host_port: *host.start(),
            host_ip: Some(host_ip.trim_matches(['[', ']']).to_owned()).filter(|address| !address.is_empty()),
            is_tcp: protocol.is_empty() || protocol.eq_ignore_ascii_case("tcp"),
        }),
        _ => Err(format!(
            "`{text}` is not a port; use a value such as 80 or 8080:80"
        )),
    }
}

/// A list of single values.
pub(super) fn texts(value: Value) -> Result<Vec<String>, String> {
    list(value).iter().map(scalar).collect()
}

/// A map from names to their options, or a list of names without options.
pub(super) fn named(value: Value) -> Result<Map<String, Value>, String> {
    match value {
        Value::Object(all) => Ok(all),
        names => Ok(texts(names)?
            .into_iter()
            .map(|name| (name, Value::Null))
            .collect()),
    }
}

/// Whether an option is present and true. A variable turns a boolean into a string.
pub(super) fn is_true(value: &Value) -> bool {
    scalar(value).and_then(|text| boolean(&text)) == Ok(true)
}

/// Whether a top-level definition is external, and the name that it gives to the object, if any.
pub(super) fn external(definition: &Value) -> (bool, Option<&str>) {
    let external = &definition["external"];
    let name = definition["name"].as_str().or(external["name"].as_str());
    (external.is_object() || is_true(external), name)
}
