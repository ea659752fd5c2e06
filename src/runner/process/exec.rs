//! What an agent's process begins as: `quorate runner-exec PARENT [OPTION…] -- PROGRAM ARGS…`.
//!
//! Two steps of the same binary. The first stays, as the agent's shim ([`super::shim`]). It
//! starts the second, `runner-exec --program SHIM_PID [OPTION…] -- …`, which gives up what an agent must not have
//! ([`crate::isolation::confinement`]), ties its own life to the shim's and then becomes the program. The kernel keeps the
//! tie over `exec` (unless the program is set-uid), so no program outlives its shim: an unsupervised copy would be
//! one nobody can stop.
//!
//! Neither step can be looked into by others of its user: what it has, an agent must not get.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, exit},
};

use nix::{
    sys::{
        prctl::{set_dumpable, set_pdeathsig},
        signal::{SigSet, Signal},
        stat::{Mode, umask},
    },
    unistd::{Pid, close, getppid, setsid},
};
use tokio::signal::unix::{SignalKind, signal};

use super::{shim, shim_link::ShimExit, start_errors, stray::Mark};
use crate::{
    isolation::{
        confinement::Confinement,
        limits::Limit,
        view::{self, View},
    },
    model::OutputPolicy,
};

/// The hidden subcommand that leads here.
pub const SUBCOMMAND: &str = "runner-exec";

/// Marks the second step.
pub(super) const PROGRAM: &str = "--program";

/// Stands before the names of the program's variables. Both steps may be root, and must not obey `LD_PRELOAD` of a spec.
pub(super) const FOR_PROGRAM: &str = "QUORATE_FOR_";

/// Exit status when the program is there and can't be run, as shells have it.
pub const CANNOT_RUN: i32 = 126;

/// Exit status when there is no such program, as shells have it.
pub const NOT_FOUND: i32 = 127;

/// Exit status when the runner was gone before the program began.
pub(super) const RUNNER_GONE: i32 = 125;

/// What the runner tells both steps, on their command lines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    pub confinement: Confinement,
    /// The supplementary groups of the user in `confinement`.
    pub groups: BTreeSet<u32>,
    pub limit: Limit,
    /// The file with the end of the lease ([`crate::liveness::deadline`]).
    pub lease: Option<PathBuf>,
    /// The directory of the log. A shim that has one also has a shim link, and outlives its runner.
    pub log: Option<PathBuf>,
    pub output: OutputPolicy,
    /// Standard input is a terminal that is to be the program's.
    pub terminal: bool,
    /// The mount namespace in which it sees its files. Its path, arguments and variables are translated.
    pub view: Option<View>,
    /// Whether only its user may read the files that it creates.
    pub is_private: bool,
}

impl Options {
    /// As arguments.
    pub(crate) fn words(&self) -> impl Iterator<Item = String> {
        let path = |name, path: &PathBuf| format!("--{name}={}", path.display());
        let own = [
            self.lease.as_ref().map(|file| path("lease", file)),
            self.log.as_ref().map(|dir| path("log", dir)),
            (self.output == OutputPolicy::Drop).then(|| "--drop".into()),
            self.terminal.then(|| "--terminal".into()),
            self.view.as_ref().map(|view| path("view", &view.real)),
            self.is_private.then(|| "--private".into()),
        ];
        own.into_iter()
            .flatten()
            .chain(self.groups.iter().map(|id| format!("--group={id}")))
            .chain(self.limit.arguments())
            .chain(self.confinement.words())
    }

    /// Takes one of [`Self::words`]; gives whether it is one.
    fn take(&mut self, word: &str) -> bool {
        match word.split_once('=').unwrap_or((word, "")) {
            ("--lease", file) => self.lease = Some(file.into()),
            ("--log", dir) => self.log = Some(dir.into()),
            ("--group", id) => return id.parse().map(|id| self.groups.insert(id)).is_ok(),
            ("--view", real) => self.view = Some(View { real: real.into() }),
            ("--private", "") => self.is_private = true,
            ("--drop", "") => self.output = OutputPolicy::Drop,
            ("--terminal", "") => self.terminal = true,
            _ => return self.limit.take(word) || self.confinement.take(word),
        }
        true
    }
}

/// Keeps or becomes the program named by `args` (what follows the subcommand), or ends with a status
/// that says why not and one line on standard error.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ! {
    let (status, why) = match begin(args.into_iter()) {
        Ok(never) => match never {},
        Err(failed) => failed,
    };
    ShimExit::Failed(why).leave();
    exit(status)
}

