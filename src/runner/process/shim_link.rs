//! Links a shim to the current runner process, so that an agent survives a runner restart but does not keep running without one.
//!
//! - The shim's standard output is a **listening socket**. A runner holds a connection to it, on which it receives the shim's
//!   process id. Each side detects the other's exit when that connection closes, so neither relies on a process id that may
//!   have been reused.
//! - The shim's standard error is the **exit file**, which is locked for exactly as long as the shim lives. No second process of
//!   the placement starts while it is locked, not even from another container on the same volume. The shim finally writes the
//!   program's exit status to it, so a runner that was down does not repeat finished work.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{
            net::{UnixDatagram, UnixListener, UnixStream},
            process::ExitStatusExt,
        },
    },
    path::{Path, PathBuf},
    process::ExitStatus,
    time::{Duration, SystemTime},
};

use nix::{
    sys::socket::{getsockopt, sockopt::PeerCredentials},
    unistd::Pid,
};
use tokio::{io::AsyncReadExt, time::timeout};

use super::shim::control;
use crate::{blocking, liveness::boot_instant::BootInstant};

const SOCKET: &str = "keeper.sock";
const ENDING: &str = "ending";

/// How long an agent goes on without any runner. An exclusive one ends with its lease if that is sooner.
const ORPHANED: Duration = Duration::from_secs(15);

/// For a shim of an earlier start to answer. One that does not is ended with the other leftovers.
const ANSWER: Duration = Duration::from_secs(2);

/// The outcome that a shim records when it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ShimExit {
    /// The program exited with this status.
    Status(ExitStatus),
    /// The same, after the shim received SIGTERM.
    Terminated(ExitStatus),
    /// The shim stopped the program because the lease expired, no runner connected, or the runner requested it.
    Abandoned,
    /// The shim could not start the program, for this reason.
    Failed(String),
}

impl ShimExit {
    /// Leaves it for the runner. This is the shim's side.
    pub(crate) fn leave(&self) {
        // Without it a runner takes the shim for killed.
        let _ = match self {
            Self::Status(status) => writeln!(io::stderr(), "{}", status.into_raw()),
            Self::Terminated(status) => writeln!(io::stderr(), "terminated {}", status.into_raw()),
            Self::Abandoned => writeln!(io::stderr(), "abandoned"),
            Self::Failed(why) => writeln!(io::stderr(), "{why}"),
        };
        if matches!(self, Self::Status(_)) {
            // A job's result must survive a power cut, even if no runner is there to record it.
            let _ = io::stderr()
                .as_fd()
                .try_clone_to_owned()
                .and_then(|fd| File::from(fd).sync_data());
        }
    }

    /// When the last shim of a placement recorded its outcome. Blocks.
    pub(crate) fn written_at(home: &Path) -> Option<SystemTime> {
        fs::metadata(home.join(ENDING)).ok()?.modified().ok()
    }

    /// What the last shim of a placement has left; nothing if it was killed. Blocks.
    pub(crate) fn read(home: &Path) -> Option<Self> {
        match fs::read_to_string(home.join(ENDING)).ok()?.trim() {
            "" => None,
            "abandoned" => Some(Self::Abandoned),
            text => {
                let status = |raw: &str| raw.parse().ok().map(ExitStatus::from_raw);
                let exit = match text.strip_prefix("terminated ") {
                    Some(raw) => status(raw).map(Self::Terminated),
                    None => status(text).map(Self::Status),
                };
                exit.or_else(|| Some(Self::Failed(text.into())))
            }
        }
    }

    /// Whether a shim of the placement lives, wherever that is. Blocks.
    pub(crate) fn has_keeper(home: &Path) -> bool {
        let locked = |file: File| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
        File::open(home.join(ENDING)).is_ok_and(locked)
    }

    /// [`Self::has_keeper`], without blocking.
    pub(crate) async fn is_awaited(home: PathBuf) -> bool {
        blocking(move || Self::has_keeper(&home)).await
    }
}

/// What a new shim is given, and the runner's end of it.
#[derive(Debug)]
pub(crate) struct NewTether {
    pub listener: UnixListener,
    pub ending: File,
    pub runner: UnixStream,
    pub control: UnixDatagram,
    /// The directory of the sockets.
    pub dir: PathBuf,
}

impl NewTether {
    /// For a placement without a shim. Blocks.
    ///
    /// # Errors
    /// When the files can't be made.
    pub(crate) fn make(home: &Path, memory: &Path) -> io::Result<Self> {
        let (ending, socket) = (home.join(ENDING), memory.join(SOCKET));
        for old in [&ending, &socket] {
            // There need not be one. If one stays, what follows fails.
            let _ = fs::remove_file(old);
        }
        let ending = File::create_new(ending)?;
        ending.try_lock()?;
        Ok(Self {
            ending,
            listener: UnixListener::bind(&socket)?,
            runner: UnixStream::connect(&socket)?,
            control: control::bind(memory)?,
            dir: memory.to_owned(),
        })
    }
}

/// Connects to the shim that an earlier start of this runner has left, and gives its process id.
pub(super) async fn reach(memory: &Path) -> Option<(tokio::net::UnixStream, i32)> {
    let mut stream = tokio::net::UnixStream::connect(memory.join(SOCKET)).await.ok()?;
    let pid = timeout(ANSWER, stream.read_i32()).await.ok()?.ok()?;
    (pid > 1).then_some((stream, pid))
}

/// The shim's side of the link to its runner.
#[derive(Debug)]
pub(crate) struct ShimLink {
    listener: UnixListener,
    runner: Option<UnixStream>,
    /// The time at which the last runner disconnected.
    alone_since: BootInstant,
}

impl ShimLink {
    /// # Errors
    /// When standard output is no socket.
    pub(super) fn of_stdout() -> io::Result<Self> {
        let listener = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
        listener.set_nonblocking(true)?;
        Ok(Self {
            listener,
            runner: None,
            alone_since: BootInstant::now(),
        })
    }

    /// What becomes readable when a runner goes or comes.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.runner.as_ref().map_or(self.listener.as_fd(), AsFd::as_fd)
    }

    /// When the agent has to end unless a runner comes.
    pub(crate) fn deadline(&self) -> Option<BootInstant> {
        self.runner.is_none().then_some(self.alone_since + ORPHANED)
    }

    /// Deals with what [`Self::fd`] has shown; gives a runner that has come.
    pub(crate) fn attend(&mut self) -> Option<Pid> {
        // A runner says nothing, so this is its end.
        if self.runner.take().is_some() {
            self.alone_since = BootInstant::now();
            return None;
        }
        let (mut stream, _) = self.listener.accept().ok()?;
        // It is zero for a process of another name space, to which our own id would mean nothing.
        let pid = Some(getsockopt(&stream, PeerCredentials).ok()?.pid()).filter(|pid| *pid > 0)?;
        stream.write_all(&std::process::id().to_be_bytes()).ok()?;
        self.runner = Some(stream);
        Some(Pid::from_raw(pid))
    }

    /// Removes the placement's secrets from memory if no runner is there to do it.
    pub(super) fn clean_up(&self) {
        if self.runner.is_none()
            && let Ok(address) = self.listener.local_addr()
            && let Some(dir) = address.as_pathname().and_then(Path::parent)
        {
            // Nobody is left to tell.
            let _ = crate::agents::removal::remove(dir);
        }
    }
}
