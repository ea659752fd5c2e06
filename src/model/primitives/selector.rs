//! Selectors: which labels an object must have.

use std::{cmp::Ordering, fmt, str::FromStr};

use super::label::{LabelError, MAX_LABELS, check_key, check_value, shorten};

pub(super) const MAX_SELECTOR: usize = 32 * 1024;

/// What a term asks of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    Equals,
    Differs,
    Present,
    Absent,
    In,
    NotIn,
    AtLeast,
    AtMost,
    Above,
    Below,
}

/// One term of a selector, as places in the selector's text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Term {
    whole: Span,
    relation: Relation,
    key: Span,
    value: Span,
}

/// A part of a text: its first byte and its length. A selector is short enough for 16 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    at: u16,
    len: u16,
}

impl Span {
    /// Where `part` stands in `text`, of which it is a part.
    fn of(text: &str, part: &str) -> Result<Self, LabelError> {
        let at = part.as_ptr().addr().saturating_sub(text.as_ptr().addr());
        match (u16::try_from(at), u16::try_from(part.len())) {
            (Ok(at), Ok(len)) => Ok(Self { at, len }),
            _ => Err(too_long(text)),
        }
    }

    fn in_text(self, text: &str) -> &str {
        let at = usize::from(self.at);
        text.get(at..at + usize::from(self.len)).unwrap_or_default()
    }
}

fn too_long(text: &str) -> LabelError {
    LabelError::TooLong {
        size: text.len(),
        limit: MAX_SELECTOR,
    }
}

macro_rules! term_pattern {
    () => {
        r"\s*(!\s*[A-Za-z0-9._/-]+|[A-Za-z0-9._/-]+(\s*!?=[^,\x00-\x1f\x7f-\x9f]*|\s*[<>]=?\s*[0-9]{1,19}(\.[0-9]{1,19})*|\s+(not)?in\s*\([^()\x00-\x1f\x7f-\x9f]*\))?)\s*"
    };
}

/// A conjunction of label terms; the empty selector matches everything. It is parsed once, and keeps the
/// text as it was given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    text: Box<str>,
    terms: Box<[Term]>,
}

impl Selector {
    /// What texts are selectors, but for the lengths of keys and values.
    pub const PATTERN: &str = concat!(r"^\s*$|^", term_pattern!(), "(,", term_pattern!(), ")*$");

    /// Whether every term holds of what `value` gives for a key.
    pub fn holds<T: AsRef<str>>(&self, value: impl Fn(&str) -> Option<T>) -> bool {
        self.failing(value).is_none()
    }

    /// The first term that does not hold, as it was written.
    pub fn failing<T: AsRef<str>>(&self, value: impl Fn(&str) -> Option<T>) -> Option<&str> {
        self.failing_among(|_| true, value)
    }

    /// Like [`Self::failing`], but skips the terms whose key is not selected by `applies`.
    pub(crate) fn failing_among<T: AsRef<str>>(
        &self,
        applies: impl Fn(&str) -> bool,
        value: impl Fn(&str) -> Option<T>,
    ) -> Option<&str> {
        let holds = |term: &Term| {
            let found = value(term.key.in_text(&self.text));
            let (found, wanted) = (found.as_ref().map(T::as_ref), term.value.in_text(&self.text));
            let among = || wanted.split(',').any(|one| Some(one.trim()) == found);
            let order = || compare(found?, wanted);
            match term.relation {
                Relation::Equals => found == Some(wanted),
                Relation::Differs => found != Some(wanted),
                Relation::Present => found.is_some(),
                Relation::Absent => found.is_none(),
                Relation::In => among(),
                Relation::NotIn => !among(),
                Relation::AtLeast => order().is_some_and(Ordering::is_ge),
                Relation::AtMost => order().is_some_and(Ordering::is_le),
                Relation::Above => order().is_some_and(Ordering::is_gt),
                Relation::Below => order().is_some_and(Ordering::is_lt),
            }
        };
        let mut terms = self.terms.iter();
        let failing = terms.find(|term| !holds(term) && applies(term.key.in_text(&self.text)));
        failing.map(|term| term.whole.in_text(&self.text))
    }

    /// How many terms it has.
    pub fn len(&self) -> usize {
        self.terms.len()
    }

    /// The text it was parsed from.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it asks for nothing.
    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }
}

