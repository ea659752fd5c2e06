//! The limits of an agent's memory, CPU and processes, and who is to blame when memory runs out. Everything here blocks.
//!
//! Where the runner has control groups in which it may make others, each agent gets its own, and the kernel holds all its
//! processes to the limits together. Version 2 of control groups has one for all limits, and version 1 has one for each.
//!
//! Elsewhere the shim polls memory ([`super::memory_watch`]), `RLIMIT_NPROC` limits the processes of an agent that has a user
//! of its own, and nothing limits CPU.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use nix::sys::resource::Resource;

use super::{
    confinement::{PROCESSES, lower},
    memory_watch::MemoryWatch,
};
use crate::{
    config::AgentsConfig,
    containers::host_info,
    machine::{self, is_root_cgroup},
    model::{PlacementId, Resources},
};

/// Where a container has its own groups, by version 1 and by version 2 of control groups.
const OWN: [&str; 4] = [
    "/sys/fs/cgroup/memory",
    "/sys/fs/cgroup/cpu",
    "/sys/fs/cgroup/pids",
    "/sys/fs/cgroup",
];

/// Microseconds in which an agent gets its share of CPU. A new group has this period.
const PERIOD: u64 = 100_000;

/// The kernel takes no smaller share of a period, in microseconds.
const LEAST_QUOTA: u64 = 1_000;

const OVER_LIMIT: &str = "oom: the agent exceeded its `resources.memory_bytes`";

/// How a process is limited. By default it is not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Limit {
    /// The groups that it enters.
    groups: BTreeSet<PathBuf>,
    /// A group that only bounds its processes. It asked for none, so it runs also where it can't enter that.
    process_group: Option<PathBuf>,
    /// Resident bytes, by polling.
    watch: Option<MemoryWatch>,
    /// Processes and threads of its user, by rlimit.
    processes: Option<u64>,
    /// Which of its groups limits memory. Only the runner knows this.
    memory_group: Option<PathBuf>,
    /// Whether one of its groups limits CPU. Only the runner knows this.
    limits_cpu: bool,
}

impl Limit {
    /// As arguments.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = String> {
        let groups = self
            .groups
            .iter()
            .map(|dir| format!("--cgroup={}", dir.display()));
        let process_group = self.process_group.iter();
        groups
            .chain(process_group.map(|dir| format!("--process-cgroup={}", dir.display())))
            .chain(
                self.watch
                    .iter()
                    .map(|watch| format!("--resident={}:{}", watch.bytes, watch.counter.display())),
            )
            .chain(self.processes.map(|most| format!("--processes={most}")))
    }

    /// Takes one of [`Self::arguments`]; gives whether it is one.
    pub(crate) fn take(&mut self, word: &str) -> bool {
        let (name, value) = word.split_once('=').unwrap_or_default();
        match (name, value.parse()) {
            ("--cgroup", _) => _ = self.groups.insert(value.into()),
            ("--process-cgroup", _) => self.process_group = Some(value.into()),
            ("--processes", Ok(most)) => self.processes = Some(most),
            ("--resident", _) => {
                let (bytes, counter) = value.split_once(':').unwrap_or_default();
                self.watch = bytes.parse().ok().map(|bytes| MemoryWatch {
                    bytes,
                    counter: counter.into(),
                });
                return self.watch.is_some();
            }
            _ => return false,
        }
        true
    }

    /// Starts to poll the memory of this process's descendants, if that is how it is limited.
    pub(crate) fn start_watch(&self) -> io::Result<()> {
        self.watch.clone().map_or(Ok(()), MemoryWatch::start)
    }

    /// Puts this process under it.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn enter(&self) -> io::Result<()> {
        // When a container runs out of memory the kernel is to take an agent, not the runner. Not every user may say so.
        let _ = fs::write("/proc/self/oom_score_adj", "500");
        // The runner's systemd unit raises its priority above that of agents.
        if rustix::process::getpriority_process(None).is_ok_and(|nice| nice < 0) {
            rustix::process::setpriority_process(None, 0)?;
        }
        for dir in &self.groups {
            fs::write(dir.join("cgroup.procs"), "0")?;
        }
        if let Some(dir) = &self.process_group {
            let _ = fs::write(dir.join("cgroup.procs"), "0");
        }
        if let Some(most) = self.processes {
            lower(Resource::RLIMIT_NPROC, most)?;
        }
        Ok(())
    }

    /// For the record.
    pub(crate) fn words(&self) -> Option<&'static str> {
        match (&self.memory_group, &self.watch, self.limits_cpu) {
            (Some(_), _, true) => Some("memory and CPU are limited by cgroup"),
            (Some(_), _, false) => Some("memory is limited by cgroup"),
            (None, Some(_), true) => Some("memory is limited by polling, and CPU by cgroup"),
            (None, Some(_), false) => Some("memory is limited by polling"),
            (None, None, true) => Some("CPU is limited by cgroup"),
            (None, None, false) => None,
        }
    }

    /// How many processes the kernel has killed for want of memory: of the agent where that is known, else of the container.
    pub(crate) fn oom_kills(&self) -> u64 {
        let of = |dir: &Path| {
            ["memory.events", "memory.oom_control"]
                .iter()
                .find_map(|file| counter(dir, file, "oom_kill "))
        };
        let kills = match &self.memory_group {
            Some(dir) => of(dir),
            None => ["memory", ""]
                .iter()
                .find_map(|controller| of(&host_info::usage_cgroup(Path::new("/"), controller))),
        };
        kills.unwrap_or_default()
    }

    /// Whether memory is why a process failed, and whose fault that was. `before` is [`Self::oom_kills`] at its start.
    pub(crate) fn blame(&self, before: u64, killed: bool) -> Option<&'static str> {
        if self.watch.as_ref().is_some_and(|watch| watch.kills() > 0) {
            return Some(OVER_LIMIT);
        }
        if self.oom_kills() <= before {
            return None;
        }
        let Some(dir) = &self.memory_group else {
            return killed
                .then_some("oom: the container ran out of memory, used by this agent or another one");
        };
        let hits = counter(dir, "memory.events", "oom ").or_else(|| counter(dir, "memory.failcnt", ""));
        Some(match hits {
            Some(1..) => OVER_LIMIT,
            _ => "oom: the container ran out of memory, although this agent was within its limit",
        })
    }
}

