//! The operating system processes of agents: starting them under a shim (a small parent process), capturing their output and
//! killing leftover child processes.

pub mod exec;
pub(super) mod handle;
pub(super) mod output;
pub(super) mod program;
pub(super) mod shim;
pub(super) mod shim_link;
pub(super) mod shims;
mod start_errors;
pub(super) mod status;
pub(super) mod stray;
