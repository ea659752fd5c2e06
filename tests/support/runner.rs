//! Real runner processes.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
};

use nix::sys::signal::Signal;

use super::{Cluster, QUORATE, process::Process};

/// A `quorate runner`; it ends with this.
pub struct Runner {
    child: Process,
    log: PathBuf,
}

impl Runner {
    /// Starts one that knows all managers of the cluster.
    pub fn start(cluster: &Cluster, name: &str) -> Self {
        Self::start_with(cluster, name, |_| {})
    }

    /// As [`Self::start`], with more arguments or another environment.
    pub fn start_with(cluster: &Cluster, name: &str, more: impl FnOnce(&mut Command)) -> Self {
        let managers: Vec<_> = (0..cluster.managers.len())
            .map(|at| format!("127.0.0.1:{}", cluster.session_port(at)))
            .collect();
        Self::spawn(cluster.dir.path(), name, |command| {
            command
                .args(["--managers", &managers.join(",")])
                .arg("--join-token-file")
                .arg(cluster.bundle().join("join.token"));
            more(command);
        })
    }

    /// Starts one that has its files in a directory and knows nothing else.
    pub fn spawn(dir: &Path, name: &str, more: impl FnOnce(&mut Command)) -> Self {
        Self::of_program(Path::new(QUORATE), dir, name, more)
    }

    /// As [`Self::spawn`], of a copy of the program.
    pub fn of_program(program: &Path, dir: &Path, name: &str, more: impl FnOnce(&mut Command)) -> Self {
        let log = dir.join(format!("{name}.log"));
        // A restarted runner begins with an empty log.
        File::create(&log).unwrap();
        let mut command = Command::new(program);
        // Tests share the machine's network, whose firewall they must leave alone.
        command
            .args([
                "runner",
                "--set=agents.firewall=false",
                "--name",
                name,
                "--data-dir",
            ])
            .arg(dir.join(name));
        more(&mut command);
        let child = Process::spawn_logged(&mut command, &log);
        Self { child, log }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until it ends by itself.
    pub fn wait(&mut self) -> ExitStatus {
        self.child.wait()
    }

    /// Sends it a signal. After SIGSTOP, it has stopped when this returns.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }
}

/// The log of the placement that has this directory.
pub fn log_of(placement: &Path) -> PathBuf {
    let logs = placement.parent().unwrap().with_file_name("logs");
    logs.join(placement.file_name().unwrap()).join("output.log")
}
