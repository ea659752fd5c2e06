//! Ends exclusive agents when their lease does, on a thread of its own.
//!
//! The runtime's workers may be held up, by a file system for one, and then no task notices that the
//! lease has ended; nor does any of them know that the machine was suspended. This thread waits for nothing but the end
//! of the lease, by the clock that does ([`super::boot_instant`]), and touches no file.
//! Agents' tasks notice the same end on their own and wait for the processes to be gone. And where this
//! whole process stands still, each agent's shim holds it to the same end ([`super::deadline`]).

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use super::{
    boot_instant::{Alarm, BootInstant},
    deadline::{Deadline, LeaseEnd},
};
use crate::process::handle::kill_all;

/// Before the alarm is asked again after an error.
const LOOK: Duration = Duration::from_millis(10);

/// Cheap to clone; its thread ends with the last clone.
#[derive(Debug, Clone)]
pub(crate) struct Fence(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    /// The same end, for the shims.
    deadline: Deadline,
    path: PathBuf,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Goes off at the end of the lease, and after any change that can't wait for that.
    alarm: Alarm,
}

#[derive(Debug, Default)]
struct State {
    /// Until when exclusive agents may act.
    until: BootInstant,
    /// The shims of those that run.
    keepers: BTreeSet<i32>,
    closed: bool,
}

impl Shared {
    /// Held for a few instructions and signals only, never while a process is started or waited for.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        self.wake_at((!state.closed).then_some(state.until));
    }

    /// Wakes the thread then, or at once.
    fn wake_at(&self, at: Option<BootInstant>) {
        if let Err(error) = self.alarm.set(at.unwrap_or_default()) {
            // The shims know the end of the lease too.
            tracing::warn!(%error, "cannot set the timer for the lease expiry");
        }
    }

    fn watch(&self) {
        loop {
            if self.alarm.wait().is_err() {
                thread::sleep(LOOK);
            }
            let mut state = self.lock();
            if state.closed {
                return;
            }
            if state.until.has_passed() {
                std::mem::take(&mut state.keepers).into_iter().for_each(kill_all);
            } else {
                // It was put off when the alarm had gone off already.
                self.wake_at(Some(state.until));
            }
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.change(|state| state.closed = true);
    }
}

impl Fence {
    /// Starts the thread. Shims read the end of the lease in the file at `path`. What an earlier start has written there
    /// holds until this one has a lease of its own: for its agents, and for the checks and commands that run beside them.
    ///
    /// # Errors
    /// When the system has no thread, memory or timer to give.
    pub(crate) fn start(path: &Path) -> io::Result<Self> {
        let deadline = Deadline::open(path)?;
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                until: LeaseEnd::of(File::open(path)?).read(),
                ..State::default()
            }),
            alarm: Alarm::new()?,
        });
        let watched = shared.clone();
        thread::Builder::new()
            .name("fence".into())
            .spawn(move || watched.watch())?;
        Ok(Self(Arc::new(Handle {
            shared,
            deadline,
            path: path.to_owned(),
        })))
    }

    /// Exclusive agents may act until then. A lease is never taken back: it runs out.
    pub(crate) fn set(&self, until: BootInstant) {
        self.0.deadline.set(until);
        self.0.shared.change(|state| state.until = until);
    }

    /// See [`Deadline::set_notice`].
    pub(super) fn set_notice(&self, notice: Duration) {
        self.0.deadline.set_notice(notice);
    }

    /// Where a shim reads the end of the lease.
    pub(crate) fn path(&self) -> &Path {
        &self.0.path
    }

    /// Ends this shim's agent with the lease, or at once if there is none, until the guard is dropped.
    pub(crate) fn guard(&self, keeper: i32) -> FenceGuard {
        self.0.shared.change(|state| {
            state.keepers.insert(keeper);
        });
        FenceGuard {
            shared: self.0.shared.clone(),
            keeper,
        }
    }
}

/// One agent's registration with the lease watchdog. It lasts until the guard is dropped.
#[derive(Debug)]
pub(crate) struct FenceGuard {
    shared: Arc<Shared>,
    keeper: i32,
}

impl Drop for FenceGuard {
    fn drop(&mut self) {
        self.shared.lock().keepers.remove(&self.keeper);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::process::{CommandExt, ExitStatusExt},
        process::{Child, Command},
    };

    use nix::{
        sys::signal::{Signal, kill},
        unistd::Pid,
    };

    use super::*;

    fn sleeper() -> (Child, i32) {
        let child = Command::new("sleep")
            .arg("1000")
            .process_group(0)
            .spawn()
            .unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        (child, pid)
    }

    #[test]
    fn it_needs_no_runtime_to_end_what_a_lease_no_longer_covers() {
        let fence = Fence::start(tempfile::NamedTempFile::new().unwrap().path()).unwrap();
        let ((mut one, first), (mut two, second)) = (sleeper(), sleeper());
        fence.set(BootInstant::now() + Duration::from_secs(60));
        let _post = fence.guard(first);
        drop(fence.guard(second));
        let until = BootInstant::now() + Duration::from_millis(200);
        fence.set(until);
        assert_eq!(one.wait().unwrap().signal(), Some(9));
        assert!(until.has_passed());
        // All of a pass end under its lock, and the first signal counts.
        drop(fence.0.shared.lock());
        kill(Pid::from_raw(second), Signal::SIGTERM).unwrap();
        assert_eq!(
            two.wait().unwrap().signal(),
            Some(15),
            "it was not under guard any more"
        );
        // What starts too late ends at once.
        let (mut three, third) = sleeper();
        let _post = fence.guard(third);
        assert_eq!(three.wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn a_command_beside_an_agent_that_was_taken_up_lives_as_long_as_the_earlier_lease() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let until = BootInstant::now() + Duration::from_millis(500);
        Fence::start(file.path()).unwrap().set(until);
        let (mut command, pid) = sleeper();
        let next = Fence::start(file.path()).unwrap();
        let _post = next.guard(pid);
        assert_eq!(command.wait().unwrap().signal(), Some(9));
        assert!(until.has_passed());
    }
}
