//! Runners as processes. Each has a node of its own.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::{process::Command, sync::Mutex, task::spawn_blocking, time::sleep};

use super::bundle::{self, SESSIONS};
use super::ledger::Started;
use super::node::NodeSetup;
use super::process::Process;
use crate::disk::Volume;
use crate::net::NetworkKind;

/// The file with the boot id of a runner that is a machine.
const BOOT_ID: &str = "boot_id";

/// Runs a command with the boot id in the file `$0`. It needs a mount namespace of its own.
const WITH_BOOT_ID: &str = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;

/// A container, as far as the cluster is concerned: its runner, and the agents that this starts.
pub struct Runner {
    /// The number of its node.
    pub node: u64,
    /// The container's name.
    pub name: String,
    /// The name of its machine, if the run has machines.
    pub machine: Option<String>,
    /// Its data directory, if the run cuts the power of machines or fills their disks.
    pub volume: Option<Volume>,
    dir: PathBuf,
    setup: NodeSetup,
    /// Where managers take sessions; another one first for each runner.
    managers: Vec<String>,
    process: Mutex<Option<Process>>,
    /// The processes that were below it when it was killed. Its successor adopts them, but is not their parent.
    orphans: Mutex<Vec<Started>>,
}

impl Runner {
    /// Sets it up, and starts nothing.
    ///
    /// # Errors
    /// Its directory can't be made.
    pub fn new(
        dir: &Path,
        setup: NodeSetup,
        (node, machine): (u64, Option<String>),
        managers: &[IpAddr],
    ) -> Result<Self> {
        let name = format!("box-{node}");
        let dir = dir.join(&name);
        fs::create_dir_all(&dir).context("a runner's directory can't be made")?;
        let mut managers = bundle::sessions(managers);
        let first = usize::try_from(node).unwrap_or_default() % managers.len().max(1);
        managers.rotate_left(first);
        Ok(Self {
            node,
            name,
            machine,
            dir,
            setup,
            managers,
            process: Mutex::default(),
            orphans: Mutex::default(),
            volume: None,
        })
    }

    /// Gives it a disk, a boot id and a machine name of its own.
    pub(super) fn make_machine(&mut self) -> Result<()> {
        self.volume = Some(Volume::create(&self.dir, &self.setup.ledger)?);
        self.machine
            .get_or_insert_with(|| format!("machine-{}", self.node));
        self.renew_boot_id()
    }

    fn renew_boot_id(&self) -> Result<()> {
        let id = fs::read("/proc/sys/kernel/random/uuid")?;
        fs::write(self.dir.join(BOOT_ID), id).context("a boot id cannot be written")
    }

    /// Kills all its processes and drops their unsynced writes, so that its next start follows a reboot. Returns whether it ran,
    /// and unsynced data was lost.
    ///
    /// # Errors
    /// It is not a machine, or its disk cannot be mounted again.
    pub async fn cut_power(&self) -> Result<bool> {
        let volume = self.volume.clone().context("the runner has no disk of its own")?;
        let ran = self.kill_with_agents().await?.is_some();
        while self.orphans.lock().await.iter().any(|one| one.runs()) {
            sleep(Duration::from_millis(5)).await;
        }
        self.renew_boot_id()?;
        Ok(spawn_blocking(move || volume.cut_power()).await?? && ran)
    }

