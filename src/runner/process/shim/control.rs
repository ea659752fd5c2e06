//! Requests from a runner to an agent's shim: JSON datagrams on a Unix socket, which is the shim's standard input.
//!
//! Shims outlive an upgrade of their runner, so either side may be older. Shims of release `ccbb41c` have no such socket,
//! and the runner falls back to signals. A shim ignores requests that it does not know.

use std::{
    fs::{self, Permissions},
    io, iter,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{fs::PermissionsExt, net::UnixDatagram},
    },
    path::Path,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::model::ProcessSignal;

const SOCKET: &str = "ctl.sock";
const MAX_REQUEST_BYTES: usize = 512;

/// The shim checks its deadlines again after this many requests.
const BATCH: usize = 64;

/// How a program is stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StopPolicy {
    pub signal: ProcessSignal,
    pub grace: Duration,
    /// Whether the process group gets the signal only after the main process has exited.
    pub main_first: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Sets the policy for stops that the shim starts itself.
    Configure(StopPolicy),
    /// Stops the program. A repeat sends no second signal and does not extend the grace period.
    Stop(StopPolicy),
    /// Sends a reload or checkpoint signal.
    Notify(ProcessSignal),
    /// Kills all processes.
    Kill,
}

impl Request {
    /// Sends the request without blocking. Returns whether the shim's socket in `dir` accepted it.
    pub fn send(self, dir: &Path) -> bool {
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(&serde_json::to_vec(&self)?, dir.join(SOCKET))
        });
        sent.is_ok()
    }
}

/// Creates the socket for a new shim. Requests are queued until the shim has started.
pub(crate) fn bind(dir: &Path) -> io::Result<UnixDatagram> {
    let path = dir.join(SOCKET);
    // If an old socket cannot be removed, `bind` fails.
    let _ = fs::remove_file(&path);
    let socket = UnixDatagram::bind(&path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// The shim's end.
pub(super) struct Control(UnixDatagram);

impl Control {
    /// Returns `None` if the runner passed no socket.
    pub fn of_stdin() -> Option<Self> {
        let socket = UnixDatagram::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        socket.local_addr().is_ok().then_some(Self(socket))
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Returns the queued requests.
    pub fn receive(&self) -> Vec<Request> {
        let mut buffer = [0; MAX_REQUEST_BYTES];
        let next = || {
            let length = self.0.recv(&mut buffer).ok()?;
            Some(serde_json::from_slice::<Request>(&buffer[..length]).ok())
        };
        iter::from_fn(next).take(BATCH).flatten().collect()
    }
}
