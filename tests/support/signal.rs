//! Signals for the processes that tests start.

use std::process::Child;

use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid},
    },
    unistd::Pid,
};

/// Sends a signal. After SIGSTOP, it waits until every thread of the child has stopped.
///
/// The kernel gives SIGSTOP to one thread, and the others go on until that one gets a processor. On a busy machine,
/// that is long enough for a follower to acknowledge a write.
pub fn send(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
    kill(pid, signal).unwrap();
    if signal == Signal::SIGSTOP {
        // A child that has ended never stops. Its status is left for its owner.
        let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        assert_eq!(waitid(Id::Pid(pid), flags), Ok(WaitStatus::Stopped(pid, signal)));
    }
}
