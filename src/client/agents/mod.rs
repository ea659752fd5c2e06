//! Client methods for agents and secrets.

pub(super) mod calls;
mod emergency;
pub(super) mod keys;
pub(super) mod updates;