fn begin(mut args: impl Iterator<Item = OsString>) -> Result<Infallible, (i32, String)> {
    let usage = || {
        let words = format!("usage: quorate {SUBCOMMAND} PARENT [OPTION…] -- PROGRAM ARGS…");
        (2, words)
    };
    let mut first = args.next().ok_or_else(usage)?;
    if first == view::PROBE {
        let real = args.next().ok_or_else(usage)?.into();
        View { real }
            .enter()
            .map_err(|error| (CANNOT_RUN, format!("cannot create a mount namespace: {error}")))?;
        exit(0);
    }
    let second_step = first == PROGRAM;
    if second_step {
        first = args.next().ok_or_else(usage)?;
    }
    let parent: i32 = first
        .to_str()
        .and_then(|text| text.parse().ok())
        .ok_or_else(usage)?;
    let mut options = Options::default();
    loop {
        let option = args.next().ok_or_else(usage)?;
        match option.to_str().ok_or_else(usage)? {
            "--" => break,
            // For who looks for it.
            mark if Mark::is_entry(mark) => {}
            word if options.take(word) => {}
            _ => return Err(usage()),
        }
    }
    let program = args.next().ok_or_else(usage)?;
    let parent = Pid::from_raw(parent);
    set_dumpable(false).map_err(|errno| {
        (
            CANNOT_RUN,
            format!("cannot make the process non-dumpable: {errno}"),
        )
    })?;
    if second_step {
        become_program(parent, &options, &program, args)
    } else {
        close_inherited();
        options
            .limit
            .start_watch()
            .map_err(|error| (CANNOT_RUN, format!("cannot limit an agent's memory: {error}")))?;
        shim::run(parent, &options, &program, args)
    }
}

/// Closes the files that whoever started the runner has left open.
fn close_inherited() {
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> = open
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // One of them was the directory that was just read.
        let _ = close(fd);
    }
}

/// The program's variables under their own names. Those of its mark come last, and count.
fn environment() -> Vec<(String, OsString)> {
    let named = std::env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value)));
    let (given, own): (Vec<_>, Vec<_>) = named.partition(|(key, _)| key.starts_with(FOR_PROGRAM));
    let given = given
        .into_iter()
        .map(|(mut key, value)| (key.split_off(FOR_PROGRAM.len()), value));
    given.chain(own).collect()
}

fn take_terminal() -> io::Result<()> {
    setsid()?;
    Ok(rustix::process::ioctl_tiocsctty(io::stdin())?)
}

/// Makes the next `exec` restore the default action of signals that are ignored, for example under `nohup`. It keeps a signal
/// ignored, but resets one that has a handler.
fn handle_ignored_signals() -> io::Result<()> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The standard library resets SIGPIPE itself.
    let mask = mask.unwrap_or_default() & !(1 << (Signal::SIGPIPE as i32 - 1));
    if mask == 0 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _entered = runtime.enter();
    for number in (1..=64).filter(|number| mask & (1 << (number - 1)) != 0) {
        // The handler stays installed. The signals that cannot have one, such as SIGSEGV, are left as they are.
        let _ = signal(SignalKind::from_raw(number));
    }
    Ok(())
}

fn become_program(
    keeper: Pid,
    options: &Options,
    program: &OsStr,
    args: impl Iterator<Item = OsString>,
) -> Result<Infallible, (i32, String)> {
    let free = |why| {
        let words = format!("cannot run {} as an agent: {why}", program.display());
        (CANNOT_RUN, words)
    };
    let confinement = options.confinement;
    handle_ignored_signals().map_err(|error| free(format!("failed to reset the signal actions: {error}")))?;
    options
        .limit
        .enter()
        .map_err(|error| free(format!("failed to apply the resource limits: {error}")))?;
    if options.terminal {
        take_terminal().map_err(|error| free(format!("failed to attach the terminal: {error}")))?;
    }
    if let Some(view) = &options.view {
        view.enter()
            .map_err(|error| free(format!("failed to mount its files: {error}")))?;
    }
    let show = |text: &OsStr| {
        options
            .view
            .as_ref()
            .map_or_else(|| text.into(), |view| view.show(text))
    };
    // Before the tie, which the kernel forgets with a change of the user.
    confinement.give_up(&options.groups).map_err(free)?;
    if options.is_private {
        umask(Mode::S_IRWXG | Mode::S_IRWXO);
    }
    let failed = |errno| (CANNOT_RUN, format!("cannot set the parent-death signal: {errno}"));
    set_pdeathsig(Signal::SIGKILL).map_err(failed)?;
    // The shim may have died before the line above; then no signal ever comes.
    if getppid() != keeper {
        return Err((
            RUNNER_GONE,
            "the shim process exited before the agent started".into(),
        ));
    }
    // The shim blocks all signals, and what it starts inherits that.
    SigSet::empty().thread_set_mask().map_err(failed)?;
    confinement.filter().map_err(free)?;
    let error = Command::new(show(program))
        .args(args.map(|arg| show(&arg)))
        .env_clear()
        .envs(environment().into_iter().map(|(key, value)| (key, show(&value))))
        .exec();
    let file = Path::new(program);
    let status = if error.kind() == io::ErrorKind::NotFound && !file.exists() {
        NOT_FOUND
    } else {
        CANNOT_RUN
    };
    let mut why = start_errors::why(file, &error);
    if let (io::ErrorKind::PermissionDenied, Some(user)) = (error.kind(), confinement.user) {
        // It was looked for by root.
        why = format!(
            "permission denied for user {}: let others read and execute the file and enter its parent directories, or set \
             the runner's `agents.separation`",
            user.user
        );
    }
    Err((status, format!("cannot run {}: {why}", program.display())))
}
