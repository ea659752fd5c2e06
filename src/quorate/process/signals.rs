//! Signals: the first SIGTERM or SIGINT asks for an orderly stop, the second ends the process.
//!
//! SIGHUP says that the terminal was closed, and asks for an orderly stop too. It comes more than once then, from the
//! shell and from the kernel, so that it never counts as the second. Where it was ignored when the process began, as
//! `nohup` has it, it stays so.

use std::{env, fs, io, os::unix::process::CommandExt, process};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::end::say;
use crate::{model::hangup, task::spawn_boxed};

/// By convention, 128 and the number of the signal.
const BY_SIGNAL: i32 = 128;

/// Gives a token that the first signal cancels. Needs a runtime.
///
/// # Errors
/// When the system refuses to tell of signals.
pub fn shutdown() -> io::Result<CancellationToken> {
    shutdown_or_interrupt(CancellationToken::new())
}

/// Like [`shutdown`], but SIGINT also cancels `interrupted`.
pub(super) fn shutdown_or_interrupt(interrupted: CancellationToken) -> io::Result<CancellationToken> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    // Before the next line would change it.
    let ignored = fs::read_to_string("/proc/self/status").is_ok_and(|status| hangup::is_ignored(&status));
    let mut hangup = (!ignored).then(|| signal(SignalKind::hangup())).transpose()?;
    let token = CancellationToken::new();
    let told = token.clone();
    spawn_boxed(async move {
        loop {
            let kind = tokio::select! {
                           _ = terminate.recv() => SignalKind::terminate(),
                           _ = interrupt.recv() => {
            interrupted.cancel();
            SignalKind::interrupt()
            }
                           () = hung_up(&mut hangup) => {
                               told.cancel();
                               continue;
                           }
                       };
            if told.is_cancelled() {
                say("received a second stop signal: exiting immediately");
                process::exit(BY_SIGNAL + kind.as_raw_value());
            }
            told.cancel();
        }
    });
    Ok(token)
}

/// Has SIGUSR2 replace this process by the program that now stands where its own stood, with the same arguments. The
/// process id stays, so a container does not end. To agents it is a runner that died and came back. Needs a runtime.
///
/// # Errors
/// When the system refuses to tell of signals, or of the program's path.
pub(super) fn upgrade_on_request() -> io::Result<()> {
    let (mut asked, program) = (signal(SignalKind::user_defined2())?, env::current_exe()?);
    // A failed `exec` gives SIGPIPE its default back, so only a program that is seen to run is tried.
    spawn_boxed(async move {
        while asked.recv().await.is_some() {
            let error = match tokio::process::Command::new(&program)
                .arg("--version")
                .output()
                .await
            {
                Ok(told) if told.status.success() => process::Command::new(&program)
                    .args(env::args_os().skip(1))
                    .exec(),
                Ok(told) => io::Error::other(format!("`--version` failed with {}", told.status)),
                Err(error) => error,
            };
            tracing::error!(program = %program.display(), %error, "cannot upgrade the runner; the current version keeps running");
        }
    });
    Ok(())
}

async fn hung_up(hangup: &mut Option<Signal>) {
    match hangup {
        Some(hangup) => drop(hangup.recv().await),
        None => std::future::pending().await,
    }
}
