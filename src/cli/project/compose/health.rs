//! Translates a service's `healthcheck`, within the limits of a spec.

use serde_json::{Value, json};

use super::{
    keys::{Keys, Severity::Warning, scalar},
    values::{boolean, count, duration, words},
};

/// Docker's default for both the interval and the timeout of a health check.
const CHECK_SECONDS: u64 = 30;

/// The limit of a spec's intervals, timeouts and grace periods.
const MAX_SECONDS: u64 = 3600;

/// The limit of `health.failures`.
const MAX_FAILURES: u64 = 100;

/// Reads a duration in seconds. Compose has no limit, so a longer one than a spec allows is shortened with a warning.
pub(super) fn seconds(keys: &mut Keys<'_>, key: &'static str) -> Option<u64> {
    let seconds = keys.parse(key, duration)?;
    if seconds > MAX_SECONDS {
        keys.note(Warning, key, "is over the limit, so 1h is used");
    }
    Some(seconds.min(MAX_SECONDS))
}

pub(super) fn health(keys: &mut Keys<'_>) -> Option<Value> {
    let is_disabled = keys.parse("healthcheck.disable", boolean) == Some(true);
    let command = keys.read("healthcheck.test", check_command);
    // In Docker, 0 selects the default.
    let [interval, timeout, grace] = [
        "healthcheck.interval",
        "healthcheck.timeout",
        "healthcheck.start_period",
    ]
    .map(|key| seconds(keys, key).filter(|seconds| *seconds > 0));
    let retries = keys
        .parse("healthcheck.retries", count)
        .filter(|retries| *retries > 0);
    if is_disabled {
        return None;
    }
    if command.is_none() && interval.or(timeout).or(retries).or(grace).is_some() {
        keys.note(
            Warning,
            "healthcheck",
            "the image's HEALTHCHECK is not used; set `test`",
        );
    }
    let (command, mut interval) = (command.flatten()?, interval.unwrap_or(CHECK_SECONDS));
    if let Some(retries) = retries.filter(|retries| *retries > MAX_FAILURES) {
        // Many retries give a slow service time to start, so the total time is kept.
        interval = interval
            .saturating_mul(retries)
            .div_ceil(MAX_FAILURES)
            .min(MAX_SECONDS);
        let text =
            format!("is over the limit, so {MAX_FAILURES} retries at an interval of {interval}s are used");
        keys.note(Warning, "healthcheck.retries", &text);
    }
    Some(json!({
        "kind": "exec",
        "command": command,
        "interval_seconds": interval,
        "timeout_seconds": timeout.unwrap_or(CHECK_SECONDS),
        "failures": retries.map(|retries| retries.min(MAX_FAILURES)),
        "grace_seconds": grace,
    }))
}

/// The program and arguments of `healthcheck.test`, or `None` for `NONE`.
fn check_command(test: Value) -> Result<Option<Vec<String>>, String> {
    let shell = |script: String| Ok(Some(vec!["/bin/sh".into(), "-c".into(), script]));
    if !test.is_array() {
        return shell(scalar(&test)?);
    }
    match words(test)?.split_first() {
        Some((kind, _)) if kind == "NONE" => Ok(None),
        Some((kind, rest @ [_, ..])) if kind == "CMD" => Ok(Some(rest.to_vec())),
        Some((kind, rest @ [_, ..])) if kind == "CMD-SHELL" => shell(rest.join(" ")),
        _ => Err("write a command line, [CMD, PROGRAM, ...], [CMD-SHELL, SCRIPT] or [NONE]".into()),
    }
}
