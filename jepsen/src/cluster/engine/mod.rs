//! A Docker Engine of the run's own, with runners in its containers.
//!
//! Its node is a machine of its own: processes and mounts there end with the first process, so nothing that an engine
//! started outlives the run. Several engines take turns at the node's address ([`Guise`]). The containers of the first
//! live on meanwhile, as they do on any machine on which only the engine is restarted.

mod containers;
mod records;

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_client::Client;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub use self::containers::EngineContainer;
use super::ledger::{Made, Started};
use super::node::{NodeSetup, remove_all};
use super::process::Process;
use crate::history::Recorder;
use crate::net::run;
use crate::workload::AgentFiles;

/// Where engines listen on their node.
const PORT: u16 = 2375;
/// What they run containers by. It outlives each of them.
const CONTAINERD: &str = "/run/containerd.sock";
const CONTAINERD_CONFIG: &str = "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n";

/// What the machine begins with. It has its own `/run`, for all that is to be gone with it, and its own `/etc/docker`,
/// where engines keep who they are. The containers' bridge is not made by an engine: the next one would take it away. It has
/// an address of its own; else it takes one of its containers', and all others lose their way when that one goes.
const MACHINE: &str = r#"
set -e
mount -t tmpfs engine /run
mount --bind "$0" /etc/docker
ip link add docks address 02:42:ac:1f:00:01 type bridge
ip address add 172.31.0.1/24 dev docks
ip link set docks up
iptables -w -t nat -A POSTROUTING -s 172.31.0.0/24 ! -o docks -j MASQUERADE
"$@" &
wait $!"#;

/// How long an engine may take to answer on a busy machine, and to be gone.
const UP_WITHIN: Duration = Duration::from_secs(30);
const GONE_WITHIN: Duration = Duration::from_secs(10);
/// How long it may take to do something.
const DOES_WITHIN: Duration = Duration::from_secs(30);

/// Programs that are needed.
const PROGRAMS: [&str; 5] = ["dockerd", "containerd", "docker", "unshare", "setpriv"];

/// Which engine answers at the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guise {
    /// The one that has the containers.
    Itself,
    /// Another one, with an id of its own.
    Stranger,
    /// One with the same id and none of the containers, as if its data had been lost.
    Emptied,
}

impl Guise {
    fn name(self) -> &'static str {
        match self {
            Self::Itself => "itself",
            Self::Stranger => "stranger",
            Self::Emptied => "emptied",
        }
    }
}

/// What an engine needs of the run it is part of.
pub struct EngineSetup {
    pub node: NodeSetup,
    /// The number of its node, and its address.
    pub place: (u64, IpAddr),
    /// Where runners find managers.
    pub sessions: String,
    pub agent_files: AgentFiles,
    /// Speaks to the managers.
    pub client: Client,
    pub recorder: Arc<Recorder>,
}

/// The engine that answers now.
struct Daemon {
    guise: Guise,
    process: Process,
}

/// An engine, and the machine it is on.
pub struct Engine {
    setup: EngineSetup,
    dir: PathBuf,
    /// The parent of its containers' control groups.
    group: String,
    /// Containers so far.
    made: AtomicU64,
    daemon: Mutex<Option<Daemon>>,
    /// The machine's first process, and the one outside that it ends with.
    first: Started,
    machine: Mutex<Option<Process>>,
}

/// Whether engines can be started here.
///
/// # Errors
/// A program is not installed.
pub fn permitted() -> Result<()> {
    for program in PROGRAMS {
        let mut command = std::process::Command::new(program);
        let found = command.arg("--version").stdout(Stdio::null()).status();
        found.with_context(|| format!("an engine of our own needs `{program}`"))?;
    }
    Ok(())
}

