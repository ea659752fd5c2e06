//! A node: an address, a disk, a log, and the manager that runs there at the time.

use std::net::IpAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_client::Client;
use quorate_client::types::ClusterStatus;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::process::Command;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::bundle::{self, JoinMode};
use super::clock::Clock;
use super::ledger::Ledger;
use super::process::Process;
use crate::disk::{Disk, Dropped};
use crate::net::Network;

/// How long the kernel may take to end a process that was struck down.
const STRUCK_DOWN_GOES: Duration = Duration::from_secs(10);

/// An end of a manager that nobody here caused.
#[derive(Debug, Clone, Serialize)]
pub struct Exit {
    pub node: u64,
    /// None when a signal ended it.
    pub code: Option<i32>,
    pub signal: Option<i32>,
    /// What it said last.
    pub said: String,
}

/// The settings that all nodes of a cluster share.
#[derive(Clone)]
pub struct NodeSetup {
    pub binary: PathBuf,
    pub bundle: PathBuf,
    pub ledger: Arc<Ledger>,
    pub network: Arc<dyn Network>,
    /// Environment of every manager.
    pub environment: Vec<(String, String)>,
    /// Keys of every manager's configuration, each as `key=value`.
    pub settings: Vec<String>,
    /// Whether managers have gateways.
    pub service: bool,
}

/// A node.
pub struct Node {
    pub number: u64,
    pub address: IpAddr,
    pub client: Client,
    /// Present when the run needs disks that misbehave.
    pub disk: Option<Disk>,
    /// Present when the run needs clocks that misbehave.
    pub clock: Option<Clock>,
    /// Where data, configuration and log are.
    pub dir: PathBuf,
    pub(super) setup: NodeSetup,
    pub(super) manager: Mutex<ManagerProcess>,
    /// How often data was wiped here, and the process that runs (0 for none): what tells one manager from the next.
    pub(super) wiped: AtomicU64,
    pub(super) pid: AtomicI32,
}

/// The result of cutting a node's power.
pub enum PowerCut {
    Done {
        pid: i32,
        dropped: Dropped,
    },
    /// Too little was unsynced at this moment, and nothing was cut.
    Synced,
    /// No manager runs there.
    Empty,
}

/// The process of a node's manager, and what is to be done when it ends.
#[derive(Default)]
pub struct ManagerProcess {
    pub process: Option<Process>,
    /// Whether a manager shall run there, now or again soon.
    pub wanted: bool,
    /// Whether it is to be started again when it ends by itself, as a supervisor does.
    pub supervised: bool,
}

