//! Chooses which of an agent's processes receive a signal.
//!
//! Errors of `kill` are ignored: the process has just exited.

use std::{fs, path::Path};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpgid, getpid},
};

use crate::{
    model::{AgentSpec, ProcessSignal},
    process::stray,
};

/// The variable in a spec's `env` that selects the [`Scope`]. Unlike a field, it can be set before a cluster is upgraded.
const VARIABLE: &str = "QUORATE_SIGNALS";

const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

/// The most processes that are examined in one search for a handler.
const MAX_SEARCHED: usize = 64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The stop signal goes to the process group, and the others to the main process.
    #[default]
    Mixed,
    /// All signals go to the process group.
    Group,
    /// All signals go to the main process.
    Main,
}

impl Scope {
    /// # Errors
    /// When the spec has an unknown value.
    pub fn of(spec: &AgentSpec) -> Result<Self, String> {
        match spec.env.get(VARIABLE).map(String::as_str) {
            None | Some("") => Ok(Self::Mixed),
            Some("group") => Ok(Self::Group),
            Some("main") => Ok(Self::Main),
            Some(_) => Err(format!("{VARIABLE} in `env` must be `group` or `main`")),
        }
    }
}

pub(crate) fn os_signal(signal: ProcessSignal) -> Signal {
    match signal {
        ProcessSignal::Term => Signal::SIGTERM,
        ProcessSignal::Int => Signal::SIGINT,
        ProcessSignal::Hup => Signal::SIGHUP,
        ProcessSignal::Quit => Signal::SIGQUIT,
        ProcessSignal::Usr1 => Signal::SIGUSR1,
    }
}

/// Signals the program's process group, which has the shim's id.
pub(super) fn to_group(signal: Signal) {
    let _ = killpg(getpid(), signal);
}

pub(super) fn to_process(pid: Pid, signal: Signal) {
    let _ = kill(pid, signal);
}

/// Signals a process that [`to_group`] does not reach.
pub(super) fn to_process_if_detached(pid: Pid, signal: Signal) {
    if getpgid(Some(pid)).is_ok_and(|group| group != getpid()) {
        to_process(pid, signal);
    }
}

/// Signals all descendants that [`to_group`] does not reach.
pub(super) fn to_detached(signal: Signal) {
    stray::visit_descendants(Path::new("/proc"), getpid().as_raw(), |pid| {
        to_process_if_detached(Pid::from_raw(pid), signal);
    });
}

/// Signals the main process if it has a handler. With `descend`, a shell without one is taken for a start script, and its
/// children take its place. Returns whether any process was signalled.
pub(super) fn to_handlers(main: Pid, signal: Signal, descend: bool) -> bool {
    let (mut candidates, mut sent) = (vec![main.as_raw()], false);
    for _ in 0..MAX_SEARCHED {
        let Some(pid) = candidates.pop() else { break };
        let is_script = descend && is_shell(pid);
        // With an EXIT trap, bash catches every fatal signal only to clean up and die. No script traps SIGSYS itself.
        let only_cleans_up = is_script && has_handler(pid, Signal::SIGSYS);
        if has_handler(pid, signal) && !only_cleans_up {
            to_process(Pid::from_raw(pid), signal);
            sent = true;
        } else if is_script {
            candidates.extend(stray::children(Path::new("/proc"), pid));
        }
    }
    sent
}

fn has_handler(pid: i32, signal: Signal) -> bool {
    read_proc(pid, "status")
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok())
        .is_some_and(|mask| mask & (1 << (signal as u32 - 1)) != 0)
}

fn is_shell(pid: i32) -> bool {
    let command_line = read_proc(pid, "cmdline");
    let program = Path::new(command_line.split('\0').next().unwrap_or_default());
    SHELLS.iter().any(|shell| program.ends_with(shell))
}

fn read_proc(pid: i32, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default()).into_owned()
}
