//! Adopts a running container: copies the runner binary into it, starts the runner, and verifies which container a runner is in.

pub mod adopt;
pub(super) mod archive;
mod firewall;
pub(super) mod holder;
pub(super) mod inside;
mod install_dir;
pub(super) mod pending_proofs;
pub(super) mod program;
pub(super) mod proof;
mod resident;
