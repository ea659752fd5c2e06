//! Exit codes, and the end of a process that must not go on.

use std::{
    error::Error,
    io::{self, Write},
    process,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use crate::{
    consensus::{Halt, StartError},
    model::{error_chain, text::escaped_lines},
    node::{IdentityError, NodeError},
    runner::RunnerError,
    telemetry,
};

/// It did what it was asked for.
pub const OK: u8 = 0;
/// It failed; the message says why.
pub const FAILED: u8 = 1;
/// The command line or the configuration is wrong.
pub const USAGE: u8 = 2;
/// Consensus can't go on, or not as this manager.
pub const CONSENSUS: u8 = 70;
/// What was written may not be kept, or can't be read back.
pub const STORAGE: u8 = 74;
/// The cluster is finalized at a version that this program does not know.
pub const VERSION: u8 = 76;

/// For `--help`.
pub const EXIT_CODES: &str = "\
Exit codes:
   0  stopped on request
   1  failed to start, or failed while running
   2  invalid command line or configuration
  70  consensus cannot continue safely, or this manager can no longer take part; see the log
  74  storage failed or is corrupt; see the log
  76  the cluster is finalized at a newer version: start the manager with that version";

/// How long an orderly exit may take before the process is aborted.
const EXIT_WITHIN: Duration = Duration::from_secs(2);

/// Whether a program reads standard error, and takes nothing but JSON.
static AS_JSON: AtomicBool = AtomicBool::new(false);

/// From now on the last words of this process are JSON, as its log is.
pub(super) fn speak_json() {
    AS_JSON.store(true, Ordering::Relaxed);
}

/// Ends the process at once: a manager that goes on could answer what is not so.
pub fn halt(why: Halt) {
    let code = match &why {
        Halt::Consensus(_) => CONSENSUS,
        Halt::Storage(_) => STORAGE,
        Halt::Version(_) => VERSION,
    };
    tracing::error!(%why, code, "this manager cannot continue safely and is exiting");
    say(&format!("fatal: {why}"));
    // Whatever holds up the exit, a lock for one, must not keep a broken manager alive.
    let watchdog = thread::Builder::new().name("watchdog".into()).spawn(|| {
        thread::sleep(EXIT_WITHIN);
        process::abort()
    });
    if watchdog.is_err() {
        process::abort();
    }
    process::exit(code.into())
}

/// Says on standard error, in one line, why something failed; gives `code`.
pub fn failed(error: &dyn Error, code: u8) -> u8 {
    say(&error_chain(error));
    code
}

/// Says something on standard error, which may be a terminal that was closed.
pub(super) fn say(what: &str) {
    if AS_JSON.load(Ordering::Relaxed) {
        return telemetry::error_as_json(what);
    }
    let _ = writeln!(io::stderr(), "quorate: {}", escaped_lines(what));
}

/// The exit code of a manager that did not start.
pub fn of_node(error: &NodeError) -> u8 {
    use crate::consensus::log_store::OpenError;
    match error {
        NodeError::Consensus(error) if error.is_newer() => VERSION,
        NodeError::Identity(IdentityError::LogGone(_))
        | NodeError::Consensus(
            StartError::Snapshots(_)
            | StartError::Log(OpenError::Damaged { .. } | OpenError::Format { .. } | OpenError::Io { .. }),
        ) => STORAGE,
        NodeError::Consensus(StartError::Settings(_)) | NodeError::Cache(_) => USAGE,
        NodeError::Consensus(StartError::Raft(_)) => CONSENSUS,
        _ => FAILED,
    }
}

/// The exit code of a runner that ended by itself.
pub fn of_runner(error: &RunnerError) -> u8 {
    match error {
        RunnerError::Config { .. } | RunnerError::NoToken => USAGE,
        _ => FAILED,
    }
}

/// An I/O error that says what was being done.
pub fn while_doing(what: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {error}"))
}
