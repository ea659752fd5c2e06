//! Finds the files that an agent's processes can change without an inotify event: through a shared mapping, AIO or io_uring.
//!
//! It reads [`/proc/PID/maps`](https://man7.org/linux/man-pages/man5/proc_pid_maps.5.html) and `/proc/PID/fd`. Files are identified by
//! their inode numbers, because they may have been renamed or have several names.

use std::{collections::BTreeSet, fs, io, os::unix::fs::MetadataExt, path::Path};

use nix::{
    sys::time::TimeSpec,
    time::clock_getcpuclockid,
    unistd::{Pid, setfsgid, setfsuid},
};

use crate::{
    model::KEPT_FILES_ROOT,
    process::{exec, stray::visit_descendants},
};

/// How the processes of an agent use its state directory.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The files that may change at any time, without an event or a new timestamp.
    pub silent: BTreeSet<u64>,
    /// The files that could be mapped for a moment. The first write through a new mapping changes their timestamps.
    pub open: BTreeSet<u64>,
    /// Whether a process cannot be inspected, so that any file may be silent.
    pub is_unknown: bool,
    shims: Vec<i32>,
    /// The processor time of each process, from just before it was inspected.
    clocks: Vec<(i32, Option<TimeSpec>)>,
}

impl Usage {
    /// Inspects the descendants of the shims again. `roots` are the canonical paths of the saved directories. Blocks.
    pub(crate) fn renew(&self, roots: &[&Path], shims: Vec<i32>) -> Self {
        let mut usage = Self::default();
        let (mut processes, mut seen) = (shims.clone(), BTreeSet::new());
        // The processes are usually those of the last inspection, and then one walk is enough.
        processes.extend(self.clocks.iter().map(|(pid, _)| *pid));
        // The clocks are read before the children are listed, so that a later child shows in its parent's time.
        for _ in 0..2 {
            usage.clocks.extend(
                processes
                    .drain(..)
                    .filter(|pid| seen.insert(*pid))
                    .map(|pid| (pid, clock(pid))),
            );
            for shim in &shims {
                visit_descendants(Path::new("/proc"), *shim, |pid| processes.push(pid));
            }
            // A process that has exited also needs a second walk: its children may have moved to the shim during the first.
            if BTreeSet::from_iter(shims.iter().chain(&processes).copied()) == seen {
                break;
            }
        }
        // The id of a process that has ended may belong to any other by now.
        let current = BTreeSet::from_iter(shims.iter().chain(&processes));
        usage.clocks.retain(|(pid, _)| current.contains(pid));
        for pid in processes {
            usage.clocks.extend(seen.insert(pid).then_some((pid, None)));
            let proc = Path::new("/proc").join(pid.to_string());
            let inspected = usage
                .inspect(&proc, roots)
                .or_else(|_| as_owner(&proc, || usage.inspect(&proc, roots)));
            usage.is_unknown |= inspected.is_err() && runs_a_program(&proc);
        }
        planted!(MappingMissed => usage.silent.clear(););
        Self { shims, ..usage }
    }

    /// Whether none of the processes has run since. They have then neither written nor mapped anything.
    pub(crate) fn is_current(&self, shims: &[i32]) -> bool {
        self.shims == shims
            && self
                .clocks
                .iter()
                .all(|(pid, time)| time.is_some() && clock(*pid) == *time)
    }

    fn inspect(&mut self, proc: &Path, roots: &[&Path]) -> io::Result<()> {
        // Under a bind mount, `/proc` shows the path that the process sees.
        let is_saved = |path: &Path| {
            path.starts_with(KEPT_FILES_ROOT) || roots.iter().any(|root| path.starts_with(root))
        };
        let (mut has_ring, mut writable) = (false, Vec::new());
        // Descriptors come first: a file that is mapped and then closed meanwhile is in at least one of the lists.
        for entry in fs::read_dir(proc.join("fd"))? {
            let link = entry?.path();
            let target = match fs::read_link(&link) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                target => target?,
            };
            has_ring |= target.as_os_str() == "anon_inode:[io_uring]";
            // The link's own permissions show how the file was opened.
            if is_saved(&target) && fs::symlink_metadata(&link).is_ok_and(|link| link.mode() & 0o200 != 0) {
                writable.extend(fs::metadata(&link).map(|file| file.ino()));
            }
        }
        let maps = fs::read(proc.join("maps"))?;
        for line in String::from_utf8_lossy(&maps).lines() {
            let mut fields = line.splitn(6, ' ');
            let Some(access) = fields.nth(1).filter(|access| access.ends_with('s')) else {
                continue;
            };
            let inode = fields.nth(2).and_then(|inode| inode.parse::<u64>().ok());
            let path = fields.next().unwrap_or_default().trim_start();
            has_ring |= path.starts_with("/[aio]") || path == "anon_inode:[io_uring]";
            let set = if access.contains('w') {
                &mut self.silent
            } else {
                &mut self.open
            };
            set.extend(inode.filter(|_| is_saved(path.as_ref())));
        }
        if has_ring {
            &mut self.silent
        } else {
            &mut self.open
        }
        .extend(writable);
        Ok(())
    }
}

fn clock(pid: i32) -> Option<TimeSpec> {
    clock_getcpuclockid(Pid::from_raw(pid)).ok()?.now().ok()
}

/// Runs `read` with the process's user and group, on this thread only. In a container, root lacks `CAP_SYS_PTRACE`.
fn as_owner(proc: &Path, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let owner = fs::metadata(proc)?;
    let (group, user) = (setfsgid(owner.gid().into()), setfsuid(owner.uid().into()));
    let result = read();
    setfsuid(user);
    setfsgid(group);
    result
}

/// False for a process that is exiting, and for the child of a shim that has yet to execute its program.
fn runs_a_program(proc: &Path) -> bool {
    let line = fs::read(proc.join("cmdline")).unwrap_or_default();
    !line.is_empty() && line.split(|byte| *byte == 0).nth(1) != Some(exec::SUBCOMMAND.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn a_file_is_silent_if_its_writer_has_a_ring() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let setup = format!(
            "ctypes.CDLL(None).syscall({}, 1, ctypes.byref(ctypes.c_ulong()))",
            nix::libc::SYS_io_setup
        );
        let silent = ["pass", &setup].map(|step| {
            let script = format!(
                "import ctypes, sys; file = open('data', 'w'); {step}; print(flush=True); sys.stdin.read()"
            );
            let mut command = Command::new("sh");
            command
                .args(["-c", "python3 -c \"$0\"; true", &script])
                .current_dir(&root);
            let mut shim = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            shim.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let usage = Usage::default().renew(&[&root], vec![shim.id().cast_signed()]);
            shim.wait().unwrap();
            usage.silent.len()
        });
        assert_eq!(silent, [0, 1]);
    }

    #[test]
    fn a_process_that_is_no_longer_a_descendant_is_forgotten() {
        let mut shim = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let (pid, stranger) = (shim.id().cast_signed(), std::process::id().cast_signed());
        let before = Usage {
            clocks: vec![(stranger, None)],
            ..Usage::default()
        };
        let usage = before.renew(&[], vec![pid]);
        shim.wait().unwrap();
        assert_eq!(Vec::from_iter(usage.clocks.iter().map(|(pid, _)| *pid)), [pid]);
    }
}
