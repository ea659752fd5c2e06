//! Stops an agent's processes while its state directory is copied. The shim keeps running, so it can still kill them.
//!
//! Parents stop before their children and continue after them, so a shell never sees one of its jobs as stopped. A process that
//! the program has stopped gets neither signal.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    files::changes::threads::{thread_state, threads},
    process::stray::visit_descendants,
};

/// How long the processes may take to finish their system calls.
const STOPS_WITHIN: Duration = Duration::from_secs(5);

/// Stopped processes, parents first. They continue when this is dropped.
#[derive(Debug)]
pub(crate) struct Frozen(Vec<i32>);

impl Frozen {
    /// Stops all descendants of the shims, and waits until none of their threads runs. Blocks.
    ///
    /// # Errors
    /// When they do not stop in time.
    pub(crate) fn new(shims: &[i32]) -> Result<Self, String> {
        let (mut frozen, began) = (Self(Vec::new()), Instant::now());
        let (mut signalled, mut stopped) = (BTreeSet::new(), BTreeSet::from_iter(shims.iter().copied()));
        loop {
            let (mut is_quiet, progress) = (true, signalled.len() + stopped.len());
            let mut visit = |pid| {
                // This comes first, so that the program's own signal is seen either as pending or by its effect.
                let is_stopping = !signalled.contains(&pid) && has_pending_stop(pid);
                if has_stopped(pid) {
                    // One more pass follows each process that stops, because it may have started another.
                    is_quiet &= !stopped.insert(pid);
                    return;
                }
                is_quiet = false;
                if !is_stopping && parent(pid).is_none_or(|parent| stopped.contains(&parent)) {
                    frozen.0.extend(signalled.insert(pid).then_some(pid));
                    // It may have exited.
                    let _ = kill(Pid::from_raw(pid), Signal::SIGSTOP);
                }
            };
            shims
                .iter()
                .for_each(|shim| visit_descendants(Path::new("/proc"), *shim, &mut visit));
            if is_quiet {
                return Ok(frozen);
            }
            if began.elapsed() > STOPS_WITHIN {
                return Err(format!(
                    "the agent's processes did not pause within {STOPS_WITHIN:?}"
                ));
            }
            // A process usually stops within microseconds, and the others are already waiting for it.
            if progress == signalled.len() + stopped.len() {
                thread::sleep(Duration::from_micros(50) + began.elapsed() / 16);
            }
        }
    }

    /// Continues the descendants of a shim, which a runner that was killed during a copy may have left stopped. Blocks.
    pub(crate) fn thaw(shim: i32) {
        let mut frozen = Self(Vec::new());
        visit_descendants(Path::new("/proc"), shim, |pid| {
            frozen.0.extend(has_stopped(pid).then_some(pid));
        });
        // A pause begins and ends with the shim's own children. If those run, the program has stopped the others.
        if !frozen.0.iter().any(|pid| parent(*pid) == Some(shim)) {
            frozen.0.clear();
        }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for pid in self.0.iter().rev() {
            // It may have been killed.
            let _ = kill(Pid::from_raw(*pid), Signal::SIGCONT);
        }
    }
}

/// The parent of a process, unless the process has exited.
fn parent(pid: i32) -> Option<i32> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit(|byte| *byte == b')').next()?;
    std::str::from_utf8(fields)
        .ok()?
        .split_whitespace()
        .nth(1)?
        .parse()
        .ok()
}

/// Whether all threads of a process are stopped or have exited.
fn has_stopped(pid: i32) -> bool {
    threads(format!("/proc/{pid}").as_ref())
        .all(|thread| thread_state(&thread).is_none_or(|state| b"TtZX".contains(&state)))
}

/// Whether a process has been sent SIGSTOP, and has not acted on it yet.
fn has_pending_stop(pid: i32) -> bool {
    let status = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask >> (Signal::SIGSTOP as u32 - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        os::unix::process::CommandExt,
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn frozen_processes_write_nothing_until_they_are_released() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "(while :; do echo >>out; done) & wait"]);
        let mut shim = command.current_dir(dir.path()).process_group(0).spawn().unwrap();
        let written = || fs::metadata(dir.path().join("out")).map_or(0, |found| found.len());
        let grows_beyond = |size| {
            (0..6_000).any(|_| {
                thread::sleep(Duration::from_millis(10));
                written() > size
            })
        };
        let pid = shim.id().cast_signed();
        let has_started = grows_beyond(0);
        let frozen = Frozen::new(&[pid]);
        let size = written();
        thread::sleep(Duration::from_millis(100));
        let stood_still = frozen.is_ok() && written() == size;
        // As after the death of the runner.
        std::mem::forget(frozen);
        Frozen::thaw(pid);
        let continued = grows_beyond(size);
        kill(Pid::from_raw(-pid), Signal::SIGKILL).unwrap();
        shim.wait().unwrap();
        assert_eq!([has_started, stood_still, continued], [true; 3]);
    }

    #[test]
    fn a_child_that_the_program_has_stopped_stays_stopped() {
        let program = "import os, signal, sys\nchild = os.fork() or os.execvp('sleep', ['sleep', '60'])\n\
            os.kill(child, signal.SIGSTOP)\nos.waitpid(child, os.WUNTRACED)\nprint(flush=True)\nsys.stdin.read()\n\
            print(os.waitpid(child, os.WCONTINUED | os.WNOHANG)[0])\nos.kill(child, signal.SIGKILL)";
        let mut command = Command::new("sh");
        command
            .args(["-c", "python3 -c \"$0\"; true", program])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut shim = command.spawn().unwrap();
        shim.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        drop(Frozen::new(&[shim.id().cast_signed()]).unwrap());
        Frozen::thaw(shim.id().cast_signed());
        assert_eq!(shim.wait_with_output().unwrap().stdout, b"0\n");
    }

    #[test]
    fn a_parent_never_sees_its_child_as_stopped() {
        let watch = "import os\nchild = os.fork() or os.execvp('cat', ['cat'])\nprint(flush=True)\n\
            print(os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1]))";
        let mut command = Command::new("sh");
        command
            .args(["-c", "python3 -c \"$0\"; true", watch])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut shim = command.spawn().unwrap();
        shim.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        for _ in 0..200 {
            drop(Frozen::new(&[shim.id().cast_signed()]).unwrap());
        }
        assert_eq!(shim.wait_with_output().unwrap().stdout, b"False\n");
    }
}
