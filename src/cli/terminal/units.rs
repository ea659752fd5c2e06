//! Figures with units, in options and in specs.

use serde_json::Value;

/// A size such as `64MiB`, `1.5Gi` or `512m`, or a number of bytes. Every unit is a power of 1024, as in Docker.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let factor: Option<u64> = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => Some(1),
        "k" | "ki" => Some(1 << 10),
        "m" | "mi" => Some(1 << 20),
        "g" | "gi" => Some(1 << 30),
        "t" | "ti" => Some(1 << 40),
        _ => None,
    };
    let number = number.trim_end();
    let bytes = factor.and_then(|factor| match number.parse::<u64>() {
        Ok(whole) => whole.checked_mul(factor),
        Err(_) => {
            let bytes = number.parse::<f64>().ok()? * factor as f64;
            (factor > 1 && (0.0..u64::MAX as f64).contains(&bytes)).then_some(bytes.ceil() as u64)
        }
    });
    bytes.ok_or_else(|| {
        format!("`{text}` is not a valid size; use a value such as 1000, 64KiB, 64MiB or 1GiB")
    })
}

/// Thousandths of a core out of `500m`, `1.5cores` or `0.5`. A bare whole number is thousandths, as in the API.
pub(crate) fn cpu(text: &str) -> Result<u64, String> {
    let cores = text.strip_suffix("cores").or_else(|| text.strip_suffix("core"));
    let millis = match cores.or(Some(text).filter(|text| text.contains('.'))) {
        Some(cores) => {
            let cores = cores.trim_end().parse::<f64>().ok();
            let cores = cores.filter(|cores| *cores == 0.0 || (0.001..1e9).contains(cores));
            cores.map(|cores| (cores * 1000.0).round() as u64)
        }
        None => text.strip_suffix('m').unwrap_or(text).parse().ok(),
    };
    millis.ok_or_else(|| format!("`{text}` is not a valid CPU amount; use a value such as 500m or 1.5cores"))
}

/// Seconds out of `90`, `90s`, `30m`, `12h` or `7d`.
pub(crate) fn lifetime(text: &str) -> Result<u64, String> {
    let refused = || format!("`{text}` is not a valid duration; use a value such as 90s, 30m, 12h or 7d");
    if let Ok(seconds @ 1..) = text.parse::<u64>() {
        return Ok(seconds);
    }
    // Each unit occurs at most once, and the larger ones come first: `1h30m`.
    let (mut rest, mut total) = (text, 0_u64);
    for (unit, factor) in [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)] {
        if let Some((number, after)) = rest.split_once(unit) {
            let seconds = number
                .parse::<u64>()
                .ok()
                .and_then(|number| number.checked_mul(factor));
            total = seconds
                .and_then(|seconds| total.checked_add(seconds))
                .ok_or_else(refused)?;
            rest = after;
        }
    }
    Some(total)
        .filter(|total| rest.is_empty() && *total > 0)
        .ok_or_else(refused)
}

/// Seconds out of `30s`, `5m` and the like. There may be none.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    if matches!(text, "0" | "0s") {
        Ok(0)
    } else {
        lifetime(text)
    }
}

/// Where a field of a spec is, its name without its unit, its name in the API, and how it is read.
type Field = (
    &'static str,
    &'static str,
    &'static str,
    fn(&str) -> Result<u64, String>,
);

const FIELDS: [Field; 26] = [
    ("/resources", "cpu", "cpu_millis", cpu),
    ("/resources", "memory", "memory_bytes", size),
    ("", "stop_grace", "stop_grace_seconds", seconds),
    ("", "timeout", "timeout_seconds", seconds),
    ("", "progress", "progress_seconds", seconds),
    ("", "sleep_after", "sleep_after_seconds", seconds),
    ("/health", "interval", "interval_seconds", seconds),
    ("/health", "timeout", "timeout_seconds", seconds),
    ("/health", "grace", "grace_seconds", seconds),
    ("/update", "settle", "settle_seconds", seconds),
    ("/update", "deadline", "deadline_seconds", seconds),
    ("/checkpoint", "every", "every_seconds", seconds),
    ("/checkpoint", "keep_for", "keep_seconds", seconds),
    ("/files", "move_after", "move_after_seconds", seconds),
    ("/mailbox", "ack", "ack_seconds", seconds),
    ("/mailbox", "max", "max_bytes", size),
    ("/keys", "max", "max_bytes", size),
    ("/keys", "expire", "expire_seconds", seconds),
    ("", "drain", "drain_seconds", seconds),
    ("/expose", "timeout", "timeout_seconds", seconds),
    ("/retry", "first_delay", "first_delay_seconds", seconds),
    ("/retry", "max_delay", "max_delay_seconds", seconds),
    ("/retry", "timers", "timer_seconds", seconds),
    ("/retry", "messages", "message_seconds", seconds),
    ("/retry", "ordered", "ordered_seconds", seconds),
    ("/retry", "requests", "request_seconds", seconds),
];

/// Turns `memory = "256MiB"` and the like in a part of a spec into what the API takes.
pub(crate) fn in_spec(spec: &mut Value) -> Result<(), String> {
    if let Some(cron) = spec.get_mut("schedule").filter(|schedule| schedule.is_string()) {
        *cron = serde_json::json!({"cron": cron.take()});
    }
    for (place, short, long, read) in FIELDS {
        let Some(fields) = spec.pointer_mut(place).and_then(Value::as_object_mut) else {
            continue;
        };
        if let Some(mut value) = fields.remove(short) {
            if value.is_number() {
                value = value.to_string().into();
            }
            // `cpu: 0.5` can only mean cores, but `cpu: 2` could be cores or thousandths.
            let lacks_unit =
                |text: &str| text.parse::<f64>().is_ok() && !(short == "cpu" && text.contains('.'));
            if value.as_str().is_some_and(lacks_unit) {
                return Err(format!("`{short}` has no unit; add one, or use `{long}` instead"));
            }
            if fields.insert(long.to_owned(), value).is_some() {
                return Err(format!("`{short}` and `{long}` are the same field; set only one"));
            }
        }
        if let Some(value) = fields.get_mut(long)
            && let Some(text) = value.as_str()
        {
            *value = read(text).map_err(|why| format!("{short}: {why}"))?.into();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_and_bounds() {
        for (text, expected) in [
            ("0", 0),
            ("1000", 1000),
            ("7B", 7),
            ("64KiB", 65_536),
            ("2 GiB", 2 << 30),
            ("1.5Gi", 3 << 29),
            ("512m", 512 << 20),
            ("1MB", 1 << 20),
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
        for text in [
            "",
            "MiB",
            "1XB",
            "-1",
            "-1.5g",
            "1.5",
            "1e3",
            "1é",
            "99999999999GiB",
        ] {
            assert!(size(text).unwrap_err().contains("is not a valid size"), "{text}");
        }
    }

    #[test]
    fn lifetimes_are_read() {
        for (text, seconds) in [
            ("90", 90),
            ("90s", 90),
            ("30m", 1800),
            ("12h", 43_200),
            ("7d", 604_800),
            ("1h30m", 5400),
            ("1m0s", 60),
        ] {
            assert_eq!(lifetime(text), Ok(seconds));
        }
        for bad in [
            "",
            "0",
            "0h",
            "h",
            "1w",
            "-1h",
            "30m1h",
            "1m30",
            "500ms",
            "99999999999999999999d",
        ] {
            assert!(lifetime(bad).is_err(), "{bad}");
        }
    }
}
