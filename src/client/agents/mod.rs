//! Client methods for agents and secrets.

pub(super) mod calls;
pub(super) mod updates;
