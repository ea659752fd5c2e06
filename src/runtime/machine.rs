//! What the machine gives this process: open files, threads, memory, disk. Bounds that stand for one of these follow it.
//!
//! `root` is `/` but in tests. What can't be found out has no bound.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
    sync::OnceLock,
};

use nix::{
    libc::fsblkcnt_t,
    sys::{
        resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit},
        statvfs::statvfs,
        time::TimeValLike,
    },
};

/// Raises the limit of files that are open at a time, connections among them, as far as this process may; gives it. The
/// usual soft limit of 1024 is far below what the system allows.
///
/// # Errors
/// The system's, when it does not tell the limit.
pub fn raise_open_files() -> io::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let raised = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    Ok(if raised.is_ok() { hard } else { soft })
}

/// Keeps a crash from leaving an image of this process's memory, which has keys and tokens in it. What it starts inherits
/// that, and may take it back.
///
/// # Errors
/// The system's.
pub fn forbid_core_dumps() -> io::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_CORE)?;
    Ok(setrlimit(Resource::RLIMIT_CORE, 0, hard)?)
}

/// Threads and processes that this process's control group may have.
pub fn thread_limit(root: &Path) -> Option<u64> {
    least(root, "pids", "pids.max", "pids.max")
}

/// Bytes of memory that this process's control group may use, if that is less than the machine has. Where there is no
/// limit, cgroup v1 has a number that is larger than any machine.
pub fn memory_limit(root: &Path) -> Option<u64> {
    let limit = least(root, "memory", "memory.max", "memory.limit_in_bytes")?;
    memory_of_machine(root)
        .is_none_or(|all| limit < all)
        .then_some(limit)
}

/// Bytes of memory that only this process's end would free. What it has read of files is not among them.
pub fn memory_used(root: &Path) -> Option<u64> {
    kib(root, "proc/self/status", "RssAnon:")
}

/// Bytes of memory of the machine.
pub fn memory_of_machine(root: &Path) -> Option<u64> {
    kib(root, "proc/meminfo", "MemTotal:")
}

/// Size of the disk that `dir` is on, and what of it may still be filled by this user, in bytes. Blocks.
pub fn disk(dir: &Path) -> Option<(u64, u64)> {
    let disk = statvfs(dir).ok()?;
    // The count of blocks has 32 bits on macOS.
    let bytes = |blocks: fsblkcnt_t| disk.fragment_size().saturating_mul(blocks as _);
    Some((bytes(disk.blocks()), bytes(disk.blocks_available())))
}

/// What this process uses. What the system does not tell is `None`.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// User and system time, in microseconds.
    pub cpu_micros: Option<u64>,
    /// Bytes in memory.
    pub resident: Option<u64>,
    /// Bytes of address space.
    pub mapped: Option<u64>,
    /// Threads.
    pub threads: Option<u64>,
    /// Open files.
    pub files: Option<u64>,
    /// How many may be open.
    pub file_limit: Option<u64>,
}

/// What this process uses now.
pub fn usage() -> Usage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let number = |key: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let times = getrusage(UsageWho::RUSAGE_SELF).ok();
    // Since Linux 6.2 the size of the directory is their number, which saves reading thousands of names.
    let counted = fs::metadata("/proc/self/fd").ok().map(|dir| dir.len());
    let listed = || Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64);
    Usage {
        cpu_micros: times.map(|used| {
            (used.user_time() + used.system_time())
                .num_microseconds()
                .unsigned_abs()
        }),
        resident: number("VmRSS:").map(|kib| kib << 10),
        mapped: number("VmSize:").map(|kib| kib << 10),
        threads: number("Threads:"),
        files: counted.filter(|count| *count > 0).or_else(listed),
        file_limit: getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft),
    }
}

/// The number that a file holds. `max`, for none, is not one.
fn number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// A line such as `MemTotal:  16303428 kB`, in bytes.
fn kib(root: &Path, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(root.join(file)).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib.saturating_mul(1024))
}