impl Engine {
    /// Starts a machine in `dir`, and the engine on it. There are no containers yet.
    ///
    /// # Errors
    /// Something of it does not start.
    pub async fn start(dir: &Path, setup: EngineSetup) -> Result<Self> {
        let dir = dir.join("engine");
        for part in ["etc", "logs"] {
            fs::create_dir_all(dir.join(part)).context("an engine's directory can't be made")?;
        }
        fs::write(dir.join("containerd.toml"), CONTAINERD_CONFIG)
            .context("a configuration can't be written")?;
        // Runners in containers know an engine's group by this word.
        let group = format!("docker-{}-{:08x}", std::process::id(), rand::random::<u32>());
        setup.node.ledger.note(Made::ControlGroup(group.clone()))?;
        let mut machine = spawn_machine(&dir, &setup)?;
        let first = first_process(&mut machine).await?;
        let engine = Self {
            setup,
            dir,
            group,
            made: AtomicU64::new(0),
            daemon: Mutex::default(),
            first,
            machine: Mutex::new(Some(machine)),
        };
        engine.answer_as(Guise::Itself).await?;
        engine.make_image(Guise::Itself).await?;
        Ok(engine)
    }

    /// As managers are told of it.
    fn url(&self) -> String {
        format!("tcp://{}:{PORT}", self.setup.place.1)
    }

    /// What agents in its containers use.
    pub fn agent_files(&self) -> &AgentFiles {
        &self.setup.agent_files
    }

