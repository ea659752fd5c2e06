//! Patterns of names, such as `web-*`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use smol_str::SmolStr;

use crate::{Name, encoding::schema::text_schema};

const MAX: usize = 63;

/// Why a text is no pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a name pattern: use a name of at most 63 characters, optionally with one `*` wildcard, such as `web-*`"
)]
pub struct NamePatternError(String);

/// A name, or one in which a `*` stands for any characters, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct NamePattern(SmolStr);

impl NamePattern {
    /// The pattern as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is this name's.
    pub fn matches(&self, name: &Name) -> bool {
        match self.0.split_once('*') {
            Some((head, tail)) => {
                let rest = name.strip_prefix(head);
                rest.is_some_and(|rest| rest.ends_with(tail))
            }
            None => self.0 == name.as_str(),
        }
    }
}

impl FromStr for NamePattern {
    type Err = NamePatternError;

    fn from_str(text: &str) -> Result<Self, NamePatternError> {
        let inner =
            |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'-' | b'*');
        let one = text.bytes().filter(|b| *b == b'*').count() <= 1;
        if !text.is_empty() && text.len() <= MAX && one && text.bytes().all(inner) {
            Ok(Self(text.into()))
        } else {
            Err(NamePatternError(text.chars().take(80).collect()))
        }
    }
}

text_schema!(
    NamePattern,
    "A name, optionally with one `*` that matches any characters, such as `web-*`.",
    r"^([a-z0-9._-]+(\*[a-z0-9._-]*)?|\*[a-z0-9._-]*)$",
    MAX
);

impl<'de> Deserialize<'de> for NamePattern {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        SmolStr::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, name, matches) in [
            ("web-1", "web-1", true),
            ("web-1", "web-10", false),
            ("web-*", "web-10", true),
            ("web-*", "db-1", false),
            ("*-eu", "web-eu", true),
            ("a*a", "a", false),
            ("a*a", "aa", true),
            ("*", "web", true),
        ] {
            let parsed: NamePattern = pattern.parse().unwrap();
            assert_eq!(
                parsed.matches(&name.parse().unwrap()),
                matches,
                "{pattern} {name}"
            );
        }
        for bad in ["", "*-*", "Web", "a b", "a/b", "é*"] {
            assert!(bad.parse::<NamePattern>().is_err(), "{bad}");
        }
    }
}
