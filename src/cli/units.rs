//! Figures with units, in options and in specs.

use serde_json::Value;

use super::token::lifetime;

/// A size such as `64MiB` or `64Mi`, or a number of bytes.
pub(super) fn size(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u32); 4] = [("Ti", 40), ("Gi", 30), ("Mi", 20), ("Ki", 10)];
    let short = text.strip_suffix('B').unwrap_or(text);
    let (number, shift) = UNITS
        .iter()
        .find_map(|(unit, shift)| Some((short.strip_suffix(unit)?, *shift)))
        .unwrap_or((short, 0));
    let number: Option<u64> = number.trim_end().parse().ok();
    number
        .and_then(|number| number.checked_mul(1 << shift))
        .ok_or_else(|| format!("`{text}` is no size: write it as 1000, 64KiB, 64MiB or 1GiB"))
}

/// Thousandths of a core out of `500m` or `1.5cores`. A bare number is thousandths, as in the API.
pub(super) fn cpu(text: &str) -> Result<u64, String> {
    let millis = match text.strip_suffix("cores").or_else(|| text.strip_suffix("core")) {
        Some(cores) => {
            let cores = cores.trim_end().parse::<f64>().ok();
            let cores = cores.filter(|cores| *cores == 0.0 || (0.001..1e9).contains(cores));
            cores.map(|cores| (cores * 1000.0).round() as u64)
        }
        None => text.strip_suffix('m').unwrap_or(text).parse().ok(),
    };
    millis.ok_or_else(|| format!("`{text}` is no share of the CPU: write it as 500m or 1.5cores"))
}

/// Seconds out of `30s`, `5m` and the like. There may be none.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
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

const FIELDS: [Field; 12] = [
    ("/resources", "cpu", "cpu_millis", cpu),
    ("/resources", "memory", "memory_bytes", size),
    ("", "stop_grace", "stop_grace_seconds", seconds),
    ("", "timeout", "timeout_seconds", seconds),
    ("", "progress", "progress_seconds", seconds),
    ("/health", "interval", "interval_seconds", seconds),
    ("/health", "timeout", "timeout_seconds", seconds),
    ("/health", "grace", "grace_seconds", seconds),
    ("/update", "settle", "settle_seconds", seconds),
    ("/update", "deadline", "deadline_seconds", seconds),
    ("/checkpoint", "every", "every_seconds", seconds),
    ("/checkpoint", "keep_for", "keep_seconds", seconds),
];

/// Turns `memory = "256MiB"` and the like in a part of a spec into what the API takes.
pub(super) fn in_spec(spec: &mut Value) -> Result<(), String> {
    for (place, short, long, read) in FIELDS {
        let Some(fields) = spec.pointer_mut(place).and_then(Value::as_object_mut) else {
            continue;
        };
        if let Some(value) = fields.remove(short) {
            if value.is_number() || value.as_str().is_some_and(|text| text.parse::<f64>().is_ok()) {
                return Err(format!("`{short}` has no unit: give it one, or call it `{long}`"));
            }
            if fields.insert(long.to_owned(), value).is_some() {
                return Err(format!("`{short}` and `{long}` are the same field"));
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
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
        for text in ["", "MiB", "1MB", "-1", "1.5GiB", "99999999999GiB"] {
            assert!(size(text).unwrap_err().contains("is no size"), "{text}");
        }
    }
}
