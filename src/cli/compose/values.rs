//! The value syntaxes of the Compose specification: durations, ports, commands and lists of pairs.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use super::keys::scalar;
use crate::cli::{agents::forms, args::units};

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
    pub is_tcp: bool,
}

/// Reads `[[HOST_IP:]HOST_PORT:]PORT[-PORT][/PROTOCOL]`, or a map with `target` and `protocol`.
pub(super) fn port(entry: &Value) -> Result<Port, String> {
    let text = scalar(entry.get("target").unwrap_or(entry))?;
    let (address, protocol) = text
        .split_once('/')
        .unwrap_or((&text, entry["protocol"].as_str().unwrap_or("tcp")));
    let target = address.rsplit_once(':').map_or(address, |(_, target)| target);
    let (first, last) = target.split_once('-').unwrap_or((target, target));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(Port {
            targets: first..=last,
            is_tcp: protocol.eq_ignore_ascii_case("tcp"),
        }),
        _ => Err(format!(
            "`{text}` is not a port; use a value such as 80 or 8080:80"
        )),
    }
}
