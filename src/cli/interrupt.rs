//! The signals that end a command which has something to clean up first.

use std::{fs, future::pending, io, process::Command};

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::model::hangup;

/// Catches SIGINT, SIGTERM and SIGHUP. Under `nohup`, SIGHUP stays ignored.
pub(super) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Interrupts {
    pub(super) fn catch() -> io::Result<Self> {
        // Read before a handler is installed, which would change it.
        let nohup = ignores_hangup();
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: (!nohup).then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next signal. One that arrived since [`Self::catch`] counts.
    pub(super) async fn next(&mut self) -> SignalKind {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = hangup => SignalKind::hangup(),
        }
    }
}

/// Asking `sigaction` would need unsafe code. A child process inherits an ignored signal, so without `/proc` a shell tries it.
fn ignores_hangup() -> bool {
    match fs::read_to_string("/proc/self/status") {
        Ok(status) => hangup::is_ignored(&status),
        Err(_) => {
            let shell = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
            shell.is_ok_and(|shell| shell.status.success())
        }
    }
}

/// The exit code that a shell reports for a process that a signal ended.
pub(super) fn exit_code(signal: SignalKind) -> u8 {
    128 + signal.as_raw_value() as u8
}
