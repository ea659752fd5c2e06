//! Bundles in a container: downloads them once, unpacks them read-only, and deletes those that are no longer needed.

pub(super) mod cache;
pub(super) mod copy;
mod download;
pub(super) mod kept_files;
pub(super) mod provide;
