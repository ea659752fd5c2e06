//! Enforces a memory limit without a control group, by polling `/proc` from a thread of the shim.
//!
//! It counts the resident anonymous and shared memory of all the shim's descendants, and pages that they share only once.
//! Untouched address space and mapped files are not counted. Above the limit it kills the largest process, as the kernel
//! does. A program can exceed the limit between two polls.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{SigSet, Signal, kill},
    time::{ClockId, clock_gettime},
    unistd::{Gid, Pid, Uid, setfsgid, setfsuid},
};

use crate::process::stray;

/// The polling interval while usage grows, and the one that it backs off to otherwise.
const FAST: Duration = Duration::from_millis(10);
const SLOW: Duration = Duration::from_millis(250);

/// A pause is at least this many times the CPU time of the poll before it, up to [`MAX_PAUSE`].
const DUTY: u32 = 50;
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The time between the two measurements that must agree before a sum counts as over the limit.
const CONFIRM: Duration = Duration::from_millis(100);

/// Bytes by process id.
type Usage = BTreeMap<i32, u64>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemoryWatch {
    pub bytes: u64,
    /// A file whose length is the number of kills. Extending it works even when its file system is full.
    pub counter: PathBuf,
}

impl MemoryWatch {
    /// Watches the descendants of this process until it exits. Blocks all signals in the calling thread.
    pub(crate) fn start(self) -> io::Result<()> {
        // The new thread inherits the mask, and so does not take the shim's signals.
        SigSet::all().thread_block()?;
        thread::Builder::new().spawn(move || self.run()).map(drop)
    }

    /// Returns the number of processes that were killed.
    pub(super) fn kills(&self) -> u64 {
        fs::metadata(&self.counter).map_or(0, |file| file.len())
    }

    fn run(&self) {
        let cpu_time =
            || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from);
        let (mut interval, mut before) = (FAST, 0);
        loop {
            let started = cpu_time();
            let usage = measure(Pid::this(), resident);
            if let Some(pid) = self.victim(&usage) {
                self.kill(pid);
            }
            let now = total(&usage);
            let grows = now > before + self.bytes / 100;
            interval = if grows { FAST } else { SLOW.min(interval * 2) };
            before = now;
            thread::sleep((cpu_time().saturating_sub(started) * DUTY).clamp(interval, MAX_PAUSE));
        }
    }

    /// Returns the process to kill, if any. Resident sizes are cheap to read, but count a shared page for each process.
    fn victim(&self, resident: &Usage) -> Option<i32> {
        let largest = |usage: &Usage| usage.keys().copied().max_by_key(|pid| usage[pid]);
        if total(resident) <= self.bytes {
            return None;
        }
        if resident.values().any(|bytes| *bytes > self.bytes) {
            return largest(resident);
        }
        let first = measure(Pid::this(), proportional);
        if total(&first) <= self.bytes {
            return None;
        }
        // One measurement can count pages twice: it is not atomic, and a `vfork` child shows all of its parent's memory.
        thread::sleep(CONFIRM);
        let mut second = measure(Pid::this(), proportional);
        for (pid, bytes) in &mut second {
            *bytes = first.get(pid).map_or(0, |earlier| (*bytes).min(*earlier));
        }
        largest(&second).filter(|_| total(&second) > self.bytes)
    }

    fn kill(&self, pid: i32) {
        // Count first, because the shim exits with its program. A failure only makes the reason less precise.
        let counter = File::options().create(true).append(true).open(&self.counter);
        let _ = counter.and_then(|file| file.set_len(self.kills() + 1));
        // It may have exited already.
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

fn total(usage: &Usage) -> u64 {
    usage.values().sum()
}

/// The resident anonymous and shared memory of all descendants of `root`, in bytes.
pub(crate) fn resident_below(root: Pid) -> u64 {
    total(&measure(root, resident))
}

/// Measures each descendant of `root`. `size` gets its directory in `/proc` and the text of its `status`.
fn measure(root: Pid, size: fn(&Path, &str) -> u64) -> Usage {
    let (proc, mut usage) = (Path::new("/proc"), Usage::new());
    let read = |dir: PathBuf| {
        let status = fs::read(dir.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        field(&status, "RssAnon:").map(|_| size(&dir, &status))
    };
    stray::visit_descendants(proc, root.as_raw(), |pid| {
        let dir = proc.join(pid.to_string());
        // After the main thread has exited, only the other threads show the memory.
        let of_threads = || {
            fs::read_dir(dir.join("task"))
                .ok()?
                .flatten()
                .find_map(|task| read(task.path()))
        };
        usage.extend(read(dir.clone()).or_else(of_threads).map(|bytes| (pid, bytes)));
    });
    usage
}

fn resident(_: &Path, status: &str) -> u64 {
    let kib = |key| field(status, key).unwrap_or(0);
    (kib("RssAnon:") + kib("RssShmem:")) << 10
}

/// The proportional set size, or the resident size where the kernel does not show that.
fn proportional(dir: &Path, status: &str) -> u64 {
    let read = || {
        let id = |key| u32::try_from(field(status, key)?).ok();
        let (user, group) = (Uid::from_raw(id("Uid:")?), Gid::from_raw(id("Gid:")?));
        // Root has no `CAP_SYS_PTRACE` in a container, so only the process's own user can read this file.
        // The file system ids change for this thread only.
        let (own_group, own_user) = (setfsgid(group), setfsuid(user));
        let rollup = fs::read_to_string(dir.join("smaps_rollup"));
        setfsuid(own_user);
        setfsgid(own_group);
        let rollup = rollup.ok()?;
        let split = || Some(field(&rollup, "Pss_Anon:")? + field(&rollup, "Pss_Shmem:")?);
        // Older kernels show only the sum, which includes mapped files.
        Some(split().or_else(|| field(&rollup, "Pss:"))? << 10)
    };
    read().unwrap_or(u64::MAX).min(resident(dir, status))
}

/// The first number on the line that starts with `key`.
fn field(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace().next()?.parse().ok()
}
