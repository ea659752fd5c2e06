//! The limit of an agent's memory, and who is to blame when memory runs out. Everything here blocks.
//!
//! Where the runner has a control group in which it may make others, each agent gets one, and the kernel holds all its
//! processes to the limit together. Elsewhere each process is held to it by `RLIMIT_DATA`, and its allocations fail.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::model::PlacementId;

/// Where a container has its own group, by version 1 and by version 2 of control groups.
const OWN: [&str; 2] = ["/sys/fs/cgroup/memory", "/sys/fs/cgroup"];

/// How a process is limited.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Limit {
    #[default]
    None,
    /// To so many bytes.
    Rlimit(u64),
    /// By the group in this directory.
    Cgroup(PathBuf),
}

impl Limit {
    /// Puts this process under it.
    ///
    /// # Errors
    /// What the system says.
    pub(super) fn enter(&self) -> io::Result<()> {
        // When a container runs out of memory the kernel is to take an agent, not the runner. Not every user may say so.
        let _ = fs::write("/proc/self/oom_score_adj", "500");
        match self {
            Self::None => Ok(()),
            Self::Rlimit(bytes) => {
                let (soft, hard) = getrlimit(Resource::RLIMIT_DATA)?;
                Ok(setrlimit(
                    Resource::RLIMIT_DATA,
                    soft.min(*bytes),
                    hard.min(*bytes),
                )?)
            }
            Self::Cgroup(dir) => fs::write(dir.join("cgroup.procs"), "0"),
        }
    }

    /// For the record.
    pub(super) fn words(&self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Rlimit(_) => Some("memory is limited by rlimit"),
            Self::Cgroup(_) => Some("memory is limited by cgroup"),
        }
    }

    /// How many processes the kernel has killed for want of memory: of the agent where that is known, else of the container.
    pub(super) fn oom_kills(&self) -> u64 {
        let of = |dir: &Path| {
            ["memory.events", "memory.oom_control"]
                .iter()
                .find_map(|file| counter(dir, file, "oom_kill "))
        };
        let kills = match self {
            Self::Cgroup(dir) => of(dir),
            Self::None | Self::Rlimit(_) => OWN.iter().find_map(|dir| of(Path::new(dir))),
        };
        kills.unwrap_or_default()
    }

    /// Whether memory is why a process failed, and whose fault that was. `before` is [`Self::oom_kills`] at its start.
    pub(super) fn blame(&self, before: u64, killed: bool) -> Option<&'static str> {
        if self.oom_kills() <= before {
            return None;
        }
        let Self::Cgroup(dir) = self else {
            return killed.then_some(
                "oom: its container ran out of memory, which this agent or another one had taken",
            );
        };
        let hits = counter(dir, "memory.events", "oom ").or_else(|| counter(dir, "memory.failcnt", ""));
        Some(match hits {
            Some(1..) => "oom: it needed more than its `resources.memory_bytes`",
            _ => "oom: its container ran out of memory, although this agent kept to its limit",
        })
    }
}

fn counter(dir: &Path, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(dir.join(file)).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.parse().ok())
}

/// The control groups in which agents' own groups may be made.
#[derive(Debug, Clone)]
pub(super) struct Cgroups(Vec<PathBuf>);

impl Cgroups {
    /// The one that was configured, or else the container's own if the runner is known to be in one.
    pub(super) fn new(configured: Option<PathBuf>, in_container: bool) -> Self {
        let own = OWN.iter().filter(|_| in_container).map(PathBuf::from);
        Self(configured.map_or_else(|| own.collect(), |dir| vec![dir]))
    }

    fn of(&self, id: PlacementId) -> impl Iterator<Item = PathBuf> {
        self.0
            .iter()
            .map(move |parent| parent.join(format!("quorate-{id}")))
    }

    /// The best limit that can be had for a placement.
    pub(super) fn limit(&self, id: PlacementId, bytes: u64) -> Limit {
        if bytes == 0 {
            return Limit::None;
        }
        let limited = |dir: &PathBuf| {
            let set = |file: PathBuf| file.exists() && fs::write(file, bytes.to_string()).is_ok();
            let there = dir.exists() || fs::create_dir(dir).is_ok();
            there && (set(dir.join("memory.max")) || set(dir.join("memory.limit_in_bytes")))
        };
        self.of(id)
            .find(limited)
            .map_or(Limit::Rlimit(bytes), Limit::Cgroup)
    }

    /// Removes a placement's group.
    pub(super) fn release(&self, id: PlacementId) {
        for dir in self.of(id) {
            // Most placements have none.
            let _ = fs::remove_dir(dir);
        }
    }
}