    /// Where its data and its log are.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn log(&self) -> PathBuf {
        self.dir.join("runner.log")
    }

    /// Starts it, if it does not run.
    ///
    /// # Errors
    /// It can't be started.
    pub async fn start(&self) -> Result<()> {
        let mut process = self.process.lock().await;
        if let Some(running) = process.as_mut()
            && running.ended().is_none()
        {
            return Ok(());
        }
        let started = self.spawn(&self.dir.join("data"), &self.log())?;
        self.setup.network.started(self.node, started.pid());
        *process = Some(started);
        Ok(())
    }

    /// Copies its directory, as cloning its machine would.
    ///
    /// # Errors
    /// It cannot be copied.
    pub async fn make_copy(&self) -> Result<()> {
        let copy = self.dir.join("copy");
        if copy.exists() {
            fs::remove_dir_all(&copy).context("a former copy can't be removed")?;
        }
        // Files may go while they are copied, as on a machine that works.
        let copying = Command::new("cp")
            .arg("-a")
            .args([&self.dir.join("data"), &copy])
            .output();
        let copied = copying.await.context("`cp` can't be run")?;
        let words = String::from_utf8_lossy(&copied.stderr);
        ensure!(
            copy.join("start.json").exists(),
            "a runner can't be copied: {words}"
        );
        Ok(())
    }

    /// Starts another runner from that copy, on the same node.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_copy(&self) -> Result<Process> {
        self.spawn(&self.dir.join("copy"), &self.dir.join("copy.log"))
    }

    fn command(&self) -> Result<Command> {
        let NodeSetup { network, binary, .. } = &self.setup;
        if self.volume.is_none() {
            return network.command(self.node, binary);
        }
        let mut command = network.command(self.node, Path::new("unshare"))?;
        command
            .args(["--mount", "sh", "-c", WITH_BOOT_ID])
            .arg(self.dir.join(BOOT_ID))
            .arg(binary);
        Ok(command)
    }

    fn spawn(&self, data: &Path, log: &Path) -> Result<Process> {
        let mut command = self.command()?;
        bundle::without_settings(&mut command);
        if self.setup.network.kind() == NetworkKind::Loopback {
            // Its rules would be in the machine's own network namespace.
            command.env("QUORATE_AGENTS_FIREWALL", "false");
        }
        command
            .args([
                "runner",
                "--name",
                &self.name,
                "--managers",
                &self.managers.join(","),
            ])
            .args(self.machine.iter().map(|name| format!("--machine={name}")))
            .arg(format!("--set=labels.runner={}", self.name))
            .arg("--data-dir")
            .arg(data)
            .arg("--join-token-file")
            .arg(self.setup.bundle.join("join.token"))
            .envs(self.setup.environment.iter().cloned());
        Process::spawn(command, log, self.setup.ledger.clone())
            .with_context(|| format!("the runner {}", self.name))
    }

    /// Whether it runs.
    pub async fn runs(&self) -> bool {
        let mut process = self.process.lock().await;
        process.as_mut().is_some_and(|process| process.ended().is_none())
    }

    /// Kills it (SIGKILL); gives its process id, when it ran.
    ///
    /// # Errors
    /// It can't be killed.
    pub async fn kill(&self) -> Result<Option<i32>> {
        let Some(mut process) = self.process.lock().await.take() else {
            return Ok(None);
        };
        if process.ended().is_some() {
            return Ok(None);
        }
        let pid = process.pid();
        self.orphans
            .lock()
            .await
            .extend(descendants(pid).into_iter().filter_map(Started::find));
        process.kill().await?;
        Ok(Some(pid))
    }

    /// Kills it with all processes below it, as the death of its machine does. Returns its process id, if it ran.
    ///
    /// # Errors
    /// It cannot be killed.
    pub async fn kill_with_agents(&self) -> Result<Option<i32>> {
        self.pause().await?;
        let pid = self.process.lock().await.as_ref().map(Process::pid);
        let mut orphans = self.orphans.lock().await;
        orphans.retain(|one| one.runs());
        let parents = orphans.iter().map(|one| one.pid).chain(pid);
        let below: Vec<_> = parents.flat_map(descendants).filter_map(Started::find).collect();
        orphans.extend(below);
        for process in orphans.iter() {
            // It may have exited meanwhile.
            let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
        }
        drop(orphans);
        self.kill().await
    }

    /// Stops it (SIGSTOP), and not its agents; whether it ran.
    ///
    /// # Errors
    /// It does not stop.
    pub async fn pause(&self) -> Result<bool> {
        let mut process = self.process.lock().await;
        let Some(process) = process.as_mut() else {
            return Ok(false);
        };
        if process.ended().is_some() {
            return Ok(false);
        }
        process.pause().await.map(|()| true)
    }

    /// Lets it go on; whether it was stopped until now.
    pub async fn resume(&self) -> bool {
        match self.process.lock().await.as_ref() {
            Some(process) => process.paused() && process.resume().is_ok(),
            None => false,
        }
    }

    /// The address of the manager that its session is with, as the kernel knows it.
    pub async fn manager(&self) -> Option<IpAddr> {
        let pid = self.process.lock().await.as_ref()?.pid();
        let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).ok()?;
        session(&table)
    }
}

/// The processes below one, parents first.
fn descendants(pid: i32) -> Vec<i32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let lists = lists.collect::<Vec<_>>().join(" ");
    let children = lists.split_whitespace().filter_map(|child| child.parse().ok());
    children
        .flat_map(|child| [vec![child], descendants(child)].concat())
        .collect()
}

/// The other end of an established connection to a session port, in the kernel's table.
fn session(table: &str) -> Option<IpAddr> {
    table.lines().skip(1).find_map(|line| {
        let mut columns = line.split_whitespace().skip(2);
        let (address, port) = columns.next()?.split_once(':')?;
        let established = columns.next()? == "01";
        let ours = u16::from_str_radix(port, 16).ok()? == SESSIONS;
        // As the machine has it in memory.
        let address = u32::from_str_radix(address, 16).ok()?.to_ne_bytes();
        (established && ours).then(|| IpAddr::from(address))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn a_session_is_found_in_the_kernels_table() {
        let table = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0E40400A:A2C4 0B40400A:1CE9 01 00000000:00000000 00:00000000 00000000     0        0 1
   1: 0E40400A:A2C6 0B40400A:1CEA 06 00000000:00000000 00:00000000 00000000     0        0 2
   2: 0E40400A:A2C8 0C40400A:1CEA 01 00000000:00000000 00:00000000 00000000     0        0 3
";
        assert_eq!(session(table), Some(IpAddr::from([10, 64, 64, 12])));
    }
}
