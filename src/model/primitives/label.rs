//! Labels: key-value pairs on objects.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ObjectBuilder, RefOr, Schema, schema::Type},
};

use super::text::{is_plain, plain_pattern};

pub(super) const MAX_LABELS: usize = 256;
const MAX_KEY: usize = 128;
const MAX_VALUE: usize = 256;
/// Of all keys and values of an object together.
const MAX_BYTES: usize = 24 * 1024;

/// What the keys of labels begin with that mean something to Quorate itself, or to who places agents by what can be
/// trusted: a runner's own word for such a label does not count.
pub const OWN_PREFIX: &str = "quorate.";

/// Why labels or a selector are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// An object has too many labels, or a selector has too many terms. The limit is the same for both.
    #[error("too many labels or selector terms: {0}, at most {MAX_LABELS}")]
    TooMany(usize),
    /// More bytes than the labels of an object may take together.
    #[error("the labels are too large: {0} bytes in total, at most {MAX_BYTES}")]
    TooLarge(usize),
    /// A key outside the rule.
    #[error(
        "`{0}` is not a label key: use 1 to {MAX_KEY} characters of A-Z, a-z, 0-9, `.`, `_`, `-` and `/`"
    )]
    Key(String),
    /// A value outside the rule.
    #[error("the value of label `{0}` is invalid: use at most {MAX_VALUE} bytes and no control characters")]
    Value(String),
    /// A selector term of no known form.
    #[error(
        "`{0}` is not a selector term: write `key=value`, `key!=value`, `key`, `!key`, `key in (a,b)`, `key notin (a,b)` or `key>=1`, joined by commas"
    )]
    Term(String),
    /// A selector that is longer than one may be.
    #[error("the selector is too long: {size} bytes, at most {limit}")]
    TooLong {
        /// Its bytes.
        size: usize,
        /// The bound.
        limit: usize,
    },
}

/// Key-value pairs attached to an object; bounded in number and size. Copies share them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels(Option<Arc<BTreeMap<String, String>>>);

pub(super) fn shorten(text: &str) -> String {
    text.chars().take(80).collect()
}

pub(crate) fn check_key(key: &str) -> Result<(), LabelError> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'/');
    if key.is_empty() || key.len() > MAX_KEY || !key.bytes().all(allowed) {
        return Err(LabelError::Key(shorten(key)));
    }
    Ok(())
}

pub(super) fn check_value(key: &str, value: &str) -> Result<(), LabelError> {
    if value.len() > MAX_VALUE || !is_plain(value) {
        return Err(LabelError::Value(shorten(key)));
    }
    Ok(())
}

impl Labels {
    /// Checks and takes the pairs.
    ///
    /// # Errors
    /// [`LabelError`] when there are too many, or one is outside the rule.
    pub fn new(pairs: BTreeMap<String, String>) -> Result<Self, LabelError> {
        if pairs.len() > MAX_LABELS {
            return Err(LabelError::TooMany(pairs.len()));
        }
        for (key, value) in &pairs {
            check_key(key)?;
            check_value(key, value)?;
        }
        let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > MAX_BYTES {
            return Err(LabelError::TooLarge(bytes));
        }
        Ok(Self::of(pairs))
    }

    /// Takes what is within the rule, and says how many it leaves: for labels that others chose (an image's,
    /// say), where refusing the object would help nobody. Those that mean something here come first, the
    /// others by key.
    pub fn lenient(pairs: impl IntoIterator<Item = (String, String)>) -> (Self, u32) {
        let mut pairs: Vec<_> = pairs.into_iter().collect();
        let rank = |(key, _): &(String, String)| !key.starts_with(OWN_PREFIX);
        pairs.sort_unstable_by(|one, other| (rank(one), &one.0).cmp(&(rank(other), &other.0)));
        let (mut kept, mut left_out, mut room) = (BTreeMap::new(), 0, MAX_BYTES);
        for (key, value) in pairs {
            let size = key.len() + value.len();
            let fits = kept.len() < MAX_LABELS && size <= room;
            if fits && check_key(&key).is_ok() && check_value(&key, &value).is_ok() {
                room -= size;
                kept.insert(key, value);
            } else {
                left_out += 1;
            }
        }
        (Self::of(kept), left_out)
    }

    /// Without those that mean something here, which are not for everybody to set.
    #[must_use]
    pub fn without_own(&self) -> Self {
        let own = |key: &str| key.starts_with(OWN_PREFIX);
        if !self.iter().any(|(key, _)| own(key)) {
            return self.clone();
        }
        let others = self.iter().filter(|(key, _)| !own(key));
        Self::of(
            others
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    fn of(pairs: BTreeMap<String, String>) -> Self {
        Self((!pairs.is_empty()).then(|| Arc::new(pairs)))
    }

    fn pairs(&self) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.0.as_deref().unwrap_or(&NONE)
    }

    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.pairs().get(key).map(String::as_str)
    }

    /// All pairs, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs().iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Whether there is no label.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        self.pairs().serialize(s)
    }
}

impl PartialSchema for Labels {
    fn schema() -> RefOr<Schema> {
        let text = |longest| {
            ObjectBuilder::new()
                .schema_type(Type::String)
                .max_length(Some(longest))
        };
        let key = text(MAX_KEY)
            .min_length(Some(1))
            .pattern(Some("^[A-Za-z0-9._/-]+$"));
        ObjectBuilder::new()
            .description(Some("Labels, as key-value pairs."))
            .property_names(Some(key.build()))
            .additional_properties(Some(text(MAX_VALUE).pattern(Some(plain_pattern()))))
            .max_properties(Some(MAX_LABELS))
            .into()
    }
}

impl ToSchema for Labels {}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Self::new(BTreeMap::deserialize(d)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
#[path = "label_tests.rs"]
mod tests;
