//! A manager or runner process: started, started again when it dies, and stopped.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
    pin::pin,
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    process::{self, Command},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{data_dir::DataDir, ready};
use crate::{backoff::Backoff, client::Client, config::SecretString, process::end};

/// The pauses before a child is started again.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// A runner that ran this long was of use.
const RAN_WELL: Duration = Duration::from_secs(10);

/// Between the stop signal and SIGKILL: longer than a runner gives its agents.
const GRACE: Duration = Duration::from_secs(15);

/// A longer log is emptied at a start.
const LOG_BYTES: u64 = 8 << 20;

/// What a child is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessKind {
    Manager,
    Runner,
}

impl ProcessKind {
    fn subcommand(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Runner => "runner",
        }
    }

    /// What a child of this kind is called.
    pub fn name(self, number: u16) -> String {
        format!("{}-{number}", self.subcommand())
    }

    /// The name of its configuration's file.
    pub fn config_file(self) -> String {
        format!("{}.toml", self.subcommand())
    }
}

/// Where a child's configuration is, what it says goes, and its process id.
#[derive(Debug, Clone)]
pub(super) struct Files {
    pub config: PathBuf,
    pub log: PathBuf,
    pub pid: PathBuf,
}

/// One child.
#[derive(Debug)]
pub(super) struct Child {
    pub program: PathBuf,
    pub dir: Arc<DataDir>,
    pub kind: ProcessKind,
    pub number: u16,
    pub files: Files,
    pub restart: bool,
    /// The URL of a manager's cache. It may have a password, so it is not written to the configuration file.
    pub redis: Option<SecretString>,
    /// Speaks to it, if it is a manager.
    pub client: Option<Client>,
    pub end: CancellationToken,
}

impl Child {
    /// Starts the process, and starts it again when it dies, until the end or until it is removed from the cluster.
    pub async fn keep_running(self) {
        let mut backoff = PAUSES;
        while !self.end.is_cancelled() {
            let mut may_be_removed = false;
            let how = match self.start() {
                Ok(process) => match self.watch(process).await {
                    Some((status, was_of_use)) => {
                        // What it died of is not what ended it before.
                        if was_of_use {
                            backoff.reset();
                        }
                        may_be_removed = status.code() == Some(end::CONSENSUS.into());
                        ending(status)
                    }
                    None => return,
                },
                Err(error) => format!("could not be started: {error}"),
            };
            // Its id may be another process's soon.
            let _ = fs::remove_file(&self.files.pid);
            let name = self.kind.name(self.number);
            if may_be_removed && ready::was_removed(&self.dir, self.number).await {
                say!("{name} was removed from the cluster; it stays down");
                // It has not failed, and nobody is to take its end for that.
                return self.end.cancelled().await;
            }
            if !self.restart {
                say!("{name} {how}; it stays down");
                return;
            }
            let (log, pause) = (self.files.log.display(), backoff.next_max_delay());
            say!("{name} {how} (see {log}); restarting in {pause:?}");
            tokio::select! {
                () = sleep(pause) => {}
                () = self.end.cancelled() => {}
            }
        }
    }

    fn start(&self) -> io::Result<process::Child> {
        let log = self.open_log()?;
        let mut command = Command::new(&self.program);
        command
            .arg(self.kind.subcommand())
            .arg("--config")
            .arg(&self.files.config)
            .args(["--die-with", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // A Ctrl-C is for this process, which ends the others in order.
            .process_group(0)
            .kill_on_drop(true);
        // One listen address for all of them, say, would help none; how much they log is welcome.
        for (name, _) in std::env::vars_os() {
            let ours = name.to_str().is_some_and(|name| name.starts_with("QUORATE_"));
            if ours && !name.to_string_lossy().starts_with("QUORATE_LOGS_") {
                command.env_remove(name);
            }
        }
        if let Some(url) = &self.redis {
            command.env("QUORATE_REDIS_URL", url.expose());
        }
        let process = command.spawn()?;
        if let Some(id) = process.id() {
            // Whole at every moment for who reads it.
            let draft = self.files.pid.with_extension("pid.new");
            fs::write(&draft, format!("{id}\n"))?;
            fs::rename(&draft, &self.files.pid)?;
        }
        Ok(process)
    }

    fn open_log(&self) -> io::Result<File> {
        let log = File::options().create(true).append(true).open(&self.files.log)?;
        if log.metadata()?.len() > LOG_BYTES {
            log.set_len(0)?;
        }
        Ok(log)
    }

    /// Waits for the process to die, and says whether it was of use before; `None` when it was stopped, at the end.
    async fn watch(&self, process: process::Child) -> Option<(ExitStatus, bool)> {
        let mut death = pin!(self.death(process));
        let (status, was_of_use) = tokio::select! {
            status = &mut death => (status, false),
            () = self.of_use() => (death.await, true),
        };
        Some((status?, was_of_use))
    }

    /// Returns once the process does what it is for.
    async fn of_use(&self) {
        match &self.client {
            Some(client) => ready::served(client).await,
            None => sleep(RAN_WELL).await,
        }
    }

    async fn death(&self, mut process: process::Child) -> Option<ExitStatus> {
        tokio::select! {
            // It fails only for a process that is no child of ours.
            status = process.wait() => status.ok(),
            () = self.end.cancelled() => {
                self.stop(process).await;
                None
            }
        }
    }

    async fn stop(&self, mut process: process::Child) {
        let id = process.id().and_then(|id| i32::try_from(id).ok());
        if let Some(id) = id {
            // A manager skips its drain on SIGINT. An error means that the process has just exited.
            let is_manager = self.kind == ProcessKind::Manager;
            let _ = kill(
                Pid::from_raw(id),
                if is_manager {
                    Signal::SIGINT
                } else {
                    Signal::SIGTERM
                },
            );
        }
        if timeout(GRACE, process.wait()).await.is_err() {
            let name = self.kind.name(self.number);
            say!("{name} did not stop within {GRACE:?}; killing it");
            if let Err(error) = process.kill().await {
                say!("cannot kill {name}: {error}");
            }
        }
    }
}

fn ending(status: ExitStatus) -> String {
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(end::CONSENSUS) => format!("stopped for safety: consensus cannot continue ({status})"),
        Some(end::STORAGE) => format!("stopped for safety: its storage failed ({status})"),
        _ => format!("exited ({status})"),
    }
}
