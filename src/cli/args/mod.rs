//! Argument handling that commands share: names, namespaces, confirmation, lists, help and completion.

pub(super) mod completion;
pub(super) mod confirm;
pub(super) mod help;
pub(super) mod listing;
pub(super) mod names;
pub(super) mod prefix;
pub(super) mod removal;
mod unset;
