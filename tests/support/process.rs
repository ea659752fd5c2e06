//! Starts, signals, waits for and kills the processes of tests.

use std::{
    fs::{self, File},
    io::BufReader,
    path::Path,
    process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio},
};

use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid},
    },
    unistd::Pid,
};

/// A child process. It is killed when it is dropped, so that a failed test leaves nothing behind.
pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let child = command.spawn();
        Self(child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")))
    }

    /// Starts a process without input, and appends both of its outputs to the file `log`.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> Self {
        let log = File::options().create(true).append(true).open(log).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self::spawn(command)
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Takes the standard output, which must be piped.
    pub fn stdout(&mut self) -> BufReader<ChildStdout> {
        BufReader::new(self.0.stdout.take().unwrap())
    }

    /// Takes the standard error, which must be piped.
    pub fn stderr(&mut self) -> ChildStderr {
        self.0.stderr.take().unwrap()
    }

    /// Sends a signal. After SIGSTOP, it waits until every thread of the process has stopped.
    ///
    /// The kernel gives SIGSTOP to one thread, and the others go on until that one gets a processor. On a busy machine,
    /// that is long enough for a follower to acknowledge a write.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.id().cast_signed());
        kill(pid, signal).unwrap();
        if signal == Signal::SIGSTOP {
            // A child that has exited never stops. Its status is left for `wait`.
            let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
            assert_eq!(waitid(Id::Pid(pid), flags), Ok(WaitStatus::Stopped(pid, signal)));
        }
    }

    /// The exit status, if the process has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().unwrap()
    }

    /// Waits until the process exits.
    pub fn wait(&mut self) -> ExitStatus {
        self.0.wait().unwrap()
    }

    /// Sends SIGKILL, and waits until the process is gone. It may be stopped, or have exited already.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal to any process, which must exist.
pub fn send_signal(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).unwrap();
}

/// Whether a process exists and has not exited. A zombie has exited.
pub fn lives(pid: i32) -> bool {
    stat_field(pid, 0).is_some_and(|state| state != "Z" && state != "X")
}

/// The parent of a process, unless the process is gone.
pub fn parent(pid: i32) -> Option<i32> {
    stat_field(pid, 1)?.parse().ok()
}

/// A field of `/proc/PID/stat`, counted from the one after the name, which may contain spaces.
fn stat_field(pid: i32, index: usize) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').nth(index).map(str::to_owned)
}

/// Adds `--no-wait` to a command that changes an agent and does not say how to wait. Most tests observe what follows themselves.
pub fn without_waiting<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    const VERBS: [&str; 10] = [
        "deploy", "update", "scale", "rollback", "restart", "start", "stop", "pause", "resume", "rm",
    ];
    let mut words = Vec::from_iter(words);
    let own = words.split(|word| *word == "--").next().unwrap_or_default();
    let has_choice = own
        .iter()
        .any(|word| word.starts_with("--wait") || *word == "--no-wait");
    let is_verb =
        |at: &usize| own[*at] == "apply" || *at > 0 && own[at - 1] == "agent" && VERBS.contains(&own[*at]);
    if let Some(at) = (0..own.len()).find(is_verb).filter(|_| !has_choice) {
        words.insert(at + 1, "--no-wait");
    }
    words
}
