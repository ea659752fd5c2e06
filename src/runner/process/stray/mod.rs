//! Finds leftover agent processes in `/proc` and kills them.
//!
//! A process that an agent started can leave its process group and session, so signalling the group does not prove
//! that the agent has stopped. An agent's processes are identified by their environment, which names the container
//! and the replica, by their user if the agent has its own, and by ancestry. A sweep returns only after a pass finds
//! nothing more that can be killed.
//!
//! In most containers even root cannot read the environment of other users' processes. No process can read that of a
//! shim (the parent process of an agent's program), which therefore carries the same markers on its command line.
//!
//! A sweep misses a process that cleared its environment *and* lost its shim to SIGKILL, unless the agent has its own
//! user. Where environments are unreadable, it misses any process that lost its shim and runs as a user named in the
//! spec. It may also miss the child of a process without a shim that forks and exits during a pass.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    iter::successors,
    mem,
    path::Path,
    sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError},
    thread,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::exec;
use crate::model::{ContainerId, PlacementId};

/// Between two looks for what was killed and is still there.
const LOOK: Duration = Duration::from_millis(5);

/// What takes longer to die than this, in a file system that hangs say, is worth a line in the log.
const SLOW: Duration = Duration::from_secs(5);

/// What the words of a mark begin with.
const PREFIX: &str = "QUORATE_";

/// What tells all processes of one container, or of one placement in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mark {
    /// What stands in their environments.
    entries: Vec<String>,
    /// Users that only they are, but for processes of other runners on this machine, which have shims of their own.
    users: Vec<u32>,
    /// Shims that are left alone, with all below them.
    spared: Vec<i32>,
}

impl Mark {
    pub(crate) fn of_container(container: ContainerId) -> Self {
        Self::new(format!("QUORATE_CONTAINER={container}"))
    }

    /// Its replica may have another one here, while a roll-out hands it over.
    pub(crate) fn of_placement(container: ContainerId, placement: PlacementId) -> Self {
        let mut mark = Self::of_container(container);
        mark.entries.push(format!("QUORATE_PLACEMENT={placement}"));
        mark
    }

    /// Of what one start of a runner asks for its version.
    pub(crate) fn of_look(boot: u64) -> Self {
        Self::new(format!("QUORATE_LOOK={boot}"))
    }

    fn new(entry: String) -> Self {
        Self {
            entries: vec![entry],
            users: Vec::new(),
            spared: Vec::new(),
        }
    }

    /// Of one command among these processes, such as a health check. It ends with them, and they do not end with it.
    pub(super) fn of_part(&self) -> Self {
        let mut mark = Self::new(format!("QUORATE_EXEC={}", rand::random::<u64>()));
        mark.entries.extend_from_slice(&self.entries);
        mark
    }

    /// Without these shims and their agents.
    pub(crate) fn sparing(self, spared: Vec<i32>) -> Self {
        Self { spared, ..self }
    }

    /// With the users that only these processes have.
    pub(crate) fn with_users(mut self, users: impl IntoIterator<Item = u32>) -> Self {
        self.users.extend(users);
        self
    }

    /// Words such as `QUORATE_LOOK=1`: the variables that make the mark.
    pub(crate) fn entries(&self) -> &[String] {
        &self.entries
    }

    /// Whether a word may be one of a mark.
    pub(super) fn is_entry(word: &str) -> bool {
        word.starts_with(PREFIX) && word.contains('=')
    }
}

/// The result of one scan of all processes.
#[derive(Debug)]
struct ProcessScan {
    parents: BTreeMap<i32, i32>,
    /// The processes that have each requested environment entry. Other entries, of which an agent may have any number, are ignored.
    by_entry: BTreeMap<String, BTreeSet<i32>>,
    by_user: BTreeMap<u32, BTreeSet<i32>>,
}

impl ProcessScan {
    fn take(proc: &Path, entries: BTreeSet<String>) -> Self {
        let mut census = Self {
            parents: parents(proc),
            by_entry: entries
                .into_iter()
                .map(|entry| (entry, BTreeSet::new()))
                .collect(),
            by_user: BTreeMap::new(),
        };
        for &pid in census.parents.keys() {
            let process = proc.join(pid.to_string());
            let words = words(&process);
            for word in words.split(|b| *b == 0).flat_map(str::from_utf8) {
                if let Some(carriers) = census.by_entry.get_mut(word) {
                    carriers.insert(pid);
                }
            }
            if let Some(user) = user(&process) {
                census.by_user.entry(user).or_default().insert(pid);
            }
        }
        census
    }

