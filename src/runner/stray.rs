//! Processes that outlived what they belong to, found in `/proc` and ended.
//!
//! A process that an agent started may leave its group and session, and so no signal to a group is
//! proof that nothing of the agent acts any more. What belongs together is known by its environment,
//! which names the container and the replica, by its user where it has one of its own, and by descent. Nothing here
//! returns before a look finds nothing more that can be killed.
//!
//! In most containers not even root may read the environment of other users' processes, and nobody that of a keeper
//! ([`super::keeper`]), which has the same words on its command line.
//!
//! Left out: what cleared its environment *and* lost its keeper to a SIGKILL, where it has no user of its own; and, where
//! nobody may read environments, all that lost its keeper and has a user that its spec named.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    iter::successors,
    path::Path,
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
pub(super) struct Mark {
    /// What stands in their environments.
    entries: Vec<String>,
    /// Users that only they are, but for processes of other runners on this machine, which have keepers of their own.
    users: Vec<u32>,
    /// Keepers that are left alone, with all below them.
    spared: Vec<i32>,
}

impl Mark {
    pub(super) fn of_container(container: ContainerId) -> Self {
        Self::new(format!("QUORATE_CONTAINER={container}"))
    }

    /// Its replica may have another one here, while a roll-out hands it over.
    pub(super) fn of_placement(container: ContainerId, placement: PlacementId) -> Self {
        let mut mark = Self::of_container(container);
        mark.entries.push(format!("QUORATE_PLACEMENT={placement}"));
        mark
    }

