//! The shim's event loop.
//!
//! ```text
//!   Running ── stop request, or a deadline is near: stop signal ──> Stopping ── grace is over ──> SIGKILL
//!      └────── main process exits ──> Lingering ── SIGTERM ──> Terminating ─────────────────────> SIGKILL
//! ```
//!
//! In every phase the loop ends as soon as no process is left or a deadline has passed.

use std::{
    os::{fd::AsFd, unix::process::ExitStatusExt},
    time::Duration,
};

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::Signal,
        signalfd::{SignalFd, siginfo},
    },
    unistd::getppid,
};

use super::{
    END_ALL, Shim,
    control::{Control, Request, StopPolicy},
    signals::{self, os_signal},
};
use crate::{
    liveness::boot_instant::BootInstant,
    process::{
        shim_link::{ShimExit, ShimLink},
        status::ending,
    },
};

/// How long processes such as `tee` may outlive the main one before SIGTERM, and again before SIGKILL.
const LINGER: Duration = Duration::from_secs(2);

/// The same for commands and health checks, whose callers are waiting.
const COMMAND_LINGER: Duration = Duration::from_millis(300);

/// How long before its deadline an agent without a runner gets the stop signal.
const ORPHAN_NOTICE: Duration = Duration::from_secs(1);

/// For this long after the start, a reload or checkpoint signal waits for a handler. Programs that use `sigwait` never have one.
const STARTUP: Duration = Duration::from_secs(10);
const HANDLER_POLL: Duration = Duration::from_millis(100);

/// Why the shim stops or kills the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Runner,
    Lease,
    NoRunner,
    Timeout,
    /// The shim cannot wait for events, and so cannot enforce deadlines.
    Failure,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    Stopping(Cause),
    Lingering,
    Terminating,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    phase: Phase,
    phase_ends: Option<BootInstant>,
    policy: StopPolicy,
    /// Whether the loop has reacted to the exit of the main process.
    exit_handled: bool,
    /// Whether the shim received SIGTERM while the main process was running.
    is_terminated: bool,
    /// Signals that wait for a handler.
    held: Vec<Signal>,
}

impl Shim {
    /// Runs until no process is left.
    ///
    /// # Errors
    /// Why the remaining processes must be killed now.
    pub(super) fn watch(&mut self, queue: &SignalFd) -> Result<(), Cause> {
        loop {
            // Reaping comes first: whatever caused an exit is then visible to the next two steps.
            let has_children = self.reap();
            let deadline = self.enforce_deadlines()?;
            self.serve_requests()?;
            if self.ended.is_some() && !std::mem::replace(&mut self.progress.exit_handled, true) {
                self.handle_exit();
            }
            if !has_children {
                return Ok(());
            }
            self.advance_phase()?;
            let timers = [self.send_held(), self.progress.phase_ends];
            let until = timers.into_iter().flatten().fold(deadline, BootInstant::min);
            if let Some(signal) = self.wait(queue, until).map_err(|_| Cause::Failure)? {
                self.handle_signal(&signal)?;
            }
        }
    }

    /// Starts a stop if a deadline is near. Returns when to check again.
    fn enforce_deadlines(&mut self) -> Result<BootInstant, Cause> {
        if self.tether.is_none() && getppid() != self.runner {
            return Err(Cause::NoRunner);
        }
        let lease = self
            .lease
            .as_ref()
            .map(|lease| (Cause::Lease, lease.notice(), lease.read()));
        let orphaned = self.tether.as_ref().and_then(ShimLink::deadline);
        let orphaned = orphaned.map(|end| (Cause::NoRunner, ORPHAN_NOTICE, end));
        let mut next = BootInstant(Duration::MAX);
        for (cause, notice, end) in lease.into_iter().chain(orphaned) {
            let (now, warning) = (BootInstant::now(), BootInstant(end.0.saturating_sub(notice)));
            if end <= now {
                return Err(cause);
            }
            if warning <= now && !self.progress.policy.grace.is_zero() {
                // A renewal does not extend this stop: the runner does not know of it, and goes on checking health.
                self.stop(cause, self.progress.policy.grace.min(end.left()));
            }
            next = next.min(if warning <= now { end } else { warning });
        }
        Ok(next)
    }

    fn serve_requests(&mut self) -> Result<(), Cause> {
        for request in self.control.as_ref().map(Control::receive).unwrap_or_default() {
            match request {
                Request::Configure(policy) => self.progress.policy = policy,
                Request::Stop(policy) => {
                    self.progress.policy = policy;
                    self.stop(Cause::Runner, policy.grace);
                }
                Request::Notify(signal) if self.progress.held.contains(&os_signal(signal)) => {}
                Request::Notify(signal) => self.progress.held.push(os_signal(signal)),
                Request::Kill => return Err(Cause::Runner),
            }
        }
        Ok(())
    }

    fn stop(&mut self, cause: Cause, grace: Duration) {
        if self.progress.phase != Phase::Running || self.exited_by_itself() {
            return;
        }
        let policy = self.progress.policy;
        self.enter(Phase::Stopping(cause), grace);
        if !policy.main_first {
            self.signal_group(os_signal(policy.signal));
        } else if self.ended.is_none() {
            signals::to_process(self.head, os_signal(policy.signal));
        }
    }

    fn handle_exit(&mut self) {
        if let Some(capture) = &self.capture {
            capture.drain();
        }
        if self.progress.phase == Phase::Running {
            return self.enter(Phase::Lingering, self.linger());
        }
        // The main process can no longer pass the stop signal on.
        let signal = os_signal(self.progress.policy.signal);
        if self.progress.policy.main_first {
            signals::to_group(signal);
        }
        signals::to_detached(signal);
    }

