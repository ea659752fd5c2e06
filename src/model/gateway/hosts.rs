//! The host names of agents, and the patterns with which an admin allows them.

use std::{borrow::Borrow, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::encoding::schema::text_schema;

const MAX: usize = 253;

/// Why a text is not a host name or a pattern of host names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a {what}: use a DNS name in lower case, without a scheme or a port, such as {example}"
)]
pub struct HostError {
    text: String,
    what: &'static str,
    example: &'static str,
}

impl HostError {
    fn new(text: &str, what: &'static str, example: &'static str) -> Self {
        let text = text.chars().take(80).collect();
        Self { text, what, example }
    }
}

/// Whether a text consists of DNS labels in lower case. The last one starts with a letter, which excludes IP addresses.
fn is_domain(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(is_plain)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= MAX && text.split('.').all(is_label) && last.starts_with(|c: char| c.is_ascii_lowercase())
}

/// A DNS name of at least two labels, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostName(String);

impl HostName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostName {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        match is_domain(text) && text.contains('.') {
            true => Ok(Self(text.into())),
            false => Err(HostError::new(text, "host name", "`shop.example.org`")),
        }
    }
}

impl Borrow<str> for HostName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// A host name, `*.DOMAIN` for all names below a domain, or `*` for all names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostPattern(String);

impl HostPattern {
    /// Whether it covers this host.
    pub fn matches(&self, host: &HostName) -> bool {
        match self.0.strip_prefix('*') {
            Some(suffix) => host.0.ends_with(suffix),
            None => self.0 == host.0,
        }
    }
}

impl FromStr for HostPattern {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        let is_wildcard = text == "*" || text.len() <= MAX && text.strip_prefix("*.").is_some_and(is_domain);
        if is_wildcard || text.parse::<HostName>().is_ok() {
            return Ok(Self(text.into()));
        }
        let example = "`shop.example.org` or `*.example.org`";
        Err(HostError::new(text, "host pattern", example))
    }
}

macro_rules! as_text {
    ($($kind:ident),*) => {$(
        impl TryFrom<String> for $kind {
            type Error = HostError;

            fn try_from(text: String) -> Result<Self, HostError> {
                text.parse()
            }
        }

        impl From<$kind> for String {
            fn from(value: $kind) -> Self {
                value.0
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}

as_text!(HostName, HostPattern);

text_schema!(
    HostName,
    "A DNS name in lower case, such as `shop.example.org`.",
    r"^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$",
    MAX
);

text_schema!(
    HostPattern,
    "A host name, `*.DOMAIN` for all names below a domain, or `*` for all names.",
    r"^(\*|(\*|[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)\.([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?)$",
    MAX
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_is_one_that_a_certificate_can_have() {
        for valid in ["shop.example.org", "xn--bcher-kva.example", "1.a"] {
            assert!(valid.parse::<HostName>().is_ok(), "{valid}");
        }
        let invalid = "localhost Shop.example a_b.example -a.example a..example a.example. 10.0.0.1 a.example:80 *.example";
        for text in invalid.split(' ').chain([""]) {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_wildcard_covers_whole_labels_below_its_domain() {
        let covers = |pattern: &str, host: &str| {
            let pattern: HostPattern = pattern.parse().unwrap();
            pattern.matches(&host.parse().unwrap())
        };
        assert!(covers("*.example.org", "a.b.example.org") && covers("*", "a.example"));
        assert!(!covers("*.example.org", "example.org") && !covers("*.example.org", "badexample.org"));
        assert!(covers("example.org", "example.org") && !covers("example.org", "www.example.org"));
        assert!("*example.org".parse::<HostPattern>().is_err() && "a.*.org".parse::<HostPattern>().is_err());
    }
}