fn counter(dir: &Path, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(dir.join(file)).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.parse().ok())
}

/// The control groups in which agents' own groups may be made.
#[derive(Debug, Clone)]
pub(crate) struct Cgroups {
    parents: Vec<PathBuf>,
}

impl Cgroups {
    /// Those that were configured, or else the container's own if the runner is known to be in one.
    pub(crate) fn new(config: &AgentsConfig, in_container: bool) -> Self {
        let configured = &config.cgroups;
        let mut parents = configured.to_vec();
        if parents.is_empty() && in_container {
            // In a group beside its container an agent would be free of the container's limits.
            parents.extend(OWN.iter().map(PathBuf::from).filter(|dir| !is_root_cgroup(dir)));
        }
        parents.retain(|dir| dir.join("cgroup.procs").exists());
        for dir in configured.iter().filter(|dir| !parents.contains(dir)) {
            tracing::warn!(dir = %dir.display(), "a directory in `agents.cgroups` is not a cgroup");
        }
        for dir in &parents {
            hand_down(dir);
        }
        Self { parents }
    }

    fn of(&self, id: PlacementId) -> impl Iterator<Item = PathBuf> {
        self.parents
            .iter()
            .map(move |parent| parent.join(format!("quorate-{id}")))
    }

    /// The best limits that can be had for a placement. `own_user` says that nobody else is its user. `run_dir` is a
    /// directory that is removed when its process ends.
    pub(crate) fn limit(&self, id: PlacementId, asked: Resources, own_user: bool, run_dir: &Path) -> Limit {
        let made = self
            .of(id)
            .filter(|dir| dir.exists() || fs::create_dir(dir).is_ok());
        let dirs: Vec<_> = made.collect();
        let bytes = Some(asked.memory_bytes).filter(|bytes| *bytes > 0);
        let quota =
            (asked.cpu_millis > 0).then(|| asked.cpu_millis.saturating_mul(PERIOD / 1000).max(LEAST_QUOTA));
        let processes = most_processes();
        let memory_group = set(&dirs, ["memory.max", "memory.limit_in_bytes"], bytes);
        let cpu_group = set(&dirs, ["cpu.max", "cpu.cfs_quota_us"], quota);
        let process_group = set(&dirs, ["pids.max"; 2], Some(processes));
        // As with `docker run --memory`, it may swap as much again. Otherwise it would fill the swap space before it is killed.
        set(&dirs, ["memory.swap.max"; 2], bytes);
        let unenforced = bytes.filter(|_| memory_group.is_none());
        Limit {
            watch: unenforced.map(|bytes| MemoryWatch {
                bytes,
                counter: run_dir.join("oom-kills"),
            }),
            processes: own_user.then_some(processes),
            memory_group: memory_group.clone(),
            limits_cpu: cpu_group.is_some(),
            groups: memory_group.into_iter().chain(cpu_group).collect(),
            process_group,
        }
    }

    /// Removes a placement's groups.
    pub(crate) fn release(&self, id: PlacementId) {
        for dir in self.of(id) {
            // Most placements have none.
            let _ = fs::remove_dir(dir);
        }
    }
}

/// How many processes and threads one agent may have. Half of what the container may have is left to all others.
fn most_processes() -> u64 {
    machine::thread_limit(Path::new("/")).map_or(PROCESSES, |all| (all / 2).min(PROCESSES))
}

/// Sets a limit, whose file has these names in version 2 and in version 1, and gives the group that has it. Without a value
/// the limit of an earlier spec is lifted.
fn set(dirs: &[PathBuf], [v2, v1]: [&str; 2], value: Option<u64>) -> Option<PathBuf> {
    let write = |file: PathBuf, none: &str| {
        let text = value.map_or_else(|| none.to_owned(), |value| value.to_string());
        file.exists() && fs::write(file, text).is_ok()
    };
    let found = dirs
        .iter()
        .find(|dir| write(dir.join(v2), "max") || write(dir.join(v1), "-1"));
    value.and(found.cloned())
}

/// Lets the groups below one of version 2 have limits. No process could enter them if that one has processes itself.
fn hand_down(dir: &Path) {
    let file = dir.join("cgroup.subtree_control");
    if file.exists() && fs::read(dir.join("cgroup.procs")).is_ok_and(|all| all.is_empty()) {
        for controller in ["+memory", "+cpu", "+pids"] {
            // An agent's reason says which limits it has got.
            let _ = fs::write(&file, controller);
        }
    }
}
