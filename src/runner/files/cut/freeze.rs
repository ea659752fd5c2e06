//! Stops an agent's processes while its state directory is copied. The shim keeps running, so it can still kill them.
//!
//! Parents stop before their children and continue after them, so a shell never sees one of its jobs as stopped.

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

use crate::process::stray::visit_descendants;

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
                if signalled.contains(&pid) && has_stopped(pid) {
                    // One more pass follows each process that stops, because it may have started another.
                    is_quiet &= !stopped.insert(pid);
                    return;
                }
                is_quiet = false;
                if parent(pid).is_none_or(|parent| stopped.contains(&parent)) {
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
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    threads.into_iter().flatten().flatten().all(|thread| {
        let stat = fs::read(thread.path().join("stat")).unwrap_or_default();
        // The state follows the program's name, which is in parentheses and may contain any byte.
        let state = stat
            .rsplit(|byte| *byte == b')')
            .next()
            .and_then(|rest| rest.get(1));
        state.is_none_or(|state| b"TtZX".contains(state))
    })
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
