//! Detects the container's identity and capacity from inside the container.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

use nix::{
    sched::{CpuSet, sched_getaffinity},
    sys::statvfs::statvfs,
    unistd::Pid,
};

pub(crate) use crate::machine::{disk, memory_limit, memory_of_machine};
use crate::{
    config::RunnerConfig,
    machine::{cgroups, is_root_cgroup},
    model::{Capabilities, HostInfo, Resources},
};

/// Platform and version.
pub(crate) fn capabilities() -> Capabilities {
    Capabilities {
        platform: format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
        runner: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// The capacity that the runner offers: what its configuration says, or else what it detects.
pub(crate) fn capacity(root: &Path, config: &RunnerConfig) -> Resources {
    let (found, given) = (resources(root), &config.capacity);
    Resources {
        cpu_millis: given.cpu_millis.unwrap_or(found.cpu_millis),
        memory_bytes: given.memory.map_or(found.memory_bytes, |size| size.0),
        gpus: given.gpus.unwrap_or(found.gpus),
    }
}

/// The limits of the container's control group, or what the machine has, whichever is less. `root` is
/// `/` but in tests.
pub(crate) fn resources(root: &Path) -> Resources {
    let millis = |processors| u64::try_from(processors).unwrap_or(1).saturating_mul(1000);
    let allowed = millis(allowed_processors());
    let machine_memory = memory_of_machine(root).unwrap_or(0);
    Resources {
        cpu_millis: cpu_limit(root).map_or_else(|| millis(processors()), |limit| limit.min(allowed)),
        memory_bytes: memory_limit(root).map_or(machine_memory, |limit| limit.min(machine_memory)),
        gpus: super::inspection::gpu_count(root)
            .min(crate::isolation::gpus::visible().map_or(u64::MAX, |all| all.len() as u64)),
    }
}

/// Processors that this process may run on, within the quota of its control group, rounded down.
pub(super) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Processors in this process's affinity mask, whatever its quota is.
fn allowed_processors() -> usize {
    let allowed = |mask: CpuSet| {
        (0..CpuSet::count())
            .filter(|cpu| mask.is_set(*cpu) == Ok(true))
            .count()
    };
    sched_getaffinity(Pid::from_raw(0)).map_or_else(|_| processors(), allowed)
}

/// What is in use on the disk that `dir` is on, in bytes. Blocks.
pub(super) fn disk_used(dir: &Path) -> Option<u64> {
    let disk = statvfs(dir).ok()?;
    let used = disk.blocks().saturating_sub(disk.blocks_free());
    Some(used.saturating_mul(disk.fragment_size()))
}

/// Whether the disk of `dir` is out of space or inodes. Blocks.
///
/// A disk that `was_full` needs twice the minimum, so that the result does not flap.
pub(super) fn is_disk_full(dir: &Path, was_full: bool) -> bool {
    const MIN_FREE_INODES: u64 = 1000;
    let factor = 1 + u64::from(was_full);
    let lacks_space = disk(dir).is_some_and(|(size, free)| free < factor * HostInfo::min_free_disk(size));
    // A file system without a limit on inodes, such as Btrfs, reports a total of zero.
    lacks_space
        || statvfs(dir)
            .is_ok_and(|found| found.files_available() < factor * MIN_FREE_INODES.min(found.files() / 20))
}

pub(crate) fn number(root: &Path, file: &str) -> Option<u64> {
    fs::read_to_string(root.join(file)).ok()?.trim().parse().ok()
}

/// `cpu.max` of cgroup v2 ("quota period", or "max period"), else the two files of v1, where a quota of
/// -1, which is not a `u64`, means none.
fn cpu_quota(dir: &Path) -> Option<u64> {
    let v2 = || {
        let text = fs::read_to_string(dir.join("cpu.max")).ok()?;
        let (quota, period) = text.trim().split_once(' ')?;
        Some((quota.parse::<u64>().ok()?, period.parse::<u64>().ok()?))
    };
    let v1 = || number(dir, "cpu.cfs_quota_us").zip(number(dir, "cpu.cfs_period_us"));
    let (quota, period) = v2().or_else(v1)?;
    quota.saturating_mul(1000).checked_div(period)
}

/// The lowest quota of this process's control group and its ancestors, in thousandths of a processor.
pub(super) fn cpu_limit(root: &Path) -> Option<u64> {
    ["", "cpu"]
        .into_iter()
        .flat_map(|controller| cgroups(root, controller))
        .filter_map(|dir| cpu_quota(&dir))
        .min()
}

/// The control group whose counters are this container's usage. `controller` is as for [`cgroups`].
///
/// That is the mount point, unless it shows the whole machine, as with `--cgroupns host`. Then it is the container's group.
/// Outside a container it is the nearest group with a limit, because that is what the runner offers.
pub(crate) fn usage_cgroup(root: &Path, controller: &str) -> PathBuf {
    let mut below = cgroups(root, controller);
    let top = below.remove(0);
    if below.is_empty() || !is_root_cgroup(&top) {
        return top;
    }
    let id = engine_container(root);
    let is_container = |dir: &&PathBuf| id.as_ref().is_some_and(|id| dir.to_string_lossy().contains(id));
    let is_limited = |dir: &&PathBuf| {
        let memory = number(dir, "memory.max").or_else(|| number(dir, "memory.limit_in_bytes"));
        cpu_quota(dir).is_some()
            || memory.is_some_and(|bytes| memory_of_machine(root).is_none_or(|all| bytes < all))
    };
    below
        .iter()
        .find(is_container)
        .or_else(|| below.iter().rfind(is_limited))
        .cloned()
        .unwrap_or(top)
}

/// The engine's own id of the container this process runs in: 64 hexadecimal characters.
///
/// With cgroup v1, or a host's cgroup namespace, the name of its control group ends with it. Otherwise an engine's
/// mounts tell: files of its own under `…/containers/<id>/` lie over `/etc/hostname` and its like. Other mounts of that
/// shape belong to other containers when this is the engine's machine itself, and a container that shares another
/// one's network has that one's files: its control group is the better word, where it tells (not with cgroup v2 in a
/// namespace of its own).
pub(crate) fn engine_container(root: &Path) -> Option<String> {
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
    let from_mount = mounts.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, point) = (fields.next()?, fields.next()?);
        let engines = matches!(point, "/etc/hostname" | "/etc/hosts" | "/etc/resolv.conf");
        let (_, rest) = source.rsplit_once("containers/").filter(|_| engines)?;
        id_at_start(rest)
    });
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let from_group = groups.lines().find_map(|line| {
        // Podman's group is `libpod-<id>.scope`, and crun adds `/container` below it.
        let (_, last) = line.strip_suffix("/container").unwrap_or(line).rsplit_once('/')?;
        let engines = line.contains("docker") || line.contains("libpod");
        let id = last.strip_prefix("docker-").or(last.strip_prefix("libpod-"));
        id_at_start(id.unwrap_or(last)).filter(|_| engines)
    });
    from_group.or(from_mount)
}

