//! The labels with which a container's owner turns discovery and adoption on or off.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use crate::model::text::sanitize;

/// The label of the containers that are discovered.
pub(super) const ENABLE: &str = "quorate.enable";

/// The most containers that are remembered as reported. After that, they are reported again.
const MAX_REPORTED: usize = 1024;

/// The containers whose invalid label is in the log. Engines are listed periodically, which would repeat the warning.
static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Reads a boolean label. Compose keeps the quotes of `- key="true"`, and templates write `True`.
pub(super) fn parse(value: &str) -> Option<bool> {
    let word = value.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
    match word.as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Whether a container asks to be discovered. The engine's filter selects only by the label's key, and some engines ignore it.
pub(super) fn is_enabled(container: &str, labels: &BTreeMap<String, String>) -> bool {
    let Some(value) = labels.get(ENABLE) else {
        return false;
    };
    parse(value).unwrap_or_else(|| {
        report(container, value);
        false
    })
}

fn report(container: &str, value: &str) {
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    if reported.len() >= MAX_REPORTED {
        reported.clear();
    }
    if reported.insert(container.to_owned()) {
        tracing::warn!(
            container,
            value = sanitize(value, 64),
            "ignoring a container whose label `{ENABLE}` is neither true nor false; create it with `--label {ENABLE}=true`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{adopt::is_meant, model::MAY_ADOPT};

    #[test]
    fn the_usual_spellings_of_the_labels_are_understood() {
        let is_found = |value: &str| is_enabled("cd34", &[(ENABLE.into(), value.into())].into());
        let is_adopted =
            |value: &'static str| is_meant(&Default::default(), |key| (key == MAY_ADOPT).then_some(value));
        for value in ["true", "True", "1", "yes", "on", "\"true\"", "'true'", "true "] {
            assert!(is_found(value) && is_adopted(value), "{value}");
        }
        for value in ["false", "False", "0", "no", "off", "\"false\""] {
            assert!(!is_found(value) && !is_adopted(value), "{value}");
        }
        assert!(!REPORTED.lock().unwrap().contains("cd34"));
        assert!(!is_found("ture") && REPORTED.lock().unwrap().contains("cd34"));
    }
}
