//! The signals that end a command which has something to clean up first.

use std::{fs, future::pending, io};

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
        let nohup = fs::read_to_string("/proc/self/status").is_ok_and(|status| hangup::is_ignored(&status));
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

/// The exit code that a shell reports for a process that a signal ended.
pub(super) fn exit_code(signal: SignalKind) -> u8 {
    128 + signal.as_raw_value() as u8
}