fn id_at_start(text: &str) -> Option<String> {
    let id = text.get(..64)?;
    let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
    let ends = text.as_bytes().get(64).is_none_or(|b| !b.is_ascii_alphanumeric());
    (ends && id.bytes().all(hex)).then(|| id.to_owned())
}

#[cfg(test)]
pub(crate) mod tests {
    use tempfile::TempDir;

    use super::*;

    pub(crate) fn root(files: &[(&str, &str)]) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       16384 kB\nMemFree: 1 kB\n");

    #[test]
    fn limits_of_both_kinds_of_control_group() {
        let id = "ab".repeat(32);
        let v2 = root(&[
            ("sys/fs/cgroup/cpu.max", "50000 100000\n"),
            ("sys/fs/cgroup/memory.max", "8388608\n"),
            MEMINFO,
        ]);
        let v1 = root(&[
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "50000"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "8388608"),
            MEMINFO,
        ]);
        for limited in [&v2, &v1] {
            let found = resources(limited.path());
            assert_eq!((found.cpu_millis, found.memory_bytes), (500, 8 << 20));
        }
        let free = root(&[
            ("sys/fs/cgroup/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/memory.max", "max\n"),
            MEMINFO,
        ]);
        let v1_free = root(&[
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712",
            ),
            ("proc/self/cgroup", &format!("12:cpu:/docker/{id}\n")),
            MEMINFO,
        ]);
        for unlimited in [&free, &v1_free] {
            let found = resources(unlimited.path());
            assert_eq!(found.memory_bytes, 16 << 20);
            assert!(found.cpu_millis >= 1000);
        }
        assert_eq!(engine_container(free.path()), None);
        assert_eq!(engine_container(v1_free.path()), Some(id));
    }

    #[test]
    fn the_id_of_a_podman_container_is_found() {
        let id = "0f".repeat(32);
        let source = format!("/var/lib/containers/storage/overlay-containers/{id}/userdata/hostname");
        for (file, text) in [
            (
                "proc/self/mountinfo",
                format!("600 1 254:1 {source} /etc/hostname rw - ext4 /dev/vda1 rw\n"),
            ),
            (
                "proc/self/cgroup",
                format!("0::/machine.slice/libpod-{id}.scope\n"),
            ),
            (
                "proc/self/cgroup",
                format!("0::/machine.slice/libpod-{id}.scope/container\n"),
            ),
        ] {
            assert_eq!(
                engine_container(root(&[(file, &text)]).path()).as_ref(),
                Some(&id),
                "{text}"
            );
        }
    }

    #[test]
    fn the_container_is_its_own_and_not_one_that_is_merely_mounted_here() {
        let (ours, theirs) = ("0f".repeat(32), "e1".repeat(32));
        let mount = |id: &str, point: &str| {
            format!("600 1 254:1 /var/lib/docker/containers/{id}/x {point} rw - ext4 /dev/vda1 rw\n")
        };
        let shm = mount(
            &theirs,
            &format!("/var/lib/docker/containers/{theirs}/mounts/shm"),
        );
        let inside = root(&[(
            "proc/self/mountinfo",
            &format!("{shm}{}", mount(&ours, "/etc/hostname")),
        )]);
        assert_eq!(engine_container(inside.path()).as_ref(), Some(&ours));
        // In the network of another container its files are that one's.
        let group = format!("0::/system.slice/docker-{ours}.scope\n");
        let shared = mount(&theirs, "/etc/hostname");
        let shared = root(&[("proc/self/mountinfo", &shared), ("proc/self/cgroup", &group)]);
        assert_eq!(engine_container(shared.path()).as_ref(), Some(&ours));
        let machine = root(&[("proc/self/mountinfo", &shm)]);
        assert_eq!(engine_container(machine.path()), None);
        let scope = root(&[(
            "proc/self/cgroup",
            &format!("0::/system.slice/docker-{theirs}.scope\n"),
        )]);
        assert_eq!(engine_container(scope.path()), Some(theirs));
    }
}
