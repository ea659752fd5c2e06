//! Bundles in a container: downloads them once, unpacks them read-only, and deletes those that are no longer needed.

mod access;
pub(super) mod cache;
pub(super) mod code;
pub(super) mod copy;
mod download;
pub(super) mod kept_files;
pub(super) mod provide;
mod venv;
