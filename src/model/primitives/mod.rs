//! Small value types that the whole data model uses: ids, names, labels, selectors, timestamps and sanitized text.

pub(super) mod error_chain;
pub(super) mod id;
pub(super) mod label;
pub(super) mod name;
pub(super) mod name_pattern;
pub(super) mod object;
pub(super) mod precondition;
pub(super) mod selector;
pub(super) mod suggestion;
pub mod text;
pub(super) mod time;