/// The least limit of this process's control group and those above it, by version 2 or 1 of control groups.
fn least(root: &Path, controller: &str, v2: &str, v1: &str) -> Option<u64> {
    let found = |controller, file| {
        cgroups(root, controller)
            .iter()
            .filter_map(|dir| number(&dir.join(file)))
            .min()
    };
    found("", v2).or_else(|| found(controller, v1))
}

/// The directories from the mount point down to this process's control group, as far as they are visible. `controller`
/// names a hierarchy of version 1, or is empty for version 2.
pub fn cgroups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    // Lines such as `0::/system.slice/x.service` and `7:memory:/docker/0123`.
    let own = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers
            .split(',')
            .any(|one| one == controller)
            .then_some(path)
    });
    let mut dir = root.join("sys/fs/cgroup").join(controller);
    let mut dirs = vec![dir.clone()];
    for part in Path::new(own.unwrap_or_default()).components() {
        if let Component::Normal(name) = part {
            dir.push(name);
            dirs.extend(dir.exists().then(|| dir.clone()));
        }
    }
    dirs
}

/// Whether a control group is that of the whole machine, in version 1 or 2.
pub fn is_root_cgroup(dir: &Path) -> bool {
    let has = |file: &str| dir.join(file).exists();
    has("release_agent") || has("cgroup.controllers") && !has("cgroup.type")
}

/// An id that changes when the machine restarts. Files that were not synced can be trusted only while it is the same.
pub fn boot_id() -> String {
    // Each save asks for it. Once it is known, a lack of file descriptors cannot be mistaken for a reboot.
    static KNOWN: OnceLock<String> = OnceLock::new();
    read_once(Path::new("/proc/sys/kernel/random/boot_id"), &KNOWN)
}

/// The trimmed text of a file from its first successful read. It is empty until then.
fn read_once(file: &Path, known: &OnceLock<String>) -> String {
    if known.get().is_none()
        && let Ok(text) = fs::read_to_string(file)
    {
        known.get_or_init(|| text.trim().to_owned());
    }
    known.get().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_is_not_remembered_and_does_not_replace_a_known_id() {
        let dir = tempfile::tempdir().unwrap();
        let (file, known) = (dir.path().join("boot_id"), OnceLock::new());
        assert_eq!(read_once(&file, &known), "");
        fs::write(&file, "first\n").unwrap();
        assert_eq!(read_once(&file, &known), "first");
        fs::remove_file(&file).unwrap();
        assert_eq!(read_once(&file, &known), "first");
    }

    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    #[test]
    fn the_least_limit_of_all_groups_above_counts() {
        let v2 = root(&[
            ("proc/self/cgroup", "0::/system.slice/quorate.service\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "3000\n"),
            ("sys/fs/cgroup/system.slice/quorate.service/memory.max", "max\n"),
            ("sys/fs/cgroup/system.slice/quorate.service/pids.max", "50\n"),
        ]);
        assert_eq!(memory_limit(v2.path()), Some(3000));
        assert_eq!(thread_limit(v2.path()), Some(50));
        let v1 = root(&[
            ("proc/self/cgroup", "5:cpu,memory:/docker/01\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9000\n"),
            ("sys/fs/cgroup/memory/docker/01/memory.limit_in_bytes", "7000\n"),
        ]);
        assert_eq!(
            (memory_limit(v1.path()), thread_limit(v1.path())),
            (Some(7000), None)
        );
        // As a container sees itself: its own group is the top, or stands outside of what is mounted.
        let inside = root(&[
            ("proc/self/cgroup", "0::/../../elsewhere\n"),
            ("sys/fs/cgroup/memory.max", "11\n"),
        ]);
        assert_eq!(memory_limit(inside.path()), Some(11));
        assert_eq!(memory_limit(root(&[]).path()), None);
    }

    #[test]
    fn this_machine_tells_what_it_has() {
        let root = Path::new("/");
        assert!(memory_used(root).unwrap() < memory_of_machine(root).unwrap());
        let (size, free) = disk(root).unwrap();
        assert!(free <= size);
        assert!(raise_open_files().unwrap() > 0);
    }
}
