//! The files that follow a replica besides its state directory: what it writes beside its code, its home, and its volumes.
//!
//! ```text
//! on the disk                  in a save
//! ENTRY/state/                 the top directory
//! ENTRY/files/                 .quorate-files/
//!     code/                        only what differs from the bundle; see `index`
//!     code.index                   a description of that bundle
//!     home/
//!     replaced/GENERATION/         the replica's versions of the files that a deploy has replaced
//!     checkpoint                   what the program has stored through the local API
//! a volume's mount point       .quorate-volume.NAME/
//! ```
//!
//! All of them are in one save, so they go back to the same moment. A spec that keeps no files leaves `.quorate-files` in its state
//! directory, where a later one finds it again.
//!
//! [`layout`] prepares the directories before a start, and [`scope`] tells a save what to read.

pub(super) mod carry;
mod dir;
pub(super) mod index;
pub(super) mod layout;
mod listed;
pub(super) mod local_checkpoint;
mod merge;
pub(super) mod scope;
pub(super) mod volumes;

/// The directory beside the state directory, and its name in a save.
pub(super) const FILES: &str = "files";
pub(super) const SAVED_FILES: &str = ".quorate-files";

pub(super) const CODE: &str = "code";
pub(super) const HOME: &str = "home";
const REPLACED: &str = "replaced";
