//! Client methods that open a stream into a container: `exec` and port forwarding.

pub(super) mod exec;
mod forward;
pub(super) mod relay;
