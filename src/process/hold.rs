//! `quorate hold-container`: the first process of a container that was created for agents with an `image`.
//!
//! It keeps the container running, reaps the orphans that the kernel gives to process 1, and exits on a stop signal.

use nix::sys::{
    signal::{SigSet, Signal},
    wait::{WaitPidFlag, WaitStatus, waitpid},
};

use super::end;
pub use crate::model::HOLD_SUBCOMMAND as SUBCOMMAND;

/// Waits for SIGTERM or SIGINT, and returns the exit code. Call it before any thread is started.
pub fn run() -> u8 {
    let signals = SigSet::from_iter([Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT]);
    if signals.thread_block().is_err() {
        return end::FAILED;
    }
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => {
                while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|one| one != WaitStatus::StillAlive)
                {
                }
            }
            Ok(_) => return end::OK,
            Err(_) => return end::FAILED,
        }
    }
}