    /// Of what one start of a runner asks for its version.
    pub(super) fn of_look(boot: u64) -> Self {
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

    /// Without these keepers and their agents.
    pub(super) fn sparing(self, spared: Vec<i32>) -> Self {
        Self { spared, ..self }
    }

    /// With the users that only these processes have.
    pub(super) fn with_users(mut self, users: impl IntoIterator<Item = u32>) -> Self {
        self.users.extend(users);
        self
    }

    /// Words such as `QUORATE_LOOK=1`: the variables that make the mark.
    pub(super) fn entries(&self) -> &[String] {
        &self.entries
    }

    /// Whether a word may be one of a mark.
    pub(super) fn is_entry(word: &str) -> bool {
        word.starts_with(PREFIX) && word.contains('=')
    }

    /// Whether a process carries it. One that has ended carries nothing.
    fn is_on(&self, process: &Path) -> bool {
        let mut words = fs::read(process.join("environ")).unwrap_or_default();
        if words.is_empty() {
            words = command_line(process);
        }
        self.is_in(&words)
    }

    /// Whether its words are among these, each of which ends with a zero.
    fn is_in(&self, words: &[u8]) -> bool {
        let carried = |one: &String| words.split(|b| *b == 0).any(|word| word == one.as_bytes());
        self.entries.iter().all(carried)
    }

    /// Whether a process is one of its users.
    fn has_user_of(&self, process: &Path) -> bool {
        let owner = || user(&fs::read_to_string(process.join("status")).ok()?);
        !self.users.is_empty() && owner().is_some_and(|owner| self.users.contains(&owner))
    }

    /// Whether this process has a keeper that does not carry it: another runner's. No agent can pass for one, as that is
    /// another user's.
    fn is_kept_by_another(&self, proc: &Path, parents: &BTreeMap<i32, i32>, pid: i32) -> bool {
        line(parents, pid).any(|above| {
            let process = proc.join(above.to_string());
            is_keeper(&command_line(&process)) && !self.has_user_of(&process) && !self.is_on(&process)
        })
    }
}

fn command_line(process: &Path) -> Vec<u8> {
    fs::read(process.join("cmdline")).unwrap_or_default()
}

fn is_keeper(command_line: &[u8]) -> bool {
    let mut words = command_line.split(|b| *b == 0);
    words.nth(1) == Some(exec::SUBCOMMAND.as_bytes())
}

/// The real user in `/proc/PID/status`, of which no process can hide its own.
fn user(status: &str) -> Option<u32> {
    let line = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// All users that some process is.
pub(super) fn users(proc: &Path) -> BTreeSet<u32> {
    let all = fs::read_dir(proc).into_iter().flatten().flatten();
    all.filter_map(|entry| user(&fs::read_to_string(entry.path().join("status")).ok()?))
        .collect()
}

/// Kills what carries the mark and what descends from it, but not this process, until nothing is left.
/// Gives how many were killed. Blocks.
pub(super) fn sweep(proc: &Path, mark: &Mark) -> usize {
    let (begin, mut complained, mut all) = (Instant::now(), false, 0);
    loop {
        let parents = parents(proc);
        let marked = |pid: &i32| {
            let process = proc.join(pid.to_string());
            mark.is_on(&process)
                || mark.has_user_of(&process) && !mark.is_kept_by_another(proc, &parents, *pid)
        };
        let roots: Vec<i32> = parents
            .keys()
            .copied()
            .filter(|pid| !is_this(*pid) && marked(pid) && !descends(&parents, *pid, &mark.spared))
            .collect();
        let found = parents
            .keys()
            .filter(|pid| !is_this(**pid) && descends(&parents, **pid, &roots));
        let killed = found.filter(|pid| end(**pid)).count();
        if killed == 0 {
            break;
        }
        all = all.max(killed);
        if begin.elapsed() > SLOW && !std::mem::replace(&mut complained, true) {
            tracing::warn!(
                killed,
                ?mark,
                "processes were killed and are still there; waiting for their end"
            );
        }
        thread::sleep(LOOK);
    }
    all
}

/// Kills all living descendants of this process, once.
pub(super) fn kill_descendants(proc: &Path) {
    for pid in descendants(proc, std::process::id().cast_signed()) {
        end(pid);
    }
}

/// The descendants of a process. One may be missed while others begin or end, so the caller looks again.
///
/// All keepers of a container ask at the same moment when its lease ends. They follow the kernel's lists of children, because
/// a look at all processes by each of them would stall the machine. Only a kernel without `CONFIG_PROC_CHILDREN` needs that.
fn descendants(proc: &Path, root: i32) -> BTreeSet<i32> {
    let mut found = BTreeSet::new();
    if proc.join(format!("{root}/task/{root}/children")).exists() {
        let mut next = vec![root];
        while let Some(pid) = next.pop() {
            if found.insert(pid) {
                next.extend(children(proc, pid));
            }
        }
    } else {
        let parents = parents(proc);
        found.extend(parents.keys().filter(|pid| descends(&parents, **pid, &[root])));
    }
    found.remove(&root);
    found
}

/// The children of all threads of a process. One that has ended has none.
fn children(proc: &Path, pid: i32) -> Vec<i32> {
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
    (!matches!(state, "Z" | "X")).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_are_read_past_any_name() {
        assert_eq!(parent("7 (a) S 9) Z 3) S 12 7 7"), Some(12));
        assert_eq!(parent("7 (sleep) Z 12 7 7"), None);
        assert_eq!(parent(""), None);
    }

    #[test]
    fn descent_goes_over_generations_and_ends_in_rings() {
        let parents = BTreeMap::from([(5, 4), (4, 3), (3, 1), (6, 1), (8, 9), (9, 8)]);
        assert!(descends(&parents, 5, &[3]) && descends(&parents, 3, &[3]));
        assert!(!descends(&parents, 6, &[3]) && !descends(&parents, 8, &[3]));
    }

    /// Each of 600 keepers once read the state of all processes, and nothing else on the machine had its turn for seconds.
    #[test]
    fn descendants_are_found_without_a_look_at_all_processes_where_the_kernel_lists_children() {
        let proc = tempfile::tempdir().unwrap();
        let write = |path: String, text: String| {
            let path = proc.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for (pid, parent) in [(3, 1), (4, 3), (5, 4), (6, 1)] {
            write(format!("{pid}/stat"), format!("{pid} (sh) S {parent} 1 1"));
        }
        assert_eq!(descendants(proc.path(), 3), [4, 5].into());

        // The lists name other processes, which shows what was read. 8 has ended, and 9 closes a ring.
        for (pid, thread, list) in [(3, 3, "7 8 "), (7, 7, ""), (7, 70, "9 "), (9, 9, "3 ")] {
            write(format!("{pid}/task/{thread}/children"), list.into());
        }
        assert_eq!(descendants(proc.path(), 3), [7, 8, 9].into());
    }

    #[test]
    fn a_mark_is_whole_entries() {
        let mark = Mark::of_placement(ContainerId(1), PlacementId(2));
        let [container, placement] = mark.entries() else {
            panic!("{mark:?}")
        };
        assert!(mark.is_in(format!("A=b\0{placement}\0{container}\0").as_bytes()));
        assert!(!mark.is_in(format!("{container}\0X{placement}\0").as_bytes()));
        assert!(!mark.is_in(format!("{container}\0{placement}2\0").as_bytes()));
        assert!(!mark.is_in(b""));
        assert!(mark.entries().iter().all(|entry| Mark::is_entry(entry)));
    }

    #[test]
    fn whose_environment_says_nothing_is_known_by_its_user_or_its_command_line() {
        let proc = tempfile::tempdir().unwrap();
        let process = |pid: i32, environ: &str, cmdline: &str, user: u32| {
            let dir = proc.path().join(pid.to_string());
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join("environ"), environ).unwrap();
            fs::write(dir.join("cmdline"), cmdline).unwrap();
            fs::write(dir.join("status"), format!("Name:\tsh\nUid:\t{user}\t0\t0\t0\n")).unwrap();
            dir
        };
        let mark = Mark::of_container(ContainerId(1)).with_users([61_200]);
        let entry = &mark.entries()[0];
        assert!(mark.is_on(&process(2, "", &format!("quorate\0runner-exec\0{entry}\0"), 0)));
        let cleared = process(3, "A=b\0", "sh\0", 61_200);
        assert!(mark.has_user_of(&cleared) && !mark.is_on(&cleared));
        assert!(!mark.has_user_of(&process(4, "", "sh\0", 61_201)));

        // Another runner on this machine may have given this user to an agent of its own.
        let other = "quorate\0runner-exec\0QUORATE_CONTAINER=c-2\0";
        process(5, "", other, 0);
        // An agent that lost its keeper, and says that it has another one.
        process(6, "QUORATE_CONTAINER=c-2\0", other, 61_200);
        let parents = BTreeMap::from([(2, 1), (3, 2), (5, 1), (7, 5), (6, 1), (8, 6)]);
        let kept = |pid| mark.is_kept_by_another(proc.path(), &parents, pid);
        assert_eq!([3, 7, 6, 8].map(kept), [false, true, false, false]);
        assert_eq!(users(proc.path()), [0, 61_200, 61_201].into());
    }
}
