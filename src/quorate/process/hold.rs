//! `quorate hold-container`: the first process of a container that was created for agents with an `image`.
//!
//! It keeps the container running, and reaps the orphans that the kernel gives to process 1. The kernel kills all other processes
//! when it exits, so on a stop signal it first lets the runner stop the agents.

use std::{fs, thread::sleep, time::Duration};

use nix::{
    sys::{
        signal::{SigSet, Signal, kill},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::{Pid, getpid},
};

use super::end;
pub use crate::model::HOLD_SUBCOMMAND as SUBCOMMAND;

const POLL: Duration = Duration::from_millis(50);

/// How many polls the runner gets. It kills its agents after 8 s, and Docker usually kills the container after 10 s.
const POLLS: u32 = 400;

/// Waits for SIGTERM or SIGINT, and returns the exit code. Call it before any thread is started.
pub fn run() -> u8 {
    let signals = SigSet::from_iter([Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT]);
    if signals.thread_block().is_err() {
        return end::FAILED;
    }
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => reap(),
            Ok(_) => break,
            Err(_) => return end::FAILED,
        }
    }
    // Any other process would see runners that are not its container's.
    if getpid().as_raw() == 1 {
        stop_runners();
    }
    end::OK
}

fn reap() {
    while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|one| one != WaitStatus::StillAlive) {}
}

fn stop_runners() {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| Some(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)));
    let runners: Vec<_> = all
        .filter(|pid| is_runner(*pid) && kill(*pid, Signal::SIGTERM).is_ok())
        .collect();
    for _ in 0..POLLS {
        if !runners.iter().any(|pid| is_runner(*pid)) {
            return;
        }
        sleep(POLL);
        reap();
    }
}

/// A process that has exited has no command line.
fn is_runner(pid: Pid) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut words = line.split(|byte| *byte == 0);
    words.next().is_some_and(|program| program.ends_with(b"/quorate")) && words.next() == Some(&b"runner"[..])
}
