//! Parses the query parameters that filter and page: text, lists of enum values, and bounded numbers.

use std::{fmt::Display, ops::RangeInclusive};

use serde::de::{
    DeserializeOwned,
    value::{Error, StrDeserializer},
};

use crate::http::{
    Problem,
    params::{Params, refused},
};

/// The maximum length of `q`, in characters.
pub(crate) const MAX_TEXT: usize = 128;

/// The largest `offset`.
pub(crate) const MAX_OFFSET: usize = u32::MAX as usize;

/// The parameter `q`: text to look for, ignoring ASCII case. Empty text matches everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct TextFilter(String);

impl TextFilter {
    /// # Errors
    /// `invalid_parameter` if the text is too long.
    pub(crate) fn of(params: &Params) -> Result<Self, Problem> {
        let text = params.get("q").unwrap_or_default();
        if text.chars().count() > MAX_TEXT {
            return Err(refused(format!(
                "`q` is too long: use at most {MAX_TEXT} characters"
            )));
        }
        Ok(Self(text.trim().to_ascii_lowercase()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The text in lower case, like all names and ids.
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `text` contains the filter's text.
    pub(crate) fn is_in(&self, text: &str) -> bool {
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return text.to_ascii_lowercase().contains(self.as_str());
        }
        text.contains(self.as_str())
    }

    /// Whether `id` starts with the filter's text, which must include the prefix and two more characters, as in `a-x7`. Ids
    /// are random, so shorter text would match unrelated objects.
    pub(super) fn starts_id(&self, id: impl Display) -> bool {
        matches!(self.0.as_bytes(), [_, b'-', _, _, ..]) && id.to_string().starts_with(self.as_str())
    }
}

/// A parameter that lists accepted enum values, separated by commas. If it is absent, all values are accepted.
#[derive(Debug, Clone)]
pub(crate) struct AnyOf<T>(Vec<T>);

impl<T> Default for AnyOf<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: DeserializeOwned + PartialEq> AnyOf<T> {
    /// # Errors
    /// `invalid_parameter`, with the valid values.
    pub(crate) fn of(params: &Params, name: &str) -> Result<Self, Problem> {
        let mut values = Vec::new();
        for word in params.get(name).into_iter().flat_map(|list| list.split(',')) {
            // The error quotes the word.
            let word: String = word.chars().take(80).collect();
            let value = T::deserialize(StrDeserializer::<Error>::new(&word)).map_err(|error| {
                let error = error.to_string().replacen("variant", "value", 1);
                refused(format!("`{name}` has an {error}"))
            })?;
            if !values.contains(&value) {
                values.push(value);
            }
        }
        Ok(Self(values))
    }

    pub(crate) fn accepts(&self, value: &T) -> bool {
        self.0.is_empty() || self.0.contains(value)
    }
}

/// Parses a number within `range`.
pub(super) fn number(
    params: &Params,
    name: &str,
    range: RangeInclusive<usize>,
    default: usize,
) -> Result<usize, Problem> {
    let expected = format!("a number from {} to {}", range.start(), range.end());
    let number = params.parse(name, &expected)?.unwrap_or(default);
    if !range.contains(&number) {
        return Err(refused(format!("`{name}={number}` is not {expected}")));
    }
    Ok(number)
}
