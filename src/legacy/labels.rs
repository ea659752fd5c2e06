//! Labels and selectors of `0d13ebb`. Both were validated before they reached the log.

use std::collections::BTreeMap;

use serde::Deserialize;

const MAX_LABELS: usize = 64;

#[derive(Clone, Default, PartialEq, Deserialize)]
pub struct Labels(pub BTreeMap<String, String>);

impl Labels {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Both sets; `second` wins where they disagree.
    pub fn merged(first: &Self, second: &Self) -> Self {
        let mut all = first.0.clone();
        all.extend(second.0.clone());
        Self(all.into_iter().take(MAX_LABELS).collect())
    }
}

/// Terms joined by commas: `key=value`, `key!=value`, `key` or `!key`.
pub struct Selector<'a>(pub &'a str);

impl Selector<'_> {
    pub fn holds<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> bool {
        let holds = |term: &str| {
            if let Some((key, other)) = term.split_once("!=") {
                value(key.trim()) != Some(other.trim())
            } else if let Some((key, wanted)) = term.split_once('=') {
                value(key.trim()) == Some(wanted.trim_start_matches('=').trim())
            } else if let Some(key) = term.strip_prefix('!') {
                value(key.trim()).is_none()
            } else {
                value(term).is_some()
            }
        };
        self.0.trim().is_empty() || self.0.split(',').map(str::trim).all(holds)
    }
}
