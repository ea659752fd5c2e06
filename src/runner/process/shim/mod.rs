//! The shim of one agent: a small process between the runner and the agent's program.
//!
//! ```text
//!   runner ──> shim (not a group leader) ──> program ──> its descendants
//!                │  subreaper: orphaned descendants become its children
//!                └─ exits with the program's status once it has no children left
//! ```
//!
//! - The kernel reparents every orphaned descendant to the shim. Having no children therefore proves that
//!   no process of the agent is left, in any process group or session.
//! - The shim stops these processes gracefully (SIGTERM, then SIGKILL) when the program exits or the runner requests it.
//!   The signal [`END_ALL`] kills them immediately.
//! - An agent's shim writes the agent's log. If its runner dies, it waits a limited time for the next runner.
//!   The shim of any other command, such as a health check, exits with its runner.
//! - An exclusive agent must never run twice at once, so it runs under a lease (a time-limited permission). Its shim reads the
//!   expiry time and kills all of the agent's processes at that time, so a stalled runner cannot keep them alive.
//! - The runner creates a process group with the shim's id. It contains the program and the descendants that stay
//!   in it, but not the shim, so the runner can kill the group directly and the shim survives to clean up.
//! - If the shim is killed, the program is killed too, and the runner searches for the remaining processes.
//!
//! All signals are blocked and read one at a time: there are no signal handlers and no async runtime.

pub(crate) mod control;
pub(crate) mod signals;
mod watch;

use std::{
    convert::Infallible,
    ffi::{OsStr, OsString},
    fs::File,
    io,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::Path,
    process::{Command, ExitStatus, Stdio, exit},
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{
        prctl::{set_child_subreaper, set_pdeathsig},
        resource::{Resource, setrlimit},
        signal::{SigSet, Signal, killpg, raise},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::{Pid, getpgid, getpgrp, getpid, getppid, setpgid},
};
use rustix::process::{WaitOptions, wait};

use self::{control::Control, watch::Progress};
use super::{
    exec::{self, CANNOT_RUN, Options, RUNNER_GONE},
    output::Capture,
    shim_link::{ShimExit, ShimLink},
    status::exit_code,
    stray,
};
use crate::{
    liveness::{
        boot_instant::{Alarm, BootInstant},
        deadline::LeaseEnd,
    },
    model::sentences,
};

/// From the runner: kill everything. From anybody else it is a signal like others.
pub(super) const END_ALL: Signal = Signal::SIGUSR2;

/// Between two looks for children that are being killed.
const LOOK: Duration = Duration::from_millis(2);

/// A shell's way to say that a signal ended the program.
const BY_SIGNAL: i32 = 128;

/// Starts the program and keeps it until nothing of it is left; then ends as it ended. One that has
/// a lease is killed when that is over, and not started then.
pub(crate) fn run(
    runner: Pid,
    options: &Options,
    program: &OsStr,
    args: impl Iterator<Item = OsString>,
) -> Result<Infallible, (i32, String)> {
    let failed = |errno: Errno| (CANNOT_RUN, format!("cannot supervise an agent: {errno}"));
    let signals = SigSet::all();
    signals.thread_block().map_err(failed)?;
    let queue = SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC).map_err(failed)?;
    set_child_subreaper(true).map_err(failed)?;
    // It only wakes the shim, which then looks at who its parent is.
    set_pdeathsig(Signal::SIGCHLD).map_err(failed)?;
    let broken = |error: io::Error| (CANNOT_RUN, format!("cannot supervise an agent: {error}"));
    let tether = options
        .log
        .as_ref()
        .map(|_| ShimLink::of_stdout())
        .transpose()
        .map_err(broken)?;
    // The runner may have died before the signal was asked for; then none ever comes.
    if tether.is_none() && getppid() != runner {
        return Err((RUNNER_GONE, "the runner exited before the agent started".into()));
    }
    let lease = options
        .lease
        .as_ref()
        .map(File::open)
        .transpose()
        .map_err(broken)?
        .map(LeaseEnd::of);
    if lease.as_ref().is_some_and(|end| end.read().has_passed()) {
        ShimExit::Abandoned.leave();
        exit(RUNNER_GONE);
    }
    let alarm = Alarm::new().map_err(broken)?;
    // A runner has made the group already; whoever else starts this may not have.
    if getpgrp() != getpid() {
        setpgid(getpid(), getpid()).map_err(failed)?;
    }
    let (head, capture) = spawn(options, program, args)
        .map_err(|error| (CANNOT_RUN, format!("cannot run {}: {error}", program.display())))?;
    // Only now: a group without a member is gone. Where it fails, the group's end is the shim's too.
    let apart = getpgid(Some(runner))
        .and_then(|group| setpgid(getpid(), group))
        .is_ok();
    let mut keeper = Shim {
        runner,
        head,
        ended: None,
        apart,
        lease,
        alarm,
        control: tether.as_ref().and_then(|_| Control::of_stdin()),
        tether,
        capture,
        started: BootInstant::now(),
        progress: Progress::default(),
    };
    let killed = keeper.watch(&queue).err();
    keeper.end_all();
    if let Some((capture, tether)) = keeper.capture.take().zip(keeper.tether.as_ref()) {
        let (outcome, how) = keeper.outcome(killed);
        outcome.leave();
        capture.finish(&format!("{}: {how}", sentences::PROCESS_ENDED));
        tether.clean_up();
    }
    keeper.end()
}

