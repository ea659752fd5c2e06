//! Typed object ids.
//!
//! An id is 64 random bits chosen by the proposer (never by apply), shown as a one-letter prefix
//! and 13 base32 characters: `a-3xk…`. Among a million agents two ids meet with a probability of
//! about 3e-8; apply refuses the second one, and the client simply asks again.

use std::fmt;

use data_encoding::BASE32_NOPAD;

/// Why a text is not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {kind} id: expected `{prefix}-` and 13 characters of a-z and 2-7")]
pub struct IdError {
    text: String,
    kind: &'static str,
    prefix: &'static str,
}

fn encode(raw: u64) -> String {
    BASE32_NOPAD.encode(&raw.to_be_bytes()).to_ascii_lowercase()
}

fn decode(text: &str) -> Option<u64> {
    if text.len() != 13 || text.bytes().any(|b| b.is_ascii_uppercase()) {
        return None;
    }
    let bytes = BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes()).ok()?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// As the text of an id of this kind.
pub(crate) fn parse(text: &str, prefix: &'static str, kind: &'static str) -> Result<u64, IdError> {
    let rest = text.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('-'));
    rest.and_then(decode).ok_or_else(|| IdError {
        text: text.chars().take(64).collect(),
        kind,
        prefix,
    })
}

pub(crate) fn show(raw: u64, prefix: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "{prefix}-{}", encode(raw))
}

/// Makes the type of an object's id, beside the object: its prefix, and its kind with an article.
macro_rules! typed_id {
    ($(#[doc = $doc:literal])* $type:ident, $prefix:literal, $kind:literal) => {
        $(#[doc = $doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub u64);

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $crate::primitives::id::show(self.0, $prefix, f)
            }
        }

        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::IdError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $crate::primitives::id::parse(text, $prefix, $kind).map(Self)
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                if s.is_human_readable() { s.collect_str(self) } else { self.0.serialize(s) }
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                if d.is_human_readable() {
                    String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
                } else {
                    u64::deserialize(d).map(Self)
                }
            }
        }

        $crate::encoding::schema::text_schema!(
            $type, concat!($($doc),*), concat!("^", $prefix, "-[a-z2-7]{12}[acegikmoqsuwy246]$"), 15
        );
    };
}
pub(crate) use typed_id;

#[cfg(test)]
mod tests {
    use crate::AgentId;

    #[test]
    fn ids_survive_text_and_bytes() {
        for raw in [0, 1, u64::MAX, 0x0123_4567_89ab_cdef] {
            let id = AgentId(raw);
            assert_eq!(id.to_string().parse::<AgentId>(), Ok(id));
            assert_eq!(id.to_string().len(), 15);
            let json = serde_json::to_string(&id).unwrap();
            assert_eq!(serde_json::from_str::<AgentId>(&json).unwrap(), id);
            let bytes = postcard::to_vec(&id).unwrap();
            assert_eq!(postcard::from_bytes::<AgentId>(&bytes).unwrap(), id);
        }
    }

    #[test]
    fn foreign_texts_are_refused_with_the_kind() {
        for text in [
            "",
            "a-",
            "c-aaaaaaaaaaaaa",
            "a-aaaaaaaaaaaa",
            "a-AAAAAAAAAAAAA",
            "a-aaaaaaaaaaaa1",
            "a-aaaaaaaaaaaaz",
        ] {
            let error = text.parse::<AgentId>().unwrap_err();
            assert!(error.to_string().contains("an agent id"), "{error}");
        }
    }
}
