//! Starts and controls agents' processes. Each runs under a shim ([`super::shim`]), which is the first process of its group.
//!
//! One thread that lives as long as the runner starts all processes, because the kernel's parent-death signal is tied to the
//! *thread* that forked, and a thread of the runtime's pool may exit. The same thread reaps orphans, so it needs no lock and
//! never mistakes a child that it has just started for an orphan.

use std::{
    collections::HashSet,
    ffi::OsString,
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::process::ExitStatusExt,
    },
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{
        signal::{Signal, kill, killpg},
        socket::{MsgFlags, recv},
        wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid},
    },
    unistd::Pid,
};
use tokio::{
    io::AsyncReadExt,
    net::UnixStream,
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    exec::{self, Options},
    shim::{END_ALL, control::Request, signals::os_signal},
    shim_link::{self, NewTether},
    shims::{Membership, Shims},
    stray::{self, Mark},
};
use crate::{
    liveness::fence::{Fence, FenceGuard},
    model::ProcessSignal,
    task::spawn_boxed,
};

/// How long a shim may take to end what it was told to kill; then it is killed too, and the runner
/// looks for what is left.
const KEEPER: Duration = Duration::from_secs(2);

/// Between looks for orphans, when this is the first process of its container.
const REAP: Duration = Duration::from_secs(1);

/// What to start. Its environment may hold secrets.
#[derive(Clone)]
pub(crate) struct Launch {
    /// The program's file.
    pub program: PathBuf,
    pub args: Vec<String>,
    /// The whole environment.
    pub env: Vec<(String, OsString)>,
    pub dir: PathBuf,
    /// What tells this agent's processes.
    pub mark: Mark,
    /// What the program is kept to.
    pub options: Options,
    /// For an exclusive agent: what ends it with its lease.
    pub fence: Option<Fence>,
    /// The set that the new shim joins, so that a save can pause its processes.
    pub shims: Shims,
}

impl std::fmt::Debug for Launch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.program.fmt(f)
    }
}

/// What a shim's standard input, output and error are.
#[derive(Debug)]
pub(crate) enum Wiring {
    /// Pipes to the runner.
    Pipes,
    /// The far end of a terminal.
    Terminal(OwnedFd),
    /// A shim link, and the directory where it writes the program's log.
    Tether(NewTether, PathBuf),
}

type Answer = oneshot::Sender<io::Result<Process>>;

#[derive(Debug)]
enum Job {
    Start(Box<Launch>, Wiring, Answer),
    /// Somebody no longer waits for this child.
    Forget(i32),
    ReapOrphans,
}

/// Starts processes. Cheap to clone; its thread ends with the last clone.
#[derive(Debug, Clone)]
pub(crate) struct Spawner {
    jobs: mpsc::Sender<Job>,
}

impl Spawner {
    /// Starts the thread; `shim` is the file of the `quorate` binary.
    ///
    /// Must be called inside a runtime, which then watches the processes.
    ///
    /// # Errors
    /// When the system has no thread to give.
    pub(crate) fn start(shim: PathBuf) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let runtime = tokio::runtime::Handle::current();
        thread::Builder::new().name("spawner".into()).spawn(move || {
            let _inside = runtime.enter();
            serve(&shim, &queue);
        })?;
        Ok(Self { jobs })
    }

    /// Starts a process.
    ///
    /// # Errors
    /// When the system can't start one.
    pub(crate) async fn spawn(&self, launch: Launch, wiring: Wiring) -> io::Result<Process> {
        let gone = || io::Error::other("the thread that starts processes has exited");
        let (answer, wait) = oneshot::channel();
        let job = Job::Start(Box::new(launch), wiring, answer);
        self.jobs.send(job).map_err(|_| gone())?;
        let mut process = wait.await.map_err(|_| gone())??;
        process.jobs = Some(self.jobs.clone());
        if let Some(tether) = &mut process.tether {
            // From its answer on the shim hands signals on. One that gives none has ended, which `wait` tells.
            let _ = timeout(KEEPER, tether.read_i32()).await;
        }
        Ok(process)
    }

    /// The first process of a container inherits the orphans of all others and must reap them. This does, until it is dropped.
    pub(crate) fn reaper(&self) -> Option<AbortOnDropHandle<()>> {
        let spawner = self.clone();
        let reaping = async move {
            loop {
                sleep(REAP).await;
                spawner.reap_orphans();
            }
        };
        (std::process::id() == 1).then(|| AbortOnDropHandle::new(spawn_boxed(reaping)))
    }

    /// Reaps children that nobody waits for: orphans that were handed to this process because it is the
    /// first of its container.
    pub(super) fn reap_orphans(&self) {
        // The thread ends after all who could ask.
        let _ = self.jobs.send(Job::ReapOrphans);
    }
}

