//! The commands that open a stream into a container: `exec` and the latency test.

pub(super) mod echo;
pub(super) mod exec;