impl Node {
    /// The directory of the manager's data.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub(super) fn file(&self) -> PathBuf {
        self.dir.join("manager.toml")
    }

    pub fn log(&self) -> PathBuf {
        self.dir.join("manager.log")
    }

    /// Locks the manager's process, for changes of several steps.
    pub async fn manager(&self) -> MutexGuard<'_, ManagerProcess> {
        self.manager.lock().await
    }

    /// Writes the configuration of the next manager of this node.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn configure(&self, entry: &JoinMode) -> Result<()> {
        let name = format!("manager-{}", self.number);
        let text = bundle::configuration(
            &self.data().join("manager"),
            &self.setup.bundle,
            &name,
            (self.number, self.address),
            self.setup.network.behind(),
            entry,
        )?;
        std::fs::write(self.file(), text).context("a configuration cannot be written")
    }

    fn command(&self, more: &[(String, String)]) -> Result<Command> {
        let mut command = self.setup.network.command(self.number, &self.setup.binary)?;
        bundle::without_settings(&mut command);
        command
            .args(["manager", "--config"])
            .arg(self.file())
            .args(self.setup.settings.iter().flat_map(|setting| ["--set", setting]));
        if self.setup.service {
            let listen = format!(
                "gateway.listen={}:{}",
                self.address,
                bundle::GATEWAY + self.setup.network.behind()
            );
            command.args(["--set", &listen, "--set", "gateway.plain=true"]);
        }
        command.envs(self.setup.environment.iter().chain(more).cloned());
        if let Some(clock) = &self.clock {
            command.envs(clock.environment());
        }
        Ok(command)
    }

    /// Starts the manager, if it does not run.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn start(&self) -> Result<()> {
        let mut manager = self.manager().await;
        manager.wanted = true;
        manager.supervised = true;
        self.start_in(&mut manager, &[])
    }

    /// Starts the manager with more in its environment, and does not start it again when it ends.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn start_with(&self, more: &[(String, String)]) -> Result<()> {
        let mut manager = self.manager().await;
        manager.supervised = false;
        self.start_in(&mut manager, more)
    }

    /// Waits until a manager that is not supervised has ended by itself; gives the signal that ended it, if one did.
    ///
    /// # Errors
    /// It goes on.
    pub async fn await_own_end(&self, within: Duration) -> Result<Option<i32>> {
        let deadline = Instant::now() + within;
        loop {
            let mut manager = self.manager().await;
            let status = manager.process.as_mut().and_then(Process::ended);
            drop(manager);
            if let Some(status) = status {
                return Ok(status.signal());
            }
            if Instant::now() > deadline {
                bail!("the manager of node {} went on for {within:?}", self.number);
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn start_in(&self, manager: &mut ManagerProcess, more: &[(String, String)]) -> Result<()> {
        if let Some(process) = &mut manager.process
            && process.ended().is_none()
        {
            return Ok(());
        }
        let process = Process::spawn(self.command(more)?, &self.log(), Arc::clone(&self.setup.ledger))
            .with_context(|| format!("the manager of node {}", self.number))?;
        self.setup.network.started(self.number, process.pid());
        self.pid.store(process.pid(), Ordering::SeqCst);
        manager.process = Some(process);
        Ok(())
    }

    /// How often data was wiped here and which process was started last; nothing before the first.
    pub fn identity(&self) -> Option<(u64, i32)> {
        let pid = self.pid.load(Ordering::SeqCst);
        (pid != 0).then(|| (self.wiped.load(Ordering::SeqCst), pid))
    }

    /// Kills the manager (SIGKILL), and keeps it down; gives its process id, when it ran.
    ///
    /// # Errors
    /// It cannot be killed.
    pub async fn kill(&self) -> Result<Option<i32>> {
        let mut manager = self.manager().await;
        manager.supervised = false;
        let Some(mut process) = manager.process.take() else {
            return Ok(None);
        };
        if process.ended().is_some() {
            return Ok(None);
        }
        let pid = process.pid();
        process.kill().await?;
        Ok(Some(pid))
    }

    /// Cuts the power, unless less than `least` is unsynced at this moment: the manager is killed, and what it had not
    /// synced is gone, at one moment. It stays so until the disk has power and the manager is started again.
    ///
    /// # Errors
    /// The node has no disk of its own, or the manager cannot be killed.
    pub async fn cut_power(&self, least: u64, survives: f64, seed: u64) -> Result<PowerCut> {
        let disk = self.disk.as_ref().context("the node has no disk of its own")?;
        let mut manager = self.manager().await;
        let Some(process) = &mut manager.process else {
            return Ok(PowerCut::Empty);
        };
        if process.ended().is_some() {
            return Ok(PowerCut::Empty);
        }
        let mut chance = StdRng::seed_from_u64(seed);
        let Some(dropped) = disk.cut(least, || process.strike_down(), survives, &mut chance)? else {
            return Ok(PowerCut::Synced);
        };
        let pid = process.pid();
        manager.supervised = false;
        Ok(PowerCut::Done { pid, dropped })
    }

    /// Waits until a manager that was struck down is gone.
    ///
    /// # Errors
    /// It does not go.
    pub async fn await_end(&self) -> Result<()> {
        let mut manager = self.manager().await;
        match manager.process.take() {
            Some(mut process) => process.gone(STRUCK_DOWN_GOES).await.map(|_| ()),
            None => Ok(()),
        }
    }

    /// Asks the manager to end (SIGTERM), keeps it down, and gives its exit code.
    ///
    /// # Errors
    /// It did not run, or does not end.
    pub async fn terminate(&self) -> Result<Option<i32>> {
        let mut manager = self.manager().await;
        manager.supervised = false;
        let Some(mut process) = manager.process.take() else {
            bail!("there is no manager in node {}", self.number);
        };
        Ok(process.terminate().await?.code())
    }

    /// Stops the manager (SIGSTOP); whether it ran.
    ///
    /// # Errors
    /// It does not stop.
    pub async fn pause(&self) -> Result<bool> {
        let mut manager = self.manager().await;
        match &mut manager.process {
            Some(process) => match process.ended() {
                None => process.pause().await.map(|()| true),
                Some(_) => Ok(false),
            },
            None => Ok(false),
        }
    }

    /// Lets the manager go on; whether it was still stopped until now.
    pub async fn resume(&self) -> bool {
        let manager = self.manager().await;
        let Some(process) = &manager.process else {
            return false;
        };
        // Another fault may have killed it meanwhile.
        process.paused() && process.resume().is_ok()
    }

    /// Whether a manager runs there.
    pub async fn running(&self) -> bool {
        let mut manager = self.manager().await;
        manager
            .process
            .as_mut()
            .is_some_and(|process| process.ended().is_none())
    }

    /// Whether a manager shall run there.
    pub async fn wanted(&self) -> bool {
        self.manager().await.wanted
    }

    /// Ends the manager for good and removes its data.
    ///
    /// # Errors
    /// The manager cannot be killed, or its data not be removed.
    pub async fn clear(&self) -> Result<()> {
        self.kill().await?;
        self.manager().await.wanted = false;
        self.wipe()
    }

    /// Moves a stopped manager's data to another node, and starts it there with that node's addresses.
    ///
    /// # Errors
    /// The data cannot be moved, or the manager cannot be started.
    pub async fn move_to(&self, other: &Self) -> Result<()> {
        other.wipe()?;
        let moved = std::fs::rename(self.data().join("manager"), other.data().join("manager"));
        moved.context("a manager's data cannot be moved")?;
        self.clear().await?;
        // A manager that has data does not read its token.
        let (through, token) = (vec![self.address], self.setup.bundle.join("join.token"));
        other.configure(&JoinMode::Joiner { through, token })?;
        other.start().await
    }

    /// Removes what a manager kept.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn wipe(&self) -> Result<()> {
        self.wiped.fetch_add(1, Ordering::SeqCst);
        remove_all(&self.data().join("manager"))
    }

    /// What the manager says of the cluster.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn status(&self) -> Result<ClusterStatus> {
        let asked = tokio::time::timeout(Duration::from_millis(1500), self.client.cluster_status());
        asked
            .await
            .context("no answer in time")?
            .context("the manager does not tell its status")
    }

    /// Notes an end by itself, and starts the manager again, as a supervisor does.
    pub(super) async fn supervise(&self) -> Result<Option<Exit>> {
        let Ok(mut manager) = self.manager.try_lock() else {
            // Somebody is at it.
            return Ok(None);
        };
        if !manager.supervised {
            return Ok(None);
        }
        let Some(process) = &mut manager.process else {
            return Ok(None);
        };
        let Some(status) = process.ended() else {
            return Ok(None);
        };
        let exit = Exit {
            node: self.number,
            code: status.code(),
            signal: status.signal(),
            said: process.last_words(),
        };
        manager.process = None;
        self.start_in(&mut manager, &[])?;
        Ok(Some(exit))
    }
}

/// Removes a directory, if it is there.
pub(super) fn remove_all(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("{} cannot be removed", path.display()))
        }
        _ => Ok(()),
    }
}
