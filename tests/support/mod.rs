//! A cluster of real manager processes on loopback, for tests to hurt.

#![allow(dead_code)] // each test binary uses its part

pub mod engine;
pub mod figures;
pub mod load;
pub mod nats;
pub mod played;
pub mod ports;
pub mod process;
pub mod redis;
pub mod runner;
pub mod setup;
pub mod tools;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use quorate_client::{Client, Page};
use quorate_model::ContainerState;
use tempfile::TempDir;

use self::{ports::Ports, process::Process, setup::Setup};

/// The binary under test.
pub const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// How long anything that must happen may take on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// How long a client tries that tries for a while.
const TRIES: Duration = Duration::from_secs(20);

/// Three manager processes, or however many were asked for.
pub struct Cluster {
    pub dir: TempDir,
    managers: Vec<Manager>,
    ports: Ports,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.managers.clear();
        // Runners unpack bundles read-only, and only root could remove those.
        let mut chmod = std::process::Command::new("chmod");
        let _ = chmod.args(["-Rf", "u+w"]).arg(self.dir.path()).status();
    }
}

struct Manager {
    id: u64,
    port: u16,
    dir: PathBuf,
    child: Option<Process>,
    /// Each `key=value`, beside its configuration file.
    settings: Vec<String>,
    /// What its next start finds in the environment.
    env: Vec<(&'static str, String)>,
    open_files: Option<u32>,
}

impl Manager {
    fn start(&mut self) {
        let mut command = match self.open_files {
            None => Command::new(QUORATE),
            Some(limit) => {
                let mut shell = Command::new("sh");
                shell.args(["-c", &format!("ulimit -n {limit} && exec \"$0\" \"$@\""), QUORATE]);
                shell
            }
        };
        command
            .args(["manager", "--config"])
            .arg(self.dir.join("manager.toml"))
            .args(self.settings.iter().flat_map(|setting| ["--set", setting]))
            .envs(self.env.iter().cloned());
        self.child = Some(Process::spawn_logged(&mut command, &self.dir.join("log")));
    }
}

impl Cluster {
    /// What so many managers are to be started with.
    pub fn of(managers: u64) -> Setup {
        Setup::of(managers)
    }

    /// Starts managers that form a cluster, and waits until each of them serves.
    pub async fn start(managers: u64) -> Self {
        Self::of(managers).start().await
    }

    /// How many managers it began with.
    pub fn size(&self) -> usize {
        self.managers.len()
    }

    /// A client of one manager only.
    pub fn client(&self, at: usize) -> Client {
        self.build(&[at], Duration::ZERO)
    }

    /// A client of one manager only, with a token of its own.
    pub fn client_as(&self, at: usize, token: &str) -> Client {
        Client::builder()
            .endpoint(format!("https://127.0.0.1:{}", self.managers[at].port))
            .token(token)
            .ca_pem(fs::read_to_string(self.bundle().join("ca.pem")).unwrap())
            .build()
            .unwrap()
    }

    /// A client of one manager only, which tries for a while.
    pub fn patient_client(&self, at: usize) -> Client {
        self.build(&[at], TRIES)
    }

    /// A client of all managers, which tries for a while.
    pub fn client_of_all(&self) -> Client {
        self.client_from(0)
    }

    /// As [`Self::client_of_all`], but it asks this one first.
    pub fn client_from(&self, first: usize) -> Client {
        let count = self.managers.len();
        let order: Vec<_> = (first..first + count).map(|at| at % count).collect();
        self.build(&order, TRIES)
    }

    fn build(&self, at: &[usize], retry: Duration) -> Client {
        Client::builder()
            .endpoints(
                at.iter()
                    .map(|at| format!("https://127.0.0.1:{}", self.managers[*at].port)),
            )
            .token(fs::read_to_string(self.bundle().join("admin.token")).unwrap())
            .ca_pem(fs::read_to_string(self.bundle().join("ca.pem")).unwrap())
            .retry_for(retry)
            .build()
            .unwrap()
    }

    /// The command line, as the admin at one manager.
    pub fn command(&self, at: usize) -> Command {
        let mut command = Command::new(QUORATE);
        command
            .args(["--timeout=30s", "--endpoint"])
            .arg(format!("127.0.0.1:{}", self.api_port(at)))
            .arg("--ca")
            .arg(self.bundle().join("ca.pem"))
            .arg("--token-file")
            .arg(self.bundle().join("admin.token"));
        command
    }

    pub fn bundle(&self) -> PathBuf {
        self.dir.path().join("bundle")
    }

    pub fn session_port(&self, at: usize) -> u16 {
        self.managers[at].port + 2
    }

    pub fn peer_port(&self, at: usize) -> u16 {
        self.managers[at].port + 1
    }

    pub fn api_port(&self, at: usize) -> u16 {
        self.managers[at].port
    }

    pub fn gateway_port(&self, at: usize) -> u16 {
        self.ports.first + u16::try_from(3 * self.managers.len() + at).unwrap()
    }

    /// Makes the next start of a manager use three ports from `first` on.
    pub fn readdress(&mut self, at: usize, first: u16) {
        self.managers[at].port = first;
        setup::write_config(self, at);
    }

    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.managers[at].dir.join("data")
    }

    pub fn log(&self, at: usize) -> String {
        fs::read_to_string(self.managers[at].dir.join("log")).unwrap_or_default()
    }

