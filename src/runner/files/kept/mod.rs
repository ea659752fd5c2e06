//! The files that follow a replica besides its state directory: what it writes beside its code or into its image, its home, and its volumes.
//!
//! ```text
//! on the disk                  in a save
//! ENTRY/state/                 the top directory
//! ENTRY/files/                 .quorate-files/
//!     code/                        only what differs from the bundle; see `index`
//!     code.index                   a description of that bundle
//!     image/code.index             a description of the image's files; see `image`
//!     home/
//!     replaced/GENERATION/         the replica's versions of the files that a deploy has replaced
//!     checkpoint                   what the program has stored through the local API
//! the container's WORKDIR      .quorate-image.workdir/, with only what differs from the image
//! another such directory       .quorate-image.PATH/
//! a volume's mount point       .quorate-volume.NAME/
//! ```
//!
//! All of them are in one save, so they go back to the same moment. A spec that keeps no files leaves `.quorate-files` in its state
//! directory, where a later one finds it again.
//!
//! [`scope`] tells a save what to read, and `layout` prepares these directories before a start.

pub(crate) mod image;
pub(crate) mod index;
pub(crate) mod listed;
pub(crate) mod local_checkpoint;
pub(crate) mod logs;
pub(crate) mod scope;
pub(crate) mod volumes;
pub(crate) mod written;

/// The directory beside the state directory, and its name in a save.
pub(crate) const FILES: &str = "files";
pub(crate) const SAVED_FILES: &str = ".quorate-files";

pub(crate) const CODE: &str = "code";
pub(crate) const HOME: &str = "home";
pub(crate) const REPLACED: &str = "replaced";

/// Exists beside `files` once the code has the bundle's files too. It is in no save.
pub(crate) const COMPLETE: &str = "code.complete";
