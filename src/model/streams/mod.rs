//! The protocols of streams into containers: logs, `exec` and proxied calls.

pub(super) mod exec;
pub(super) mod output;
pub(super) mod proxy;
pub(super) mod stream;
