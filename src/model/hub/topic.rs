//! Topics, such as `market.eur`, and the patterns that subscriptions name them by.

use std::{fmt, str::FromStr};

use smol_str::SmolStr;

use super::{as_text, shortened};
use crate::encoding::schema::text_schema;

/// Tokens of a topic at most. Finding its subscribers takes up to two to the power of this many steps.
const MAX_TOKENS: usize = 8;
const MAX_BYTES: usize = 255;

/// The first token of the topics on which the cluster tells its events. Nobody else may send to them.
pub const CLUSTER_TOKEN: &str = "cluster";

/// Why a text is no topic, or no pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// It is outside the rule.
    #[error(
        "`{0}` is not a topic: use 1 to {MAX_TOKENS} dot-separated tokens of letters, digits, `_` and `-`, and at most \
         {MAX_BYTES} characters in total"
    )]
    Form(String),
    /// It has a wildcard where none may be.
    #[error(
        "`{0}` contains a wildcard: only subscriptions may use wildcards (`*` for one token, a final `>` for the rest)"
    )]
    Wildcard(String),
    /// Something follows its `>`.
    #[error("`{0}` has tokens after `>`, which must come last: use `*` to match a single token")]
    Rest(String),
}

/// What a message is published under.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic(SmolStr);

/// Some topics: `*` stands for one token, and `>` at the end for one or more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPattern(SmolStr);

impl Topic {
    /// It as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its first token.
    pub fn root(&self) -> &str {
        root(&self.0)
    }
}

impl TopicPattern {
    /// It as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its first token.
    pub fn root(&self) -> &str {
        root(&self.0)
    }

    /// Whether a topic is one of them.
    pub fn matches(&self, topic: &Topic) -> bool {
        covers(&self.0, &topic.0)
    }

    /// Whether all topics of the other pattern are.
    pub fn covers(&self, other: &Self) -> bool {
        covers(&self.0, &other.0)
    }
}

fn root(text: &str) -> &str {
    text.split_once('.').map_or(text, |(root, _)| root)
}

fn covers(wide: &str, narrow: &str) -> bool {
    let mut narrow = narrow.split('.');
    for token in wide.split('.') {
        match (token, narrow.next()) {
            (">", Some(_)) => return true,
            (_, None | Some(">")) => return false,
            (token, Some(other)) if token != "*" && token != other => return false,
            _ => {}
        }
    }
    narrow.next().is_none()
}

impl FromStr for TopicPattern {
    type Err = TopicError;

    fn from_str(text: &str) -> Result<Self, TopicError> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
        let is_token =
            |token: &str| matches!(token, "*" | ">") || !token.is_empty() && token.bytes().all(plain);
        if text.len() > MAX_BYTES || text.split('.').count() > MAX_TOKENS || !text.split('.').all(is_token) {
            return Err(TopicError::Form(shortened(text)));
        }
        if text.contains(">.") {
            return Err(TopicError::Rest(shortened(text)));
        }
        Ok(Self(text.into()))
    }
}

impl FromStr for Topic {
    type Err = TopicError;

    fn from_str(text: &str) -> Result<Self, TopicError> {
        if text.contains(['*', '>']) {
            return Err(TopicError::Wildcard(shortened(text)));
        }
        text.parse().map(|TopicPattern(text)| Self(text))
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

as_text!(TopicPattern);

text_schema!(
    TopicPattern,
    "A topic pattern, such as `market.>`: `*` matches one token, and a final `>` matches all remaining tokens.",
    r"^(([A-Za-z0-9_-]+|\*)\.){0,7}([A-Za-z0-9_-]+|\*|>)$",
    MAX_BYTES
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_what_its_wildcards_stand_for() {
        for (wide, narrow, covers) in [
            ("a.b", "a.b", true),
            ("a.b", "a.b.c", false),
            ("a.b.c", "a.b", false),
            ("a.*", "a.b", true),
            ("a.*", "a.*", true),
            ("a.*", "a.>", false),
            ("a.b", "a.*", false),
            ("a.>", "a", false),
            ("a.>", "a.*.>", true),
            ("a.*.>", "a.>", false),
            (">", "a", true),
        ] {
            let pattern = |text: &str| text.parse::<TopicPattern>().unwrap();
            assert_eq!(pattern(wide).covers(&pattern(narrow)), covers, "{wide} {narrow}");
        }
    }

    #[test]
    fn what_is_outside_the_rule_is_refused() {
        let long = "a".repeat(MAX_BYTES + 1);
        for bad in [
            "",
            ".",
            "a.",
            "a..b",
            "a b",
            "a*",
            ">.a",
            "é",
            "a\n",
            "a.b.c.d.e.f.g.h.i",
            &long,
        ] {
            assert!(bad.parse::<TopicPattern>().is_err(), "{bad:?}");
        }
        assert!(matches!("a.*".parse::<Topic>(), Err(TopicError::Wildcard(_))));
    }
}