    /// The processes that carry all entries of a mark.
    fn carriers(&self, mark: &Mark) -> BTreeSet<i32> {
        let each: Option<Vec<_>> = mark
            .entries
            .iter()
            .map(|entry| self.by_entry.get(entry))
            .collect();
        let each = each.unwrap_or_default();
        let fewest = each.iter().copied().min_by_key(|pids| pids.len());
        let candidates = fewest.into_iter().flatten().copied();
        candidates
            .filter(|pid| each.iter().all(|pids| pids.contains(pid)))
            .collect()
    }

    /// The processes that carry a mark, and those of its users that no other runner keeps.
    fn marked(&self, proc: &Path, mark: &Mark) -> BTreeSet<i32> {
        let carriers = self.carriers(mark);
        let of_users = mark.users.iter().filter_map(|user| self.by_user.get(user));
        // No agent can pass for another runner's shim, as that is another user's.
        let keeps_for_another = |pid: i32| {
            let process = proc.join(pid.to_string());
            let is_of_users = || user(&process).is_some_and(|user| mark.users.contains(&user));
            !carriers.contains(&pid) && is_keeper(&command_line(&process)) && !is_of_users()
        };
        let owned = of_users.flatten().copied();
        let owned = owned.filter(|pid| !line(&self.parents, *pid).any(keeps_for_another));
        carriers.iter().copied().chain(owned).collect()
    }
}

/// Runs one scan at a time, and shares its result among all waiting callers. Otherwise thousands of agents that exit together
/// would each scan all processes.
#[derive(Debug, Default)]
struct ProcessScanner {
    next: Mutex<NextCensus>,
    turn: Mutex<()>,
}

/// The census that has not begun yet.
#[derive(Debug, Default)]
struct NextCensus {
    /// Those of the marks of all who wait for it.
    entries: BTreeSet<String>,
    taken: Arc<OnceLock<Arc<ProcessScan>>>,
}

impl ProcessScanner {
    /// A census that knows this mark and began after this call did. Blocks.
    fn fresh(&self, proc: &Path, mark: &Mark) -> Arc<ProcessScan> {
        let next = || self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = {
            let mut next = next();
            next.entries.extend(mark.entries.iter().cloned());
            Arc::clone(&next.taken)
        };
        Arc::clone(taken.get_or_init(|| {
            let _turn = self.turn.lock();
            let entries = mem::take(&mut *next()).entries;
            Arc::new(ProcessScan::take(proc, entries))
        }))
    }
}

/// The environment of a process, or its command line where that can't be read. Each word ends with a zero.
fn words(process: &Path) -> Vec<u8> {
    let of = |thread: &Path| {
        let files = ["environ", "cmdline"].into_iter();
        files
            .flat_map(|file| fs::read(thread.join(file)))
            .find(|words| !words.is_empty())
    };
    // Once the first thread has ended, only the others tell.
    let of_others = || {
        let threads = fs::read_dir(process.join("task")).ok()?;
        threads.flatten().find_map(|thread| of(&thread.path()))
    };
    of(process).or_else(of_others).unwrap_or_default()
}

fn command_line(process: &Path) -> Vec<u8> {
    fs::read(process.join("cmdline")).unwrap_or_default()
}

fn is_keeper(command_line: &[u8]) -> bool {
    let mut words = command_line.split(|b| *b == 0);
    words.nth(1) == Some(exec::SUBCOMMAND.as_bytes())
}

