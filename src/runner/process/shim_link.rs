//! What ties a keeper to whichever runner is there, so that an agent outlives one runner and not the lack of any.
//!
//! - The keeper's standard output is a **listening socket**. A runner holds a connection to it and is told the keeper's
//!   process id on it. Each side learns of the other's death by the end of that connection, so no process id is ever
//!   trusted that may have been given anew.
//! - Its standard error is the **ending**, a locked file. The lock lasts exactly as long as the keeper, and no second
//!   process of the placement starts while it does, not even from another container on the same volume. In the end the file
//!   says how the program ended: a runner that was away does no finished work again.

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
    time::Duration,
};

use nix::{
    sys::socket::{getsockopt, sockopt::PeerCredentials},
    unistd::Pid,
};
use tokio::{io::AsyncReadExt, time::timeout};

use super::shim::control;
use crate::runner::{blocking, liveness::boot_instant::BootInstant};

const SOCKET: &str = "keeper.sock";
const ENDING: &str = "ending";

/// How long an agent goes on without any runner. An exclusive one ends with its lease if that is sooner.
const ORPHANED: Duration = Duration::from_secs(15);

/// For a keeper of an earlier start to answer. One that does not is ended with the other leftovers.
const ANSWER: Duration = Duration::from_secs(2);

/// How a keeper ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::runner) enum ShimExit {
    /// The program ended.
    Status(ExitStatus),
    /// The keeper ended it: its lease was over, no runner came, or the runner asked.
    Abandoned,
    /// The keeper could not start it, for this reason.
    Failed(String),
}

impl ShimExit {
    /// Leaves it for the runner. This is the keeper's side.
    pub(in crate::runner) fn leave(&self) {
        // Without it a runner takes the keeper for killed.
        let _ = match self {
            Self::Status(status) => writeln!(io::stderr(), "{}", status.into_raw()),
            Self::Abandoned => writeln!(io::stderr(), "abandoned"),
            Self::Failed(why) => writeln!(io::stderr(), "{why}"),
        };
    }

    /// What the last keeper of a placement has left; nothing if it was killed. Blocks.
    pub(in crate::runner) fn read(home: &Path) -> Option<Self> {
        match fs::read_to_string(home.join(ENDING)).ok()?.trim() {
            "" => None,
            "abandoned" => Some(Self::Abandoned),
            text => Some(text.parse().map_or_else(
                |_| Self::Failed(text.into()),
                |raw| Self::Status(ExitStatus::from_raw(raw)),
            )),
        }
    }

    /// Whether a keeper of the placement lives, wherever that is. Blocks.
    pub(in crate::runner) fn has_keeper(home: &Path) -> bool {
        let locked = |file: File| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
        File::open(home.join(ENDING)).is_ok_and(locked)
    }

    /// [`Self::has_keeper`], without blocking.
    pub(in crate::runner) async fn is_awaited(home: PathBuf) -> bool {
        blocking(move || Self::has_keeper(&home)).await
    }
}

/// What a new keeper is given, and the runner's end of it.
#[derive(Debug)]
pub(in crate::runner) struct NewTether {
    pub listener: UnixListener,
    pub ending: File,
    pub runner: UnixStream,
    pub control: UnixDatagram,
    /// The directory of the sockets.
    pub dir: PathBuf,
}

impl NewTether {
    /// For a placement without a keeper. Blocks.
    ///
    /// # Errors
    /// When the files can't be made.
    pub(in crate::runner) fn make(home: &Path, memory: &Path) -> io::Result<Self> {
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

/// Connects to the keeper that an earlier start of this runner has left, and gives its process id.
pub(super) async fn reach(memory: &Path) -> Option<(tokio::net::UnixStream, i32)> {
    let mut stream = tokio::net::UnixStream::connect(memory.join(SOCKET)).await.ok()?;
    let pid = timeout(ANSWER, stream.read_i32()).await.ok()?.ok()?;
    (pid > 1).then_some((stream, pid))
}

/// The keeper's side.
#[derive(Debug)]
pub(in crate::runner) struct ShimLink {
    listener: UnixListener,
    runner: Option<UnixStream>,
    /// When the last runner went.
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
    pub(in crate::runner) fn fd(&self) -> BorrowedFd<'_> {
        self.runner.as_ref().map_or(self.listener.as_fd(), AsFd::as_fd)
    }

    /// When the agent has to end unless a runner comes.
    pub(in crate::runner) fn deadline(&self) -> Option<BootInstant> {
        self.runner.is_none().then_some(self.alone_since + ORPHANED)
    }

    /// Deals with what [`Self::fd`] has shown; gives a runner that has come.
    pub(in crate::runner) fn attend(&mut self) -> Option<Pid> {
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
            let _ = crate::runner::agents::removal::remove(dir);
        }
    }
}
