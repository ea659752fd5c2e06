//! Real runner processes.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};

use nix::sys::signal::Signal;

use super::{Cluster, signal};

/// A `quorate runner`; it ends with this.
pub struct Runner {
    child: Child,
    log: PathBuf,
}

impl Drop for Runner {
    fn drop(&mut self) {
        // A stopped process is killed like any other.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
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
        Self::of_program(Path::new(env!("CARGO_BIN_EXE_quorate")), dir, name, more)
    }

    /// As [`Self::spawn`], of a copy of the program.
    pub fn of_program(program: &Path, dir: &Path, name: &str, more: impl FnOnce(&mut Command)) -> Self {
        let log = dir.join(format!("{name}.log"));
        let out = File::create(&log).unwrap();
        let mut command = Command::new(program);
        command
            .args(["runner", "--name", name, "--data-dir"])
            .arg(dir.join(name))
            .stdin(Stdio::null())
            .stdout(out.try_clone().unwrap())
            .stderr(out);
        more(&mut command);
        let child = command.spawn().unwrap();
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
        self.child.wait().unwrap()
    }

    /// Sends it a signal. After SIGSTOP, it has stopped when this returns.
    pub fn signal(&self, signal: Signal) {
        signal::send(&self.child, signal);
    }
}

/// The log of the placement that has this directory.
pub fn log_of(placement: &Path) -> PathBuf {
    let logs = placement.parent().unwrap().with_file_name("logs");
    logs.join(placement.file_name().unwrap()).join("output.log")
}
