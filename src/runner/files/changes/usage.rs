//! Finds the files that an agent's processes can change without an inotify event: through a shared mapping, AIO or io_uring.
//!
//! It reads [`/proc/PID/maps`](https://man7.org/linux/man-pages/man5/proc_pid_maps.5.html) and `/proc/PID/fd`. Files are identified by
//! their inode numbers, because they may have been renamed, or opened under a name outside the saved directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::Path,
};

use nix::{
    sys::time::TimeSpec,
    time::clock_getcpuclockid,
    unistd::{Pid, setfsgid, setfsuid},
};

use super::threads::{thread_state, threads};
use crate::{
    model::KEPT_FILES_ROOT,
    process::{exec, stray::visit_descendants},
};

/// The state of a shared mapping through which a file can be written. Of several mappings, the greatest counts.
///
/// The first write to a clean page faults. The kernel changes the file's times, and only then makes the page writable. So a stamp
/// says nothing about a write whose fault is still in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mapping {
    /// It is read-only, so no such fault is in progress. But `mprotect` can make its dirty pages writable without one.
    Protected,
    /// It is writable, and no thread of its process was in a fault.
    Idle,
    Busy,
}

/// A descriptor that is open for writing, and does not append.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writer {
    pub inode: u64,
    pub size: u64,
    /// The position of a write-only descriptor.
    pub position: Option<u64>,
}

/// How the processes of an agent use its state directory.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The files that AIO or io_uring may change at any time, without an event or a new timestamp.
    pub silent: BTreeSet<u64>,
    pub mapped: BTreeMap<u64, Mapping>,
    /// The other files that are open for writing, and so could be mapped for a moment.
    pub open: BTreeSet<u64>,
    pub writers: Vec<Writer>,
    /// The files that have any shared mapping, or a descriptor for both reading and writing. A logger needs neither.
    pub read_back: BTreeSet<u64>,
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
        let places = Places::of(roots);
        for pid in processes {
            usage.clocks.extend(seen.insert(pid).then_some((pid, None)));
            let process = Path::new("/proc").join(pid.to_string());
            // Once the main thread has exited, only the other threads' directories show the files. See proc_pid_task(5).
            if !usage.try_thread(&process, &process, &places) {
                _ = threads(&process).any(|thread| usage.try_thread(&process, &thread, &places));
            }
        }
        planted!(MappingMissed => usage.mapped.clear(););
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

    /// Inspects a process through one of its threads. Returns false if that thread has exited.
    fn try_thread(&mut self, process: &Path, thread: &Path, places: &Places<'_>) -> bool {
        let inspected = self
            .inspect(process, thread, places)
            .or_else(|_| as_owner(thread, || self.inspect(process, thread, places)));
        let is_hidden = inspected.is_err() && runs_a_program(thread);
        self.is_unknown |= is_hidden;
        inspected.is_ok() || is_hidden
    }

    fn inspect(&mut self, process: &Path, thread: &Path, places: &Places<'_>) -> io::Result<()> {
        let (mut has_ring, mut writable) = (false, Vec::new());
        // Descriptors come first: a file that is mapped and then closed meanwhile is in at least one of the lists.
        for entry in fs::read_dir(thread.join("fd"))? {
            let entry = entry?;
            let link = entry.path();
            let target = match fs::read_link(&link) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                target => target?,
            };
            has_ring |= target.as_os_str() == "anon_inode:[io_uring]";
            let access = target.is_absolute().then(|| access_of(&link)).flatten();
            let Some(access) = access.filter(|access| access & WRITE != 0) else {
                continue;
            };
            let file = fs::metadata(&link).ok();
            let Some(file) = file.filter(|file| file.is_file() && places.may_have(file.dev(), &target))
            else {
                continue;
            };
            writable.push(file.ino());
            let mut writer = Writer {
                inode: file.ino(),
                size: file.size(),
                position: None,
            };
            if access & READ == 0 {
                writer.position = overwrites_at(&thread.join("fdinfo").join(entry.file_name()));
            } else {
                self.read_back.insert(file.ino());
            }
            if access & READ != 0 || writer.position.is_some() {
                self.writers.push(writer);
            }
        }
        // Its size is reported as zero, so `fs::read` would begin with 32 bytes, and need ten calls for the smallest process.
        let mut maps = Vec::with_capacity(16 << 10);
        fs::File::open(thread.join("maps"))?.read_to_end(&mut maps)?;
        if maps.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut writable_state = None;
        for line in String::from_utf8_lossy(&maps)
            .lines()
            .filter_map(SharedMap::parse)
        {
            has_ring |= line.path.starts_with("/[aio]") || line.path == "anon_inode:[io_uring]";
            if !places.may_have(line.device, line.path.as_ref()) {
                continue;
            }
            self.read_back.insert(line.inode);
            let mapping = if line.is_writable {
                *writable_state.get_or_insert_with(|| match is_asleep(process) {
                    true => Mapping::Idle,
                    false => Mapping::Busy,
                })
            } else {
                // `mprotect` can allow writes only if the file was opened for them.
                let (start, end) = line.range;
                let link = thread.join(format!("map_files/{start:x}-{end:x}"));
                if access_of(&link).is_some_and(|access| access & WRITE == 0) {
                    continue;
                }
                Mapping::Protected
            };
            let known = self.mapped.entry(line.inode).or_insert(mapping);
            *known = mapping.max(*known);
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

/// The saved directories, and their devices.
struct Places<'a> {
    roots: &'a [&'a Path],
    devices: Vec<u64>,
}

