//! Bundles in a container: downloads them once, unpacks them read-only, and deletes those that are no longer needed.

pub(super) mod cache;
mod copy;
mod download;
mod kept_files;
pub(super) mod provide;