    /// Kills a manager with SIGKILL.
    pub fn kill(&mut self, at: usize) {
        self.managers[at].child = None;
    }

    pub fn restart(&mut self, at: usize) {
        self.managers[at].start();
    }

    /// Sets or takes away what the next start of a manager finds in its environment.
    pub fn set_env(&mut self, at: usize, name: &'static str, value: Option<&str>) {
        let env = &mut self.managers[at].env;
        env.retain(|(known, _)| *known != name);
        env.extend(value.map(|value| (name, value.to_owned())));
    }

    /// Sends a manager a signal. After SIGSTOP, it has stopped when this returns.
    pub fn signal(&self, at: usize, signal: Signal) {
        self.managers[at].child.as_ref().unwrap().signal(signal);
    }

    pub fn pid(&self, at: usize) -> u32 {
        self.managers[at].child.as_ref().unwrap().id()
    }

    /// How a manager ended, if it has.
    pub fn ended(&mut self, at: usize) -> Option<ExitStatus> {
        self.managers[at].child.as_mut().unwrap().status()
    }

    /// The exit code, once the manager has ended by itself.
    pub async fn exit_code(&mut self, at: usize) -> Option<i32> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.ended(at) {
                return status.code();
            }
            assert!(
                Instant::now() < deadline,
                "manager {at} did not end:\n{}",
                self.log(at)
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Tells a manager to stop, and waits until it has ended in order.
    pub async fn terminate(&mut self, at: usize) {
        self.signal(at, Signal::SIGTERM);
        let code = self.exit_code(at).await;
        assert_eq!(code, Some(0), "{}", self.log(at));
    }

    /// Waits until every living manager answers linearizable reads.
    pub async fn serving(&self) {
        for (at, manager) in self.managers.iter().enumerate() {
            if manager.child.is_none() {
                continue;
            }
            let client = self.client(at);
            let what = format!("manager {} serves", manager.id);
            self.eventually(&what, async || {
                let status = client.cluster_status().await.ok();
                let founded = status.is_some_and(|s| s.cluster_id.is_some() && s.leader.is_some());
                founded && client.configs(&Default::default()).await.is_ok()
            })
            .await;
        }
    }

    /// Waits until every manager serves and all know the same leader. Call it right after the last fault:
    /// it reports the wait as the recovery time. The simulation and the fault harness check the recovery deadline.
    pub async fn recovered(&self) {
        let began = Instant::now();
        self.serving().await;
        self.eventually("all know one leader", async || {
            let mut leaders = BTreeSet::new();
            for at in 0..self.managers.len() {
                let status = self.client(at).cluster_status().await;
                leaders.insert(status.ok().and_then(|status| status.leader));
            }
            leaders.len() == 1 && !leaders.contains(&None)
        })
        .await;
        figures::show_time("recovery after the last fault", began.elapsed());
    }

    fn show_logs(&self) {
        for at in 0..self.managers.len() {
            eprintln!("--- manager {}:\n{}", at + 1, tail(&self.log(at)));
        }
    }

    /// Which manager leads, by index.
    pub async fn leader(&self) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (at, manager) in self.managers.iter().enumerate() {
                if manager.child.is_none() {
                    continue;
                }
                let status = self.client(at).cluster_status().await.ok();
                if status.is_some_and(|s| s.leader == Some(manager.id)) {
                    return at;
                }
            }
            assert!(Instant::now() < deadline, "nobody leads");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a container is ready.
    pub async fn ready(&self, name: &str) {
        let client = self.client_of_all();
        self.eventually(&format!("{name} is ready"), async || {
            let container = client.container(name).await;
            container.is_ok_and(|container| container.state == ContainerState::Ready)
        })
        .await;
    }

    /// Waits until something holds, and shows the managers' logs if it never does.
    pub async fn eventually(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds().await {
            if Instant::now() > deadline {
                self.show_logs();
                panic!("in {PATIENCE:?} it was not so: {what}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn tail(text: &str) -> String {
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}

/// The bytes below a directory.
pub fn disk_usage(dir: &Path) -> u64 {
    let mut total = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let meta = entry.metadata().unwrap();
        total += if meta.is_dir() {
            disk_usage(&entry.path())
        } else {
            meta.len()
        };
    }
    total
}

/// One leader in the eyes of all managers, and linearizable answers from all of them. Says after how long,
/// or what is not so when `within` has passed.
pub async fn whole_again(cluster: &Cluster, within: Duration) -> Result<Duration, String> {
    let began = Instant::now();
    loop {
        let whole = async {
            let mut leaders = Vec::new();
            for at in 0..cluster.managers.len() {
                let client = cluster.client(at);
                let told = |error| format!("manager {at}: {error}");
                let leader = client.cluster_status().await.map_err(told)?.leader;
                leaders.push(leader.ok_or(format!("manager {at} knows no leader"))?);
                let one = Page {
                    limit: Some(1),
                    ..Page::default()
                };
                client.configs(&one).await.map_err(told)?;
            }
            match leaders.iter().all(|leader| *leader == leaders[0]) {
                true => Ok(began.elapsed()),
                false => Err(format!("they follow {leaders:?}")),
            }
        };
        match whole.await {
            Err(_) if began.elapsed() < within => tokio::time::sleep(Duration::from_millis(20)).await,
            result => return result,
        }
    }
}
