//! Kinds of objects as texts, and sets of them.

use std::{fmt, str::FromStr};

use crate::ObjectKind;

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A text that is the word for no kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown kind of object")]
pub struct ObjectKindError;

impl FromStr for ObjectKind {
    type Err = ObjectKindError;

    fn from_str(text: &str) -> Result<Self, ObjectKindError> {
        let mut all = Self::ALL.into_iter();
        all.find(|kind| kind.as_str() == text).ok_or(ObjectKindError)
    }
}

/// Some kinds of objects: those whose tables changed, or those that somebody watches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tables(u16);

const _: () = assert!(ObjectKind::ALL.len() <= u16::BITS as usize);

impl Tables {
    /// All of them.
    pub const ALL: Self = Self::of(&ObjectKind::ALL);
    /// All but configs. Those are written often and concern only their readers.
    pub const OBJECTS: Self = Self(Self::ALL.0 & !Self::of(&[ObjectKind::Config]).0);

    /// The tables of these kinds.
    pub const fn of(kinds: &[ObjectKind]) -> Self {
        let mut tables = Self(0);
        let mut at = 0;
        while at < kinds.len() {
            tables = tables.and(kinds[at]);
            at += 1;
        }
        tables
    }

    /// These, and that of `kind`.
    #[must_use]
    pub const fn and(self, kind: ObjectKind) -> Self {
        Self(self.0 | (1 << kind as u16))
    }

    /// Whether `kind` is one of them.
    pub const fn has(self, kind: ObjectKind) -> bool {
        self.0 & (1 << kind as u16) != 0
    }

    /// Whether some table is in both sets.
    pub const fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The kinds, in their order.
    pub fn kinds(self) -> impl Iterator<Item = ObjectKind> {
        ObjectKind::ALL.into_iter().filter(move |kind| self.has(*kind))
    }
}

impl FromIterator<ObjectKind> for Tables {
    fn from_iter<I: IntoIterator<Item = ObjectKind>>(kinds: I) -> Self {
        kinds.into_iter().fold(Self::default(), Self::and)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_place_its_word_and_its_table() {
        for (at, kind) in ObjectKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, at, "{kind}");
            assert_eq!(kind.to_string().parse(), Ok(kind));
            assert!(kind.plural().starts_with(kind.as_str()) && kind.plural().ends_with('s'));
            let alone = Tables::of(&[kind]);
            assert_eq!(alone.kinds().collect::<Vec<_>>(), [kind]);
            assert_eq!(alone.meets(Tables::OBJECTS), kind != ObjectKind::Config);
        }
        assert_eq!(Tables::ALL.kinds().collect::<Vec<_>>(), ObjectKind::ALL);
        assert_eq!("containers".parse::<ObjectKind>(), Err(ObjectKindError));
    }
}