    /// What runners in its containers log, by the names of the files.
    pub fn logs(&self) -> Vec<(String, PathBuf)> {
        let entries = fs::read_dir(self.dir.join("logs")).into_iter().flatten();
        let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.path());
        entries.filter_map(Result::ok).map(named).collect()
    }

    /// Lets this engine answer at the address from now on, in place of the one that does, and gives its id. Another one
    /// than the first begins without data each time.
    ///
    /// # Errors
    /// The last one does not go, or this one does not come.
    pub async fn answer_as(&self, guise: Guise) -> Result<String> {
        let mut daemon = self.daemon.lock().await;
        let runs = daemon
            .as_mut()
            .is_some_and(|now| now.guise == guise && now.process.ended().is_none());
        if !runs {
            if let Some(last) = daemon.take() {
                end(last.process).await?;
            }
            self.take_identity(guise)?;
            let log = self.dir.join(format!("{}.log", guise.name()));
            let process = Process::spawn(self.command(guise), &log, Arc::clone(&self.setup.node.ledger))?;
            *daemon = Some(Daemon { guise, process });
        }
        let deadline = Instant::now() + UP_WITHIN;
        loop {
            // Without an engine the command gives an empty id, or fails.
            let why = match self.docker_of(guise, &["info", "--format", "{{.ID}}"]).await {
                Ok(id) if !id.is_empty() => return Ok(id),
                Ok(_) => anyhow::anyhow!("it has no id"),
                Err(why) => why,
            };
            if Instant::now() > deadline {
                return Err(why.context(format!("an engine did not answer within {UP_WITHIN:?}")));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Puts in place what an engine takes its id from: a key in `/etc/docker`, with newer ones a file among their data.
    fn take_identity(&self, guise: Guise) -> Result<()> {
        let (key, kept) = (self.dir.join("etc/key.json"), self.dir.join("key.json"));
        match guise {
            Guise::Stranger if key.exists() && !kept.exists() => fs::rename(&key, &kept),
            Guise::Itself | Guise::Emptied if kept.exists() => fs::rename(&kept, &key),
            _ => Ok(()),
        }
        .context("an engine's key can't be moved")?;
        if guise == Guise::Itself {
            return Ok(());
        }
        let (data, own) = (self.data(guise), self.data(Guise::Itself));
        remove_all(&data)?;
        fs::create_dir_all(&data).context("an engine's directory can't be made")?;
        let id = own.join("engine-id");
        if guise == Guise::Emptied && id.exists() {
            fs::copy(id, data.join("engine-id")).context("an engine's id can't be copied")?;
        }
        Ok(())
    }

    fn data(&self, guise: Guise) -> PathBuf {
        self.dir.join(guise.name())
    }

    fn command(&self, guise: Guise) -> Command {
        let name = guise.name();
        let mut command = Command::new("nsenter");
        // `nsenter` waits for the engine outside of the machine; the engine dies with it.
        command
            .arg(format!("--target={}", self.first.pid))
            .args(["--mount", "--pid", "--net"])
            .args(["setpriv", "--pdeathsig", "KILL", "dockerd", "--data-root"])
            .arg(self.data(guise))
            .arg(format!("--exec-root=/run/{name}"))
            // One that was killed would leave its file to the next one.
            .arg("--pidfile=")
            .arg(format!("--containerd={CONTAINERD}"))
            .arg(format!("--containerd-namespace={name}"))
            .arg(format!("--containerd-plugins-namespace={name}-plugins"))
            .arg(format!("--cgroup-parent=/{}", self.group))
            .args(["--exec-opt=native.cgroupdriver=cgroupfs", "--storage-driver=vfs"])
            .args(["--bridge=docks", "--iptables=false", "--ip6tables=false"])
            .args(["--live-restore", "--tls=false"])
            .arg(format!("--host=unix:///run/{name}.sock"))
            .arg(format!("--host=tcp://{}:{PORT}", self.setup.place.1));
        command
    }

    /// Has the first engine do something; gives what it printed.
    async fn docker(&self, arguments: &[&str]) -> Result<String> {
        self.docker_of(Guise::Itself, arguments).await
    }

    async fn docker_of(&self, guise: Guise, arguments: &[&str]) -> Result<String> {
        let host = format!("unix://{}", self.socket(guise));
        let arguments = [&["--host", &host][..], arguments].concat();
        let printed = timeout(DOES_WITHIN, run("docker", &arguments)).await;
        let printed = printed.with_context(|| format!("`docker {}` does not end", arguments.join(" ")))??;
        Ok(printed.trim().to_owned())
    }

    /// Where an engine is to be reached from outside of its machine.
    fn socket(&self, guise: Guise) -> String {
        format!("/proc/{}/root/run/{}.sock", self.first.pid, guise.name())
    }

    /// Ends the engine with all its containers, and removes what it kept; logs stay.
    ///
    /// # Errors
    /// Something does not go.
    pub async fn end(&self) -> Result<()> {
        if let Some(daemon) = self.daemon.lock().await.take() {
            end(daemon.process).await?;
        }
        if let Some(machine) = self.machine.lock().await.take() {
            drop(machine);
            gone(self.first).await?;
        }
        self.setup
            .node
            .ledger
            .undo(&Made::ControlGroup(self.group.clone()));
        for part in ["containerd", "itself", "stranger", "emptied"] {
            remove_all(&self.dir.join(part))?;
        }
        Ok(())
    }
}

fn spawn_machine(dir: &Path, setup: &EngineSetup) -> Result<Process> {
    let mut command = setup.node.network.command(setup.place.0, Path::new("unshare"))?;
    command
        .args([
            "--mount",
            "--propagation=slave",
            "--pid",
            "--fork",
            "--kill-child",
        ])
        .args(["--mount-proc", "sh", "-c", MACHINE])
        .arg(dir.join("etc"))
        .args([
            "containerd",
            "--state=/run/containerd",
            "--address",
            CONTAINERD,
            "--config",
        ])
        .arg(dir.join("containerd.toml"))
        .arg("--root")
        .arg(dir.join("containerd"));
    Process::spawn(
        command,
        &dir.join("containerd.log"),
        Arc::clone(&setup.node.ledger),
    )
}

/// Waits until the machine can run engines.
async fn first_process(machine: &mut Process) -> Result<Started> {
    let deadline = Instant::now() + UP_WITHIN;
    loop {
        if let Some(first) = Started::child_of(machine.pid())
            && Path::new(&format!("/proc/{}/root{CONTAINERD}", first.pid)).exists()
        {
            return Ok(first);
        }
        if machine.ended().is_some() {
            bail!("an engine's machine did not start: {}", machine.last_words());
        }
        ensure!(
            Instant::now() < deadline,
            "an engine's machine did not start within {UP_WITHIN:?}"
        );
        sleep(Duration::from_millis(10)).await;
    }
}

/// Kills an engine, and waits until its port is free.
async fn end(mut process: Process) -> Result<()> {
    let engine = Started::child_of(process.pid());
    if process.ended().is_none() {
        process.kill().await?;
    }
    match engine {
        Some(engine) => gone(engine).await,
        None => Ok(()),
    }
}

/// Waits for the end of a process that was killed.
async fn gone(process: Started) -> Result<()> {
    let deadline = Instant::now() + GONE_WITHIN;
    while process.runs() {
        ensure!(
            Instant::now() < deadline,
            "process {} did not end within {GONE_WITHIN:?}",
            process.pid
        );
        sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}