/// The real user in `/proc/PID/status`, of which no process can hide its own.
fn user(process: &Path) -> Option<u32> {
    let status = fs::read(process.join("status")).ok()?;
    // It has the program's name, which need not be text.
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// All users that some process is.
pub(crate) fn users(proc: &Path) -> BTreeSet<u32> {
    let all = fs::read_dir(proc).into_iter().flatten().flatten();
    all.filter_map(|entry| user(&entry.path())).collect()
}

/// Kills what carries the mark and what descends from it, but not this process, until nothing is left.
/// Gives how many were killed. Blocks.
pub(crate) fn sweep(mark: &Mark) -> usize {
    static CENSUSES: LazyLock<ProcessScanner> = LazyLock::new(ProcessScanner::default);
    let proc = Path::new("/proc");
    let (begin, mut complained, mut all) = (Instant::now(), false, 0);
    loop {
        let census = CENSUSES.fresh(proc, mark);
        let parents = &census.parents;
        let marked = census.marked(proc, mark).into_iter();
        let roots: Vec<i32> = marked
            .filter(|pid| !is_this(*pid) && !descends(parents, *pid, &mark.spared))
            .collect();
        if roots.is_empty() {
            break;
        }
        let found = parents
            .keys()
            .filter(|pid| !is_this(**pid) && descends(parents, **pid, &roots));
        let killed = found.filter(|pid| end(**pid)).count();
        if killed == 0 {
            break;
        }
        all = all.max(killed);
        if begin.elapsed() > SLOW && !mem::replace(&mut complained, true) {
            tracing::warn!(
                killed,
                ?mark,
                "killed processes are still present; waiting for them to exit"
            );
        }
        thread::sleep(LOOK);
    }
    all
}

/// Kills all living descendants of this process, once.
pub(super) fn kill_descendants(proc: &Path) {
    visit_descendants(proc, std::process::id().cast_signed(), |pid| {
        end(pid);
    });
}

/// Visits each descendant of a process as soon as its children are known, so that no growing tree holds up the visits. One may
/// be missed while others begin or end, so the caller looks again.
///
/// All shims of a container ask at the same moment when its lease ends. They follow the kernel's lists of children, because
/// a look at all processes by each of them would stall the machine. Only a kernel without `CONFIG_PROC_CHILDREN` needs that.
pub(crate) fn visit_descendants(proc: &Path, root: i32, mut visit: impl FnMut(i32)) {
    if proc.join(format!("{root}/task/{root}/children")).exists() {
        let (mut next, mut known) = (children(proc, root), BTreeSet::from([root]));
        while let Some(pid) = next.pop() {
            if known.insert(pid) {
                next.extend(children(proc, pid));
                visit(pid);
            }
        }
    } else {
        let parents = parents(proc);
        let others = parents.keys().copied().filter(|pid| *pid != root);
        others
            .filter(|pid| descends(&parents, *pid, &[root]))
            .for_each(visit);
    }
}

/// The children of all threads of a process. One that has ended has none.
pub(super) fn children(proc: &Path, pid: i32) -> Vec<i32> {
    let threads = fs::read_dir(proc.join(format!("{pid}/task")));
    let mut children = Vec::new();
    for thread in threads.into_iter().flatten().flatten() {
        let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(list.split(' ').filter_map(|child| child.parse::<i32>().ok()));
    }
    children
}

fn is_this(pid: i32) -> bool {
    pid.unsigned_abs() == std::process::id()
}

fn end(pid: i32) -> bool {
    kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok()
}

/// Whether `pid` is one of `roots` or comes from one.
fn descends(parents: &BTreeMap<i32, i32>, pid: i32, roots: &[i32]) -> bool {
    line(parents, pid).any(|at| roots.contains(&at))
}

/// A process, its parent, and so on.
fn line(parents: &BTreeMap<i32, i32>, pid: i32) -> impl Iterator<Item = i32> {
    let line = successors(Some(pid), |at| parents.get(at).copied());
    // No line is longer than there are processes; ids that were given anew meanwhile could form a ring.
    line.take(parents.len() + 1)
}

/// The parent of every process that has not ended.
fn parents(proc: &Path) -> BTreeMap<i32, i32> {
    let all = fs::read_dir(proc).into_iter().flatten().flatten();
    let known = all.filter_map(|entry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        Some((pid, parent(&String::from_utf8_lossy(&stat))?))
    });
    known.collect()
}

/// The parent in a line of `/proc/PID/stat`; none of a process that has ended. A program's name, in
/// brackets, may hold anything.
fn parent(stat: &str) -> Option<i32> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut words = rest.split(' ');
    let state = words.next()?;
    let parent = words.next()?.parse().ok()?;
    // The state is the first thread's, and others may go on without it. Their number is field 20 in proc_pid_stat(5).
    let threads: u32 = words.nth(15).and_then(|word| word.parse().ok()).unwrap_or(1);
    (!matches!(state, "Z" | "X") || threads > 1).then_some(parent)
}

#[cfg(test)]
mod tests;