impl Term {
    /// Takes a term apart into its relation, its key and its value.
    fn parts(term: &str) -> Option<(Relation, &str, &str)> {
        use Relation as R;
        const OPERATORS: [(&str, Relation); 8] = [
            ("!=", R::Differs),
            ("=", R::Equals),
            (">=", R::AtLeast),
            ("<=", R::AtMost),
            (">", R::Above),
            ("<", R::Below),
            ("in", R::In),
            ("notin", R::NotIn),
        ];
        if let Some(key) = term.strip_prefix('!') {
            return Some((R::Absent, key, ""));
        }
        let Some(end) = term.find(|c: char| c.is_whitespace() || "!=<>".contains(c)) else {
            return Some((R::Present, term, ""));
        };
        let (key, rest) = term.split_at(end);
        let after = |(word, relation)| Some((relation, rest.trim_start().strip_prefix(word)?));
        let (relation, value) = OPERATORS.into_iter().find_map(after)?;
        let value = match relation {
            R::Equals => value.trim_start_matches('='),
            R::In | R::NotIn => {
                let set = value.trim().strip_prefix('(')?.strip_suffix(')');
                set.filter(|set| !set.contains(['(', ')']))?
            }
            R::AtLeast | R::AtMost | R::Above | R::Below => numbers(value.trim()).and(Some(value))?,
            R::Differs | R::Present | R::Absent => value,
        };
        Some((relation, key, value))
    }

    /// Reads `raw`, a part of `text`.
    fn parse(text: &str, raw: &str) -> Result<Self, LabelError> {
        let (relation, key, value) = Self::parts(raw.trim()).ok_or_else(|| LabelError::Term(shorten(raw)))?;
        let (key, value) = (key.trim(), value.trim());
        check_key(key).map_err(|_| LabelError::Term(shorten(raw)))?;
        // No label has such a value, so that the term would say nothing.
        check_value(key, value)?;
        let value = if value.is_empty() { &text[..0] } else { value };
        Ok(Self {
            whole: Span::of(text, raw.trim())?,
            relation,
            key: Span::of(text, key)?,
            value: Span::of(text, value)?,
        })
    }
}

impl FromStr for Selector {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        if text.len() > MAX_SELECTOR {
            return Err(too_long(text));
        }
        let terms = terms_of(text)
            .take(MAX_LABELS + 1)
            .map(|raw| Term::parse(text, raw))
            .collect::<Result<Box<[_]>, _>>()?;
        if terms.len() > MAX_LABELS {
            return Err(LabelError::TooMany(terms.len()));
        }
        let text = text.into();
        Ok(Self { text, terms })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The terms of a selector. The commas of a set do not end one.
fn terms_of(text: &str) -> impl Iterator<Item = &str> {
    let (mut in_set, mut in_value) = (false, false);
    text.split(move |character| {
        match character {
            // A value after `=` may hold brackets.
            '=' if !in_set => in_value = true,
            '(' if !in_value => in_set = true,
            ')' => in_set = false,
            ',' if !in_set => {
                in_value = false;
                return true;
            }
            _ => {}
        }
        false
    })
}

/// The numbers of `8` or `3.11.7`.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let number = |part: &str| part.parse().ok().filter(|_| !part.starts_with('+'));
    text.split('.').map(number).collect()
}

/// Compares whole numbers or versions, as far as `wanted` goes: `3.11.7` equals `3.11`.
fn compare(found: &str, wanted: &str) -> Option<Ordering> {
    let (mut found, wanted) = (numbers(found)?, numbers(wanted)?);
    found.resize(wanted.len(), 0);
    Some(found.cmp(&wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_and_numbers_are_asked_for() {
        let labels = [("zone", "b"), ("python", "3.9.2"), ("gpu", "2"), ("odd", "(x")];
        let value = |key: &str| {
            labels
                .iter()
                .find(|(known, _)| *known == key)
                .map(|(_, value)| *value)
        };
        for (text, holds) in [
            ("zone in (a, b),gpu", true),
            ("zone in (a,c)", false),
            ("rack in (a)", false),
            ("zone notin (a,b)", false),
            ("rack notin (a)", true),
            ("gpu>=2,gpu<=2,gpu>1,gpu<10", true),
            ("gpu>2", false),
            ("python>=3.10", false),
            ("python<=3.9", true),
            ("zone>=0", false),
            ("odd=(x,gpu", true),
        ] {
            assert_eq!(text.parse::<Selector>().unwrap().holds(value), holds, "{text}");
        }
        let several: Selector = "gpu, zone in (a, c) ,rack".parse().unwrap();
        assert_eq!(several.failing(value), Some("zone in (a, c)"));
        for text in [
            "zone in (a",
            "zone in a",
            "zone in (a) b",
            "gpu>=x",
            "gpu>",
            ">1",
            "!a=b",
        ] {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }
}
