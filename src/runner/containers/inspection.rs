//! Inspects the container periodically, in a task that is independent of sessions.
//!
//! The result is level-triggered: a session reports only the latest result, and the manager ignores one that says nothing new.
//! Unchanged results are reported too, because a cluster may store a new field only after it is finalized.
//! An inspection reads files and runs programs that may hang, so it is kept off the path of heartbeats.

use std::{fs, path::Path, path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{host_info, interpreters::Interpreters, platform};
use crate::{
    isolation::level::Isolator,
    model::{FirewallState, HostInfo},
    process::handle::Spawner,
    task::{run_blocking, spawn_boxed},
};

/// The interval at which the disk is checked between inspections.
const DISK_INTERVAL: Duration = Duration::from_secs(5);

/// The latest host information; `None` before the first inspection.
pub(crate) type LatestHostInfo = watch::Receiver<Option<Arc<HostInfo>>>;

/// The settings for a runner's inspections of its container.
#[derive(Debug)]
pub(crate) struct InspectionSettings {
    /// The root of the file system; tests use another directory.
    pub root: PathBuf,
    /// The runner's data directory.
    pub dir: PathBuf,
    pub state: Arc<crate::files::store::StateStore>,
    pub spawner: Spawner,
    pub separation: Isolator,
    /// See [`HostInfo::other_path`].
    pub other_path: Option<String>,
    pub firewall: watch::Receiver<FirewallState>,
    pub boot: u64,
    /// The capabilities that the configuration declares.
    pub declared: Vec<String>,
    /// The machine's name, if the configuration sets one.
    pub machine: Option<String>,
    /// The interval between inspections.
    pub every: Duration,
}

/// The inspection task. It is aborted when this value is dropped.
#[derive(Debug)]
pub(crate) struct InspectionTask {
    pub found: LatestHostInfo,
    task: JoinHandle<()>,
}

impl Drop for InspectionTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl InspectionSettings {
    /// Begins to look. Must be called inside a runtime.
    pub(crate) fn start(self) -> InspectionTask {
        let (sender, found) = watch::channel(None);
        let task = spawn_boxed(self.run(sender));
        InspectionTask { found, task }
    }

    async fn run(self, found: watch::Sender<Option<Arc<HostInfo>>>) {
        let mut interpreters = Interpreters::default();
        let mut number = 0;
        let mut logged: Option<HostInfo> = None;
        let root = self.root.clone();
        // Only once, because it reads the whole C library.
        let platform = run_blocking(move || platform::detect(&root))
            .await
            .unwrap_or_default();
        let mut is_full = false;
        let mut firewall = self.firewall.clone();
        loop {
            is_full = self.is_disk_full(is_full).await;
            if let Some(mut seen) = self.look(&mut interpreters).await {
                seen.disk_full = is_full;
                seen.firewall = Some(*firewall.borrow_and_update());
                number += 1;
                (seen.number, seen.platform) = (number, platform.clone());
                if !logged.as_ref().is_some_and(|last| last.says_the_same(&seen)) {
                    tracing::info!(number, "inspected the container: {}", words(&seen));
                    logged = Some(seen.clone());
                }
                found.send_replace(Some(Arc::new(seen)));
            }
            tokio::select! {
                _ = timeout(self.every, self.disk_changed(is_full)) => {}
                Ok(()) = firewall.changed() => {}
            }
        }
    }

    /// Returns when the disk has become full, or has room again.
    async fn disk_changed(&self, was_full: bool) {
        loop {
            sleep(DISK_INTERVAL).await;
            if self.is_disk_full(was_full).await != was_full {
                return;
            }
        }
    }

    async fn is_disk_full(&self, was_full: bool) -> bool {
        let dir = self.dir.clone();
        let is_full = run_blocking(move || host_info::is_disk_full(&dir, was_full));
        is_full.await.unwrap_or(was_full)
    }

    /// `None` when the runtime is ending.
    async fn look(&self, interpreters: &mut Interpreters) -> Option<HostInfo> {
        let (root, dir) = (self.root.clone(), self.dir.clone());
        let state = self.state.clone();
        let read = run_blocking(move || {
            let host = read(&root, &dir);
            HostInfo {
                set_aside: state.set_aside_path().map(|path| path.display().to_string()),
                // The cache gives way to a restore, so it must not keep a replica from being placed here.
                disk_free_bytes: host.disk_bytes.min(host.disk_free_bytes + state.cached_bytes()),
                ..host
            }
        });
        let read = read.await.ok()?;
        let confinement = self.separation.of_look();
        let interpreters = interpreters.find(&self.spawner, &self.dir, confinement, self.boot);
        let seen = HostInfo {
            interpreters: interpreters.await,
            declared: self.declared.clone(),
            machine: self.machine.clone().or(read.machine.clone()),
            separation: self.separation.told.clone(),
            other_path: self.other_path.clone(),
            ..read
        };
        // A manager would cut the same, and complain.
        Some(seen.bounded().0)
    }
}

fn words(seen: &HostInfo) -> String {
    let interpreters: Vec<_> = seen.interpreters.keys().map(String::as_str).collect();
    format!(
        "{} CPUs, {} MiB, {} GPUs, interpreters: {}",
        seen.cpus,
        seen.memory_bytes >> 20,
        seen.gpus.len(),
        interpreters.join(" ")
    )
}

/// What files say. Blocks.
fn read(root: &Path, dir: &Path) -> HostInfo {
    let (disk_bytes, disk_free_bytes) = host_info::disk(dir).unwrap_or_default();
    let kernel = fs::read_to_string(root.join("proc/sys/kernel/osrelease")).unwrap_or_default();
    let boot_id = fs::read_to_string(root.join("proc/sys/kernel/random/boot_id")).unwrap_or_default();
    let memory_bytes = host_info::memory_of_machine(root).unwrap_or_default();
    HostInfo {
        number: 0,
        kernel: kernel.trim().to_owned(),
        cpus: u32::try_from(host_info::processors()).unwrap_or(u32::MAX),
        cpu_limit_millis: host_info::cpu_limit(root),
        memory_bytes,
        memory_limit_bytes: host_info::memory_limit(root),
        disk_bytes,
        disk_free_bytes,
        gpus: gpus(root),
        machine: boot_id.get(..8).map(str::to_owned),
        ..HostInfo::default()
    }
}

/// The GPUs whose devices are here: `nvidia0: NVIDIA A100`, `renderD128: amdgpu`. What the kernel's driver
/// knows and has no device here can't be used, and does not count.
fn gpus(root: &Path) -> Vec<String> {
    let named = |dir: &str, prefix: &str| {
        let entries = fs::read_dir(root.join(dir)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let numbered = |name: &String| {
            let rest = name.strip_prefix(prefix).unwrap_or_default();
            !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit())
        };
        let mut names: Vec<_> = names.filter(numbered).collect();
        names.sort();
        names
    };
    let nvidia = named("dev", "nvidia").into_iter().map(|name| {
        let model = nvidia_model(root, name.trim_start_matches("nvidia"));
        model.map_or(name.clone(), |model| format!("{name}: {model}"))
    });
    let rendering = named("dev/dri", "renderD").into_iter().filter_map(|name| {
        let driver = fs::read_link(root.join("sys/class/drm").join(&name).join("device/driver")).ok();
        let driver = driver.and_then(|link| Some(link.file_name()?.to_string_lossy().into_owned()));
        match driver.as_deref() {
            // It is among the above.
            Some("nvidia") => None,
            Some(driver) => Some(format!("{name}: {driver}")),
            None => Some(name),
        }
    });
    nvidia.chain(rendering).collect()
}

/// How many GPUs agents can be given. One of NVIDIA's may be here as a render device, too, and counts once.
pub(super) fn gpu_count(root: &Path) -> u64 {
    let all = gpus(root);
    match all.iter().filter(|gpu| gpu.starts_with("nvidia")).count() {
        0 => all.len() as u64,
        nvidia => nvidia as u64,
    }
}

/// What the driver calls the GPU with this device number.
fn nvidia_model(root: &Path, minor: &str) -> Option<String> {
    let gpus = fs::read_dir(root.join("proc/driver/nvidia/gpus")).ok()?;
    gpus.flatten().find_map(|gpu| {
        let text = fs::read_to_string(gpu.path().join("information")).ok()?;
        let field = |name: &str| {
            let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned());
            text.lines().find_map(value)
        };
        field("Model").filter(|_| field("Device Minor").as_deref() == Some(minor))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::containers::host_info::tests::root;

    #[test]
    fn gpus_are_the_devices_that_are_here() {
        let none = root(&[(
            "proc/driver/nvidia/gpus/0000:01:00.0/information",
            "Model: \t A100\nDevice Minor: \t 0\n",
        )]);
        assert_eq!(gpus(none.path()), Vec::<String>::new(), "a driver is no device");
        let some = root(&[
            (
                "proc/driver/nvidia/gpus/0000:01:00.0/information",
                "Model: \t\t NVIDIA A100\nDevice Minor: \t 1\n",
            ),
            ("dev/nvidia1", ""),
            ("dev/nvidia0", ""),
            ("dev/nvidiactl", ""),
            ("dev/nvidia-uvm", ""),
            ("dev/dri/renderD128", ""),
            ("dev/dri/renderD129", ""),
            ("dev/dri/card0", ""),
        ]);
        for (name, driver) in [("renderD128", "nvidia"), ("renderD129", "amdgpu")] {
            let device = some.path().join("sys/class/drm").join(name).join("device");
            fs::create_dir_all(&device).unwrap();
            std::os::unix::fs::symlink(format!("../../bus/drivers/{driver}"), device.join("driver")).unwrap();
        }
        assert_eq!(
            gpus(some.path()),
            ["nvidia0", "nvidia1: NVIDIA A100", "renderD129: amdgpu"]
        );
    }

    #[test]
    fn what_files_say_is_found_and_no_limit_is_none() {
        let meminfo = ("proc/meminfo", "MemTotal:       16384 kB\nMemFree: 1 kB\n");
        let kernel = ("proc/sys/kernel/osrelease", "6.1.0-13-amd64\n");
        let limited = root(&[
            meminfo,
            kernel,
            ("sys/fs/cgroup/cpu.max", "50000 100000\n"),
            ("sys/fs/cgroup/memory.max", "8388608\n"),
        ]);
        let found = read(limited.path(), limited.path());
        assert_eq!(found.kernel, "6.1.0-13-amd64");
        assert_eq!(
            (found.cpu_limit_millis, found.memory_limit_bytes),
            (Some(500), Some(8 << 20))
        );
        assert_eq!((found.memory_bytes, found.gpus), (16 << 20, vec![]));
        assert!(found.cpus > 0 && found.disk_bytes >= found.disk_free_bytes && found.disk_free_bytes > 0);
        let free = root(&[
            meminfo,
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712",
            ),
        ]);
        let found = read(free.path(), free.path());
        assert_eq!((found.cpu_limit_millis, found.memory_limit_bytes), (None, None));
    }
}