    fn advance_phase(&mut self) -> Result<(), Cause> {
        if !self.progress.phase_ends.is_some_and(BootInstant::has_passed) {
            return Ok(());
        }
        if self.progress.phase != Phase::Lingering {
            return Err(Cause::Timeout);
        }
        signals::to_group(Signal::SIGTERM);
        signals::to_detached(Signal::SIGTERM);
        self.enter(Phase::Terminating, self.linger());
        Ok(())
    }

    fn enter(&mut self, phase: Phase, length: Duration) {
        (self.progress.phase, self.progress.phase_ends) = (phase, Some(BootInstant::now() + length));
    }

    fn linger(&self) -> Duration {
        if self.tether.is_some() {
            LINGER
        } else {
            COMMAND_LINGER
        }
    }

    /// Sends the held signals that the program is ready for. Returns when to try the others again.
    fn send_held(&mut self) -> Option<BootInstant> {
        if self.progress.phase != Phase::Running {
            return None;
        }
        let descend = !self.progress.policy.main_first;
        let (main, held) = (self.head, &mut self.progress.held);
        held.retain(|signal| !signals::to_handlers(main, *signal, descend));
        if (self.started + STARTUP).has_passed() {
            held.drain(..)
                .for_each(|signal| signals::to_process(main, signal));
        }
        (!held.is_empty()).then(|| BootInstant::now() + HANDLER_POLL)
    }

    /// Waits for any event, and returns the signal if there is one.
    fn wait(&mut self, queue: &SignalFd, until: BootInstant) -> std::io::Result<Option<siginfo>> {
        self.alarm.set(until)?;
        let fds = [queue.as_fd(), self.alarm.as_fd()]
            .into_iter()
            .chain(self.tether.as_ref().map(ShimLink::fd))
            .chain(self.control.as_ref().map(Control::fd));
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        let [signalled, tugged] = [0, 2].map(|at| fds.get(at).is_some_and(|fd| fd.any().unwrap_or(true)));
        if tugged && let Some(runner) = self.tether.as_mut().and_then(ShimLink::attend) {
            self.runner = runner;
        }
        Ok(if signalled { queue.read_signal()? } else { None })
    }

    fn handle_signal(&mut self, info: &siginfo) -> Result<(), Cause> {
        let signal = Signal::try_from(info.ssi_signo.cast_signed());
        self.progress.is_terminated |= signal == Ok(Signal::SIGTERM) && self.ended.is_none();
        match signal {
            Ok(END_ALL) if info.ssi_pid.cast_signed() == self.runner.as_raw() => {
                // An expired lease or a queued request explains the kill better.
                self.reap();
                self.enforce_deadlines()?;
                self.serve_requests()?;
                return Err(Cause::Runner);
            }
            Ok(Signal::SIGCHLD) | Err(_) => {}
            // A terminal's signals are for the runner. The shim gets its own if it could not leave the group.
            Ok(_) if [0, std::process::id()].contains(&info.ssi_pid) => {}
            Ok(signal) => self.signal_group(signal),
        }
        Ok(())
    }

    fn signal_group(&self, signal: Signal) {
        signals::to_group(signal);
        // Once it is reaped, its id may belong to another process.
        if self.ended.is_none() {
            signals::to_process_if_detached(self.head, signal);
        }
    }

    /// Whether the main process exited before any stop or kill.
    fn exited_by_itself(&self) -> bool {
        match self.progress.phase {
            Phase::Running => self.ended.is_some() && !self.was_killed(),
            Phase::Stopping(_) => false,
            Phase::Lingering | Phase::Terminating => true,
        }
    }

    fn was_killed(&self) -> bool {
        self.ended
            .is_some_and(|status| status.signal() == Some(Signal::SIGKILL as i32))
    }

    /// The outcome for the runner, and its description for the log. The exit status of a program that was told to stop is no
    /// outcome: a job that exits with 0 on SIGTERM has not finished its work.
    pub(super) fn outcome(&self, killed: Option<Cause>) -> (ShimExit, String) {
        let exit = self.ended.map(|status| ending(status, None)).unwrap_or_default();
        if let Some(status) = self.ended.filter(|_| self.exited_by_itself()) {
            let cut_off = killed.is_some() || self.progress.phase == Phase::Terminating;
            let rest = if cut_off {
                "; any remaining processes were terminated"
            } else {
                ""
            };
            let outcome = match self.progress.is_terminated {
                true => ShimExit::Terminated(status),
                false => ShimExit::Status(status),
            };
            return (outcome, exit + rest);
        }
        let stopped = match self.progress.phase {
            Phase::Stopping(cause) => Some(cause),
            _ => None,
        };
        let kill = killed.map(|cause| match cause {
            Cause::Lease => "because its lease expired",
            Cause::NoRunner => "because it had no runner",
            Cause::Failure => "because its shim process failed",
            Cause::Runner if stopped.is_none() => "at its runner's request",
            Cause::Runner | Cause::Timeout => "at the end of the stop grace period",
        });
        let how = match kill {
            Some(why) if self.was_killed() => format!("killed by SIGKILL {why}"),
            Some(why) => format!("{exit}; its remaining processes were killed {why}"),
            None => exit,
        };
        let why = match stopped.filter(|_| stopped != killed) {
            Some(Cause::Lease) => "; it was stopped because its lease was about to expire",
            Some(Cause::NoRunner) => "; it was stopped because it had no runner",
            _ => "",
        };
        (ShimExit::Abandoned, how + why)
    }
}