/// Starts the second step, and the copying of its output where there is a log.
fn spawn(
    options: &Options,
    program: &OsStr,
    args: impl Iterator<Item = OsString>,
) -> io::Result<(Pid, Option<Capture>)> {
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("quorate")
        .args([exec::SUBCOMMAND, exec::PROGRAM, &getpid().to_string()])
        .args(options.words())
        .arg("--")
        .arg(program)
        .args(args);
    let mut capture = None;
    if let Some(dir) = &options.log {
        let ((out, to_out), (err, to_err)) = (io::pipe()?, io::pipe()?);
        command.stdin(Stdio::null()).stdout(to_out).stderr(to_err);
        capture = Some(Capture::start(
            dir.clone(),
            options.output,
            out.into(),
            err.into(),
        )?);
    }
    Ok((Pid::from_raw(command.spawn()?.id().cast_signed()), capture))
}

/// The state of a shim process.
struct Shim {
    runner: Pid,
    /// The program.
    head: Pid,
    ended: Option<ExitStatus>,
    /// Whether the shim has left the program's process group.
    apart: bool,
    /// The lease expiry time, if the agent is exclusive.
    lease: Option<LeaseEnd>,
    alarm: Alarm,
    /// The link to the runner, if the program is an agent.
    tether: Option<ShimLink>,
    control: Option<Control>,
    capture: Option<Capture>,
    started: BootInstant,
    progress: Progress,
}

impl Shim {
    /// Takes note of children that have ended. Gives whether there are others.
    fn reap(&mut self) -> bool {
        loop {
            // By its raw status: a real-time signal may have ended it.
            match wait(WaitOptions::NOHANG) {
                Ok(None) => return true,
                Ok(Some((pid, status))) if pid.as_raw_pid() == self.head.as_raw() => {
                    self.ended = Some(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) | Err(rustix::io::Errno::INTR) => {}
                Err(_) => return false,
            }
        }
    }

    /// Returns when there is no descendant any more.
    fn end_all(&mut self) {
        while self.reap() {
            if self.apart {
                let _ = killpg(getpid(), Signal::SIGKILL);
            }
            stray::kill_descendants(Path::new("/proc"));
            thread::sleep(LOOK);
        }
    }

    /// Ends as the program did.
    fn end(&self) -> ! {
        let Some(status) = self.ended else {
            exit(RUNNER_GONE)
        };
        let Some(Ok(signal)) = status.signal().map(Signal::try_from) else {
            exit(exit_code(status).into())
        };
        // The program's own memory is worth a dump, the shim's is not.
        let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
        let mut this_one = SigSet::empty();
        this_one.add(signal);
        let _ = this_one.thread_unblock();
        // Twice: the first may only take the language's own handler away.
        let _ = raise(signal);
        let _ = raise(signal);
        exit(BY_SIGNAL + signal as i32)
    }
}