impl<'a> Places<'a> {
    fn of(roots: &'a [&'a Path]) -> Self {
        let devices = roots.iter().filter_map(|root| Some(root.metadata().ok()?.dev()));
        Self {
            roots,
            devices: devices.collect(),
        }
    }

    /// Whether a file may have a name in one of them. The path decides on btrfs and overlayfs, whose files can show another device.
    fn may_have(&self, device: u64, path: &Path) -> bool {
        // Under a bind mount, `/proc` shows the path that the process sees.
        self.devices.contains(&device)
            || path.starts_with(KEPT_FILES_ROOT)
            || self.roots.iter().any(|root| path.starts_with(root))
    }
}

/// A line of `/proc/PID/maps` about a shared mapping.
struct SharedMap<'a> {
    range: (u64, u64),
    is_writable: bool,
    device: u64,
    inode: u64,
    path: &'a str,
}

impl<'a> SharedMap<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let pair = |field: &str, separator| {
            let (first, second) = field.split_once(separator)?;
            u64::from_str_radix(first, 16)
                .ok()
                .zip(u64::from_str_radix(second, 16).ok())
        };
        let mut fields = line.splitn(6, ' ');
        let (range, access) = (
            fields.next()?,
            fields.next().filter(|access| access.ends_with('s'))?,
        );
        let (major, minor) = pair(fields.nth(1)?, ':')?;
        Some(Self {
            range: pair(range, '-')?,
            is_writable: access.contains('w'),
            device: nix::sys::stat::makedev(major, minor),
            inode: fields.next()?.parse().ok()?,
            path: fields.next().unwrap_or_default().trim_start(),
        })
    }
}

const READ: u32 = 0o400;
const WRITE: u32 = 0o200;

/// The permissions of a link in `fd` or `map_files`, which show how its file was opened.
fn access_of(link: &Path) -> Option<u32> {
    Some(fs::symlink_metadata(link).ok()?.mode())
}

/// The position in a descriptor's [`fdinfo`](https://man7.org/linux/man-pages/man5/proc_pid_fdinfo.5.html), unless it appends.
fn overwrites_at(info: &Path) -> Option<u64> {
    let info = fs::read_to_string(info).ok()?;
    let field = |name| Some(info.lines().find_map(|line| line.strip_prefix(name))?.trim());
    let flags = i32::from_str_radix(field("flags:")?, 8).ok()?;
    field("pos:")?
        .parse()
        .ok()
        .filter(|_| flags & nix::libc::O_APPEND == 0)
}

/// Whether each thread was outside any page fault at some moment. A thread in one is running, or in an uninterruptible wait.
fn is_asleep(process: &Path) -> bool {
    threads(process).all(|thread| thread_state(&thread).is_none_or(|state| b"STtZX".contains(&state)))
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
    use std::process::{Command, Stdio};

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
