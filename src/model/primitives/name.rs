//! Names that people choose: agents, containers, engines, configs.

use std::{borrow::Borrow, fmt, ops::Deref, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use smol_str::SmolStr;

use crate::encoding::schema::text_schema;

const MAX: usize = 63;

/// Why a text is not a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a name: use 1 to 63 characters of a-z, 0-9, `.`, `_` and `-`, starting and ending with a letter or digit"
)]
pub struct NameError(String);

/// `[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?`, cheap to clone, and a short one is kept where it stands.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Name(SmolStr);

impl Name {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_valid(text: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'-');
    let edge = |b: Option<u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    text.len() <= MAX && edge(text.bytes().next()) && edge(text.bytes().last()) && text.bytes().all(inner)
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if is_valid(text) {
            Ok(Self(text.into()))
        } else {
            // Shortened: a hostile name must not fill a log line or an answer.
            Err(NameError(text.chars().take(80).collect()))
        }
    }
}

text_schema!(
    Name,
    "A name: 1 to 63 characters of a-z, 0-9, `.`, `_` and `-`, starting and ending with a letter or digit.",
    "^[a-z0-9]([a-z0-9._-]*[a-z0-9])?$",
    MAX
);

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        SmolStr::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

impl Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_is_the_documented_one() {
        let longest = "a".repeat(63);
        for good in ["a", "0", "a-b", "a.b_c-d", "web-1", longest.as_str()] {
            assert!(good.parse::<Name>().is_ok(), "{good}");
        }
        let too_long = "a".repeat(64);
        for bad in [
            "",
            "-a",
            "a-",
            ".",
            "A",
            "a b",
            "a/b",
            "é",
            "a\n",
            "a\0b",
            "../x",
            too_long.as_str(),
        ] {
            assert!(bad.parse::<Name>().is_err(), "{bad:?}");
        }
    }
}
