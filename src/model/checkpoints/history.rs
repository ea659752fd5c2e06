//! Which specs have a history of saves, and how a user names a save in it.
//!
//! A spec that omits `checkpoint.keep` gets the history. Earlier releases stored `keep = 3` for such a spec, and that must keep its
//! meaning. So the omission travels as `keep = 0`, which is never serialized, until apply replaces it with explicit values.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, de::Error};
use utoipa::ToSchema;

use crate::{AgentSpec, CheckpointPolicy, Revision, Timestamp, text::sanitize};

pub(super) const DEFAULT_KEEP: u32 = 3;

pub(super) fn is_omitted(keep: &u32) -> bool {
    *keep == 0
}

pub(super) fn explicit_keep<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    match u32::deserialize(from)? {
        0 => Err(D::Error::custom(
            "must be from 1 to 100, because the latest checkpoint is always kept",
        )),
        keep => Ok(keep),
    }
}

impl CheckpointPolicy {
    /// The policy of `checkpoint = {}`.
    pub fn unspecified() -> Self {
        Self {
            keep: 0,
            ..Self::default()
        }
    }
}

impl AgentSpec {
    /// Whether its replicas keep a history of their saves, in addition to `checkpoint.keep`.
    pub fn has_history(&self) -> bool {
        self.has_saves() && self.checkpoint.is_none_or(|policy| policy.history == Some(true))
    }

    pub fn omits_keep(&self) -> bool {
        self.checkpoint.is_some_and(|policy| is_omitted(&policy.keep))
    }

    /// If `keep` is omitted and the agent's current spec has the default, takes its retention. Applying the same file again must
    /// change nothing.
    pub fn inherit_history(&mut self, current: &Self) {
        let has_default = current.checkpoint.map_or(current.has_history(), |policy| {
            policy.keep == DEFAULT_KEEP && policy.history != Some(false)
        });
        if self.omits_keep() && has_default {
            let history = current.checkpoint.map_or(Some(true), |policy| policy.history);
            self.set_default_retention(history);
        }
    }

    /// Replaces an omitted `keep` with the defaults. `allows_history` is false before cluster version 4.
    pub fn complete_history(&mut self, allows_history: bool) {
        if self.omits_keep() {
            self.set_default_retention((allows_history && self.has_saves()).then_some(true));
        }
    }

    fn set_default_retention(&mut self, history: Option<bool>) {
        if let Some(policy) = &mut self.checkpoint {
            (policy.keep, policy.history) = (DEFAULT_KEEP, policy.history.or(history));
        }
    }
}

/// One save in a replica's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaveChoice {
    Version(Revision),
    /// The last save at or before this time.
    At(Timestamp),
}

impl SaveChoice {
    /// Parses a version, an RFC 3339 time, or a duration before `now`, such as `10m ago`.
    ///
    /// # Errors
    /// A sentence that lists these forms.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, String> {
        let text = text.trim();
        let absolute = || {
            let millis = text.parse::<jiff::Timestamp>().ok()?.as_millisecond();
            Some(Timestamp(millis.max(0).cast_unsigned()))
        };
        let relative = || Some(now.before(duration(text.strip_suffix("ago")?.trim_end())?));
        let version = text.parse().ok().map(Self::Version);
        version
            .or_else(|| relative().or_else(absolute).map(Self::At))
            .ok_or_else(|| {
                format!(
                    "`{}` does not name a save: use a time such as `10m ago` or `2027-01-02T12:40:00Z`, or a version from \
                     `quorate agent checkpoint ls`",
                    sanitize(text, 60)
                )
            })
    }
}

/// A file, directory or symbolic link in a save.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SavedFile {
    /// The path in the save's archive. Bytes that are not UTF-8 are shown as U+FFFD.
    pub path: String,
    /// `file`, `directory` or `link`.
    pub kind: String,
    /// The size of a file; zero for any other entry.
    pub bytes: u64,
    /// The permission bits.
    pub mode: u32,
    /// When a file was last modified; null for any other entry.
    pub modified_at: Option<Timestamp>,
    /// The target of a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// Parses `90s`, `1h30m` or `2 days`.
fn duration(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    span.to_duration(days).ok()?.try_into().ok()
}

/// Formats a time in UTC, with milliseconds. Apply stores the result, so it must not change.
pub fn rfc_3339(at: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(at.0.cast_signed()).unwrap_or_default();
    format!("{time:.3}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(checkpoint: &Value) -> AgentSpec {
        serde_json::from_value(json!({"name": "a", "command": "x", "checkpoint": checkpoint})).unwrap()
    }

    #[test]
    fn a_save_is_named_by_a_version_a_time_or_an_age() {
        let now = Timestamp(1_000_000_000);
        let before = |seconds| Ok(SaveChoice::At(now.before(Duration::from_secs(seconds))));
        for (text, expected) in [
            ("812", Ok(SaveChoice::Version(812))),
            ("10m ago", before(600)),
            (" 1h30m  ago", before(5400)),
            ("2 days ago", before(172_800)),
            ("1w ago", before(604_800)),
            ("1970-01-01T01:00:01.5+01:00", Ok(SaveChoice::At(Timestamp(1500)))),
        ] {
            assert_eq!(SaveChoice::parse(text, now), expected, "{text}");
        }
        for text in ["", "10m", "-5m ago", "1 month ago", "2027-01-02T12:40:00", "ago"] {
            let error = SaveChoice::parse(text, now).unwrap_err();
            assert!(error.contains("`10m ago`"), "{text}: {error}");
        }
    }

    #[test]
    fn only_a_new_spec_that_omits_keep_gets_the_history() {
        let (omitted, stored) = (json!({"directory": true}), json!({"directory": true, "keep": 3}));
        let with_history = json!({"directory": true, "keep": 3, "history": true});
        for (new, current, is_v4, expected) in [
            (&omitted, None, true, &with_history),
            (&omitted, None, false, &stored),
            (&stored, None, true, &stored),
            (&omitted, Some(&stored), true, &stored),
            (&omitted, Some(&with_history), true, &with_history),
            (&stored, Some(&with_history), true, &stored),
            (
                &json!({"directory": true, "history": true}),
                Some(&stored),
                true,
                &with_history,
            ),
            (
                &omitted,
                Some(&json!({"directory": true, "keep": 9})),
                true,
                &with_history,
            ),
            (&json!({}), None, true, &json!({"keep": 3})),
        ] {
            let mut completed = spec(new);
            if let Some(current) = current {
                completed.inherit_history(&spec(current));
            }
            completed.complete_history(is_v4);
            assert_eq!(completed, spec(expected), "{new} over {current:?}");
        }
    }

    #[test]
    fn an_omitted_keep_is_not_sent_and_zero_is_rejected() {
        let omitted = spec(&json!({"directory": true}));
        assert_eq!(json!(omitted)["checkpoint"].get("keep"), None);
        let bytes = postcard::to_vec(&omitted).unwrap();
        assert_eq!(postcard::from_bytes::<AgentSpec>(&bytes).unwrap(), omitted);
        assert!(serde_json::from_value::<CheckpointPolicy>(json!({"keep": 0})).is_err());
    }
}
