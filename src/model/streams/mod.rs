//! The protocols of streams into containers: logs, `exec` and proxied calls.

pub(super) mod exec;
pub(super) mod output;
mod output_start;
pub(super) mod proxy;
pub(super) mod stream;
