//! The protocols of streams into containers: logs, `exec` and proxied calls.

pub(super) mod exec;
pub(super) mod output;
#[cfg(feature = "program")]
mod output_start;
pub(super) mod proxy;
pub(super) mod stream;
