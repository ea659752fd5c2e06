//! Decides whether two specs come from the same project.
//!
//! A hosted repository identifies a project. Its directory does not, because that differs between machines. So unless both specs
//! come from hosted repositories, similar source code also counts as the same project.

use std::collections::BTreeSet;

use crate::model::AgentSpec;

/// The label that names the repository or the directory that an agent was deployed from.
pub const SOURCE_LABEL: &str = "quorate.source";

/// The label with a [bottom-k sketch](https://en.wikipedia.org/wiki/MinHash) of a project's source code: the smallest hashes of its
/// lines, in hexadecimal and ascending order. It recognises a project that has no repository in another directory.
pub const FINGERPRINT_LABEL: &str = "quorate.fingerprint";

/// The most hashes in a fingerprint.
pub const FINGERPRINT_HASHES: usize = 24;

/// The number of hexadecimal digits of each hash.
pub const FINGERPRINT_DIGITS: usize = 6;

/// The share of equal lines from which two projects are the same. It is high, because a framework's template gives unrelated
/// projects many equal lines.
const SAME_PERCENT: usize = 75;

/// The source of `current`, if `next` comes from another project.
pub fn other_source<'a>(current: &'a AgentSpec, next: &AgentSpec) -> Option<&'a str> {
    let old = current.labels.get(SOURCE_LABEL)?;
    let new = next.labels.get(SOURCE_LABEL)?;
    let code = |spec: &AgentSpec| spec.bundles.as_ref().map(|bundles| bundles.whole_code());
    let has_same_code = code(current).is_some() && code(current) == code(next)
        || current.image_upload.is_some() && current.image_digest == next.image_digest;
    let is_same = match (hosted_path(old), hosted_path(new)) {
        (Some(old), Some(new)) => old.eq_ignore_ascii_case(new),
        _ => old == new || is_similar(current, next),
    };
    (!is_same && !has_same_code && !next.runs_as(current)).then_some(old)
}

/// The path of a source of the form `HOST[/PORT]/OWNER/REPOSITORY[/DIRECTORY]`. Host and port depend on how it was cloned.
fn hosted_path(source: &str) -> Option<&str> {
    let (_, path) = source.split_once('/').filter(|(host, _)| host.contains('.'))?;
    let (first, rest) = path.split_once('/')?;
    Some(if first.parse::<u16>().is_ok() { rest } else { path })
}

/// Estimates the share of equal lines from the smallest hashes of both projects together.
fn is_similar(one: &AgentSpec, other: &AgentSpec) -> bool {
    let [one, other] = [one, other].map(|spec| {
        let fingerprint = spec.labels.get(FINGERPRINT_LABEL).unwrap_or_default();
        BTreeSet::from_iter(fingerprint.as_bytes().chunks(FINGERPRINT_DIGITS))
    });
    let sample = Vec::from_iter(one.union(&other).take(FINGERPRINT_HASHES));
    let shared = sample
        .iter()
        .filter(|hash| one.contains(**hash) && other.contains(**hash));
    !sample.is_empty() && 100 * shared.count() >= SAME_PERCENT * sample.len()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use serde_json::json;

    use super::*;

    fn spec(source: &str, lines: Range<u32>, code: &str) -> AgentSpec {
        let fingerprint = String::from_iter(lines.map(|hash| format!("{hash:06x}")));
        let labels = json!({SOURCE_LABEL: source, FINGERPRINT_LABEL: fingerprint});
        serde_json::from_value(json!({"name": "bot", "labels": labels, "bundles": {"code": code.repeat(64)}}))
            .unwrap()
    }

    #[test]
    fn a_project_is_known_by_its_repository_or_else_by_its_code() {
        let hosted = "example.org/ann/bot";
        for (old, new, lines, code, is_other) in [
            (hosted, hosted, 50..74, "b", false),
            (hosted, "ssh.example.org/443/Ann/bot", 50..74, "b", false),
            (hosted, "example.org/bob/bot", 0..24, "b", true),
            (hosted, "example.org/ann/bot/other", 50..74, "b", true),
            (hosted, "build/bot", 2..26, "b", false),
            ("ann/bot", "ann/bot", 50..74, "b", false),
            ("ann/bot", "work/bot", 2..26, "b", false),
            ("ann/bot", "work/bot", 50..74, "a", false),
            ("ann/bot", "work/bot", 12..36, "b", true),
            ("ann/bot", "work/bot", 0..0, "b", true),
        ] {
            let found = other_source(&spec(old, 0..24, "a"), &spec(new, lines.clone(), code)).is_some();
            assert_eq!(found, is_other, "{old} to {new} with {lines:?}");
        }
    }
}
