//! The wording of stored reasons (texts that explain a status or an event) that differs between cluster versions.
//!
//! The state machine stores reasons in objects and events, so their text is replicated state. During a rolling upgrade, old and
//! new managers apply the same log and must store the same bytes. Each reworded reason is therefore a row in a table, with
//! its current text and the text of cluster version 1. Never edit a version 1 text.
//!
//! Finalizing an upgrade does not rewrite stored reasons: code that compares one with a new text must expect either wording.
//!
//! Reasons that are the same in all versions stay where they are used. So do rejections. The idempotency cache stores
//! their text, so during an upgrade a replayed error may be worded differently by each manager. Its code is the same, and no decision
//! depends on the text: the cache is limited by age and count, not by size.

use super::State;

/// Selects the wording of stored reasons. Each row of the tables is a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reasons {
    /// The wording of cluster version 1.
    V1,
    /// The wording from cluster version 2 on.
    Current,
}

impl State {
    /// The wording that apply must use at this cluster version.
    pub(super) fn reasons(&self) -> Reasons {
        if self.is_v2() {
            Reasons::Current
        } else {
            Reasons::V1
        }
    }
}

/// Defines a method of [`Reasons`] for each row `name(arguments) "current text", v1 "version 1 text";`.
///
/// A method without arguments returns a `&'static str`. One with arguments returns a `String`, and both texts must use them all.
macro_rules! reasons {
    (@method $name:ident() $current:literal, $v1:literal) => {
        pub(crate) fn $name(self) -> &'static str {
            match self {
                Self::V1 => $v1,
                Self::Current => $current,
            }
        }
    };
    (@method $name:ident($($arg:ident),+) $current:literal, $v1:literal) => {
        pub(crate) fn $name(self, $($arg: impl std::fmt::Display),+) -> String {
            match self {
                Self::V1 => format!($v1, $($arg = $arg),+),
                Self::Current => format!($current, $($arg = $arg),+),
            }
        }
    };
    ($($name:ident($($arg:ident),*) $current:literal, v1 $v1:literal;)+) => {
        impl $crate::reasons::Reasons {
            $(reasons! { @method $name($($arg),*) $current, $v1 })+
        }
    };
}

// Declared after the macro, which they use.
mod agents;
mod containers;