fn serve(shim: &Path, queue: &mpsc::Receiver<Job>) {
    let mut owned = HashSet::new();
    for job in queue {
        match job {
            Job::Start(launch, wiring, answer) => {
                let started = start(shim, *launch, wiring);
                owned.extend(started.as_ref().ok().map(Process::pid));
                // Whoever asked may have gone; the process then ends by being dropped.
                let _ = answer.send(started);
            }
            Job::Forget(pid) => {
                owned.remove(&pid);
            }
            Job::ReapOrphans => while reap_orphan(&owned) {},
        }
    }
}

/// Gives whether there may be more. Looks before it takes: what somebody waits for is left alone.
fn reap_orphan(owned: &HashSet<i32>) -> bool {
    let look = WaitPidFlag::WNOWAIT | WaitPidFlag::WNOHANG | WaitPidFlag::WEXITED;
    let ended = match waitid(Id::All, look) {
        Ok(WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, _, _)) => pid,
        _ => return false,
    };
    !owned.contains(&ended.as_raw()) && waitpid(ended, Some(WaitPidFlag::WNOHANG)).is_ok()
}

fn start(shim: &Path, mut launch: Launch, wiring: Wiring) -> io::Result<Process> {
    let mut command = Command::new(shim);
    let (mut tether, mut sockets) = (None, None);
    launch.options.lease = launch.fence.as_ref().map(|fence| fence.path().to_owned());
    match wiring {
        Wiring::Pipes => command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped()),
        Wiring::Terminal(end) => {
            launch.options.terminal = true;
            command
                .stdin(end.try_clone()?)
                .stdout(end.try_clone()?)
                .stderr(end)
        }
        Wiring::Tether(new, log) => {
            launch.options.log = Some(log);
            new.runner.set_nonblocking(true)?;
            tether = Some(UnixStream::from_std(new.runner)?);
            sockets = Some(new.dir);
            command
                .stdin(OwnedFd::from(new.control))
                .stdout(OwnedFd::from(new.listener))
                .stderr(new.ending)
        }
    };
    command
        .arg(exec::SUBCOMMAND)
        .arg(std::process::id().to_string())
        .args(launch.options.words())
        .args(launch.mark.entries())
        .arg("--")
        .arg(launch.program)
        .args(launch.args)
        .env_clear()
        .envs(
            launch
                .env
                .into_iter()
                .map(|(key, value)| (format!("{}{key}", exec::FOR_PROGRAM), value)),
        )
        .envs(
            launch
                .mark
                .entries()
                .iter()
                .filter_map(|entry| entry.split_once('=')),
        )
        .current_dir(launch.dir)
        .process_group(0);
    let child = command.spawn()?;
    let pid = child
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .ok_or_else(|| io::Error::other("the process has no id"))?;
    Ok(Process {
        child: Some(child),
        tether,
        sockets,
        pid,
        mark: launch.mark,
        membership: Some(launch.shims.add(pid)),
        // Here, and not by whoever asked, whom the runtime may keep waiting.
        post: launch.fence.map(|fence| fence.guard(pid)),
        jobs: None,
    })
}

/// Kills the program with its group, and has its shim kill what has left the group.
pub(crate) fn kill_all(keeper: i32) {
    let keeper = Pid::from_raw(keeper);
    complain(keeper, Signal::SIGKILL, killpg(keeper, Signal::SIGKILL));
    complain(keeper, END_ALL, kill(keeper, END_ALL));
}

fn complain(pid: Pid, signal: Signal, sent: nix::Result<()>) {
    match sent {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(error) => tracing::warn!(%pid, %signal, %error, "cannot signal an agent"),
    }
}

/// An agent's shim, and with it the program and all that it started. Dropped, they are killed.
#[derive(Debug)]
pub(crate) struct Process {
    /// None where an earlier start of the runner has started it.
    child: Option<Child>,
    tether: Option<UnixStream>,
    /// The directory with the sockets of an agent's shim.
    sockets: Option<PathBuf>,
    pid: i32,
    mark: Mark,
    post: Option<FenceGuard>,
    membership: Option<Membership>,
    /// Who is told that nobody waits for it any more.
    jobs: Option<mpsc::Sender<Job>>,
}

impl Process {
    /// The shim's id, which is the program's process group too.
    pub(crate) fn pid(&self) -> i32 {
        self.pid
    }

    /// Takes up the shim that listens in this directory, if there is one.
    pub(crate) async fn take_up(memory: &Path, mark: Mark) -> Option<Self> {
        let (tether, pid) = shim_link::reach(memory).await?;
        Some(Self {
            child: None,
            tether: Some(tether),
            sockets: Some(memory.to_owned()),
            pid,
            mark,
            post: None,
            membership: None,
            jobs: None,
        })
    }

    /// Adds a shim that was taken up to its agent's set.
    pub(crate) fn join(&mut self, shims: &Shims) {
        self.membership = Some(shims.add(self.pid));
    }

    /// Its pipes, once.
    pub(crate) fn take_pipes(&mut self) -> Option<(ChildStdin, ChildStdout, ChildStderr)> {
        let child = self.child.as_mut()?;
        Some((child.stdin.take()?, child.stdout.take()?, child.stderr.take()?))
    }

    /// Whether its process id still is the shim's.
    pub(crate) fn lives(&self) -> bool {
        let open = |tether: &UnixStream| {
            recv(tether.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK) == Err(Errno::EAGAIN)
        };
        match &self.child {
            Some(child) => child.id().is_some(),
            None => self.tether.as_ref().is_some_and(open),
        }
    }

    /// Sends the program and its group a signal.
    pub(crate) fn signal(&self, signal: ProcessSignal) {
        self.signal_keeper(os_signal(signal));
    }

    /// Sends the shim a request. Returns false if it takes none, for example because it is from an older release.
    pub(crate) fn request(&self, request: Request) -> bool {
        self.sockets.as_ref().is_some_and(|dir| request.send(dir))
    }

    fn signal_keeper(&self, signal: Signal) {
        if self.lives() {
            let keeper = Pid::from_raw(self.pid);
            complain(keeper, signal, kill(keeper, signal));
        }
    }

    /// Waits for the shim's end. Of one that was taken up the system tells no status: it counts as killed.
    async fn keeper_ended(&mut self) -> io::Result<ExitStatus> {
        if let Some(child) = &mut self.child {
            return child.wait().await;
        }
        if let Some(tether) = &mut self.tether {
            while tether.read_u8().await.is_ok() {}
            self.tether = None;
            // It is a child of this process if the runner was upgraded in place, and somebody else's otherwise.
            let keeper = Pid::from_raw(self.pid);
            spawn_blocking(move || waitpid(keeper, None));
        }
        Ok(ExitStatus::from_raw(Signal::SIGKILL as i32))
    }

    /// Waits until the program has ended and nothing that it started is left. Safe to cancel.
    ///
    /// # Errors
    /// When the system can't tell how it ended.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.keeper_ended().await;
        (self.post, self.membership) = (None, None);
        // A shim that ended by itself left nothing; one that was killed may have. Beside an agent commands may run, too.
        if self.tether.is_none() && status.as_ref().is_ok_and(|status| status.code().is_some()) {
            return status;
        }
        let mark = self.mark.clone();
        let swept = spawn_blocking(move || stray::sweep(&mark)).await;
        if let Ok(killed @ 1..) = swept {
            tracing::warn!(
                pid = self.pid,
                killed,
                "killed processes that an agent left behind"
            );
        }
        status
    }

    /// Kills everything and waits until it is gone.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub(crate) async fn kill(&mut self) -> io::Result<ExitStatus> {
        if self.lives() {
            // Sent first, so that the shim can log the cause.
            self.request(Request::Kill);
            kill_all(self.pid);
        }
        if let Ok(ended) = timeout(KEEPER, self.keeper_ended()).await {
            ended?;
        } else {
            // Stopped, say: then it can't do its part.
            self.signal_keeper(Signal::SIGKILL);
        }
        self.wait().await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.lives() {
            kill_all(self.pid);
        }
        if let Some(jobs) = &self.jobs {
            // The thread may have ended before.
            let _ = jobs.send(Job::Forget(self.pid));
        }
    }
}
