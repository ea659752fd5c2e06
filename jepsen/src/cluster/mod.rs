//! The managers and runners of a run, as processes: setting them up, starting them, ending them and asking them.
//!
//! A cluster has numbered **nodes**, each with an address, a directory and a log. The managers that form the cluster run
//! on the first nodes. Spare nodes are for managers that join later. A node outlives its manager: when a manager is lost for
//! good, another one takes its place on the same node. Runners have the last nodes.

mod backup;
mod bundle;
mod calendar;
mod change;
mod clock;
mod engine;
pub mod ledger;
mod node;
mod places;
mod process;
mod runner;
mod settle;
mod watch;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::{FutureExt, join_all};
use quorate_client::Client;
use quorate_client::types::ClusterStatus;
use tokio::time::{Instant, sleep};

pub use self::bundle::JoinMode;
use self::calendar::Calendar;
pub(crate) use self::calendar::WEEK;
pub use self::clock::Clock;
use self::engine::EngineSetup;
pub use self::engine::{Engine, EngineContainer, Guise, permitted as engines_permitted};
use self::ledger::Ledger;
pub use self::node::{Exit, ManagerProcess, Node, NodeSetup, PowerCut};
pub use self::runner::Runner;
pub use self::watch::{Watch, Watched};
use crate::disk::Disk;
use crate::history::Recorder;
use crate::net::{self, Network};
use crate::workload::{AgentFiles, Endpoint, Streaks, guestbooks};

/// How often the supervisor looks after its managers, and how long it waits before it starts one again.
const SUPERVISE_EVERY: Duration = Duration::from_millis(200);

/// The runners of one machine, in a run that has machines.
const RUNNERS_PER_MACHINE: usize = 3;

/// What a run needs of its cluster.
#[derive(Debug, Clone)]
pub struct Needs {
    /// Managers that found the cluster.
    pub managers: u64,
    /// Spare nodes, for managers that join later.
    pub spare: u64,
    /// Runners. Each has a node of its own, after those of the managers.
    pub runners: u64,
    /// Whether there is a Docker Engine. It has the last node.
    pub engine: bool,
    pub agent_files: AgentFiles,
    /// Whether managers have gateways, and runners are grouped into machines.
    pub service: bool,
    /// The workload with SQLite agents, if one runs. It also needs gateways.
    pub files: Option<&'static str>,
    /// Whether each runner is a machine with its own disk.
    pub volumes: bool,
    pub disks: bool,
    pub clocks: bool,
    /// Whether the wall clock of all managers and runners can skip weeks.
    pub calendar: bool,
    /// Environment of every manager.
    pub environment: Vec<(String, String)>,
    /// Keys of every manager's configuration, each as `key=value`.
    pub settings: Vec<String>,
    pub network: net::NetworkKind,
}

/// Who leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    pub node: u64,
    pub term: u64,
}

/// A cluster.
pub struct Cluster {
    pub nodes: Vec<Arc<Node>>,
    pub runners: Vec<Arc<Runner>>,
    pub engine: Option<Engine>,
    pub network: Arc<dyn Network>,
    pub(crate) calendar: Option<Calendar>,
    founders: u64,
    dir: PathBuf,
    /// Speaks to all managers that founded the cluster.
    pub client: Client,
    ca: String,
    token: String,
    pub recorder: Arc<Recorder>,
    exits: Mutex<Vec<Exit>>,
    pub watch: Watch,
    pub agent_files: AgentFiles,
    pub streaks: Arc<Streaks>,
    service: bool,
    /// The workload with SQLite agents, if one runs.
    pub(crate) files: Option<&'static str>,
    // Last: whatever was not undone before is undone when everything else is gone.
    _ledger: Arc<Ledger>,
}

impl Cluster {
    /// Sets a cluster up in `dir`, and starts it.
    ///
    /// # Errors
    /// Something cannot be made; what was is undone.
    pub async fn start(
        dir: &Path,
        binary: &Path,
        needs: &Needs,
        recorder: Arc<Recorder>,
    ) -> Result<Arc<Self>> {
        let ledger = Arc::new(Ledger::open()?);
        let calendar = needs
            .calendar
            .then(|| Calendar::create(dir, binary))
            .transpose()?;
        let binary = calendar.as_ref().map_or(binary, |one| one.binary.as_path());
        let bundle = dir.join("bundle");
        bundle::make(binary, &bundle).await?;
        let read = |name: &str| {
            let path = bundle.join(name);
            std::fs::read_to_string(&path).with_context(|| format!("{} cannot be read", path.display()))
        };
        let (ca, token) = (read("ca.pem")?, read("admin.token")?.trim().to_owned());
        let count = needs.managers + needs.spare;
        let network = net::make(
            needs.network,
            Arc::clone(&ledger),
            count + needs.runners + u64::from(needs.engine),
            &bundle::PORTS,
        )
        .await?;
        let setup = NodeSetup {
            binary: binary.to_owned(),
            bundle,
            ledger: Arc::clone(&ledger),
            environment: needs.environment.clone(),
            settings: needs.settings.clone(),
            service: needs.service || needs.files.is_some(),
            network: Arc::clone(&network),
        };
        let mut nodes = Vec::new();
        let addresses = network.addresses();
        let (for_nodes, others) = addresses.split_at(count as usize);
        let (for_runners, for_engine) = others.split_at(needs.runners as usize);
        for (number, address) in for_nodes {
            let dir = dir.join(format!("node-{number}"));
            std::fs::create_dir_all(dir.join("data")).context("a node's directory cannot be made")?;
            let url = format!("https://{address}:{}", bundle::API);
            let disk = needs.disks.then(|| Disk::mount(&dir.join("data"), &ledger));
            let clock = needs.clocks.then(|| Clock::make(&dir));
            nodes.push(Arc::new(Node {
                number: *number,
                address: (*address).into(),
                client: client(&[url], &ca, &token)?,
                disk: disk.transpose()?,
                clock: clock.transpose()?,
                dir,
                setup: setup.clone(),
                manager: tokio::sync::Mutex::default(),
                wiped: AtomicU64::new(0),
                pid: AtomicI32::new(0),
            }));
        }
        let founders: Vec<IpAddr> = addresses[..needs.managers as usize]
            .iter()
            .map(|(_, address)| (*address).into())
            .collect();
        let runners = for_runners
            .iter()
            .enumerate()
            .map(|(at, (node, _))| {
                let machine = needs
                    .service
                    .then(|| format!("machine-{}", 1 + at / RUNNERS_PER_MACHINE));
                let mut runner = Runner::new(dir, setup.clone(), (*node, machine), &founders)?;
                if needs.volumes {
                    runner.make_machine()?;
                }
                Ok(Arc::new(runner))
            })
            .collect::<Result<_>>()?;
        let urls: Vec<_> = founders
            .iter()
            .map(|address| format!("https://{address}:{}", bundle::API))
            .collect();
        let client = client(&urls, &ca, &token)?;
        let engine = match for_engine {
            [(node, address)] => Some(EngineSetup {
                place: (*node, (*address).into()),
                sessions: bundle::sessions(&founders).join(","),
                agent_files: needs.agent_files.clone(),
                client: client.clone(),
                recorder: Arc::clone(&recorder),
                node: setup,
            }),
            _ => None,
        };
        let engine = match engine {
            Some(setup) => Some(Engine::start(dir, setup).await?),
            None => None,
        };
        let cluster = Arc::new(Self {
            client,
            calendar,
            founders: needs.managers,
            dir: dir.to_owned(),
            nodes,
            runners,
            engine,
            network,
            ca,
            token,
            recorder,
            exits: Mutex::new(Vec::new()),
            watch: Watch::default(),
            agent_files: needs.agent_files.clone(),
            streaks: Arc::default(),
            service: needs.service,
            files: needs.files,
            _ledger: ledger,
        });
        cluster.found().await?;
        Ok(cluster)
    }

    async fn found(&self) -> Result<()> {
        let peers: Vec<(u64, IpAddr)> = self.founders().map(|node| (node.number, node.address)).collect();
        for node in self.founders() {
            node.configure(&JoinMode::Founder { peers: peers.clone() })?;
            node.start().await?;
        }
        for runner in &self.runners {
            runner.start().await?;
        }
        if let Some(engine) = &self.engine {
            engine.be_watched().await?;
            engine.put_in_order().await?;
        }
        Ok(())
    }

    /// The nodes of the managers that founded the cluster. Clients speak to these.
    pub fn founders(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter().take(self.founders as usize)
    }

    /// How clients reach the managers.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.founders()
            .map(|node| Endpoint {
                node: node.number,
                url: format!("https://{}:{}", node.address, bundle::API),
                ca: self.ca.clone(),
                token: self.token.clone(),
            })
            .collect()
    }

    /// The URLs of the gateways of all nodes.
    pub fn gateways(&self) -> Vec<String> {
        let url = |node: &Arc<Node>| format!("http://{}:{}", node.address, bundle::GATEWAY);
        self.nodes.iter().map(url).collect()
    }

    /// Waits up to `limit` until the application is served and all its replicas run, if the run has one.
    pub async fn await_service(&self, limit: Duration) {
        if self.service {
            self.streaks.await_recovery(&crate::service::AGENTS, limit).await;
        }
        if self.files.is_some() {
            self.streaks.await_success(self.guestbooks(), limit).await;
        }
    }

    /// The agents of `files` or its variant.
    pub(crate) fn guestbooks(&self) -> &'static [&'static str] {
        guestbooks(self.files.unwrap_or_default())
    }

    /// The node with this number.
    ///
    /// # Errors
    /// There is none.
    pub fn node(&self, number: u64) -> Result<&Arc<Node>> {
        self.nodes
            .iter()
            .find(|node| node.number == number)
            .with_context(|| format!("there is no node {number}"))
    }

    /// The node of a manager, by the address it is known under.
    pub fn node_at(&self, api: &str) -> Option<&Arc<Node>> {
        self.nodes
            .iter()
            .find(|node| api == format!("{}:{}", node.address, bundle::API))
    }

    /// The nodes on which a manager shall run.
    pub async fn wanted(&self) -> Vec<Arc<Node>> {
        let mut wanted = Vec::new();
        for node in &self.nodes {
            if node.wanted().await {
                wanted.push(Arc::clone(node));
            }
        }
        wanted
    }

    /// The nodes on which a manager runs now.
    pub async fn running(&self) -> Vec<Arc<Node>> {
        let mut running = Vec::new();
        for node in &self.nodes {
            if node.running().await {
                running.push(Arc::clone(node));
            }
        }
        running
    }

    /// What each manager that answers says of the cluster, by node.
    pub async fn views(&self) -> Vec<(u64, ClusterStatus)> {
        let asked = self
            .nodes
            .iter()
            .map(|node| async move { Some((node.number, node.status().await.ok()?)) }.boxed());
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Who leads now: of those that say so of themselves, the one with the highest term.
    pub async fn leader(&self) -> Option<Leader> {
        let views = self.views().await;
        views
            .iter()
            .filter(|(_, view)| view.leader == Some(view.answered_by))
            .map(|(node, view)| Leader {
                node: *node,
                term: view.term,
            })
            .max_by_key(|leader| leader.term)
    }

    /// Waits for a leader.
    ///
    /// # Errors
    /// There is none in time.
    pub async fn await_leader(&self, within: Duration) -> Result<Leader> {
        let deadline = Instant::now() + within;
        loop {
            if let Some(leader) = self.leader().await {
                return Ok(leader);
            }
            if Instant::now() > deadline {
                anyhow::bail!("there was no leader within {within:?}");
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Undoes every fault that may still be in effect, and starts whoever is missing.
    ///
    /// # Errors
    /// Something cannot be undone.
    pub async fn heal(&self) -> Result<()> {
        self.network.heal().await?;
        for node in &self.nodes {
            if let Some(disk) = &node.disk {
                disk.mend();
            }
            if let Some(clock) = &node.clock {
                clock.set(0.0)?;
            }
            node.resume().await;
            if node.wanted().await {
                node.start().await?;
            }
        }
        for runner in &self.runners {
            if let Some(volume) = &runner.volume {
                volume.make_room()?;
            }
            runner.resume().await;
            runner.start().await?;
        }
        if let Some(engine) = &self.engine {
            engine.put_in_order().await?;
        }
        Ok(())
    }

    /// Starts managers again that ended by themselves, until dropped.
    pub async fn supervise(self: Arc<Self>) {
        loop {
            for node in &self.nodes {
                match node.supervise().await {
                    Ok(None) => {}
                    Ok(Some(exit)) => {
                        let value = serde_json::to_value(&exit).unwrap_or_default();
                        self.recorder.nemesis("manager ended by itself", value);
                        self.exits().push(exit);
                    }
                    Err(error) => self
                        .recorder
                        .nemesis("supervisor failed", format!("{error:#}").into()),
                }
            }
            sleep(SUPERVISE_EVERY).await;
        }
    }

    fn exits(&self) -> std::sync::MutexGuard<'_, Vec<Exit>> {
        self.exits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The managers that ended by themselves so far.
    pub fn ended_by_themselves(&self) -> Vec<Exit> {
        self.exits().clone()
    }

    /// Where a file for the managers, such as a join token, may be put.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// A client that gives up quickly: the harness asks again by itself.
fn client(urls: &[String], ca: &str, token: &str) -> Result<Client> {
    Client::builder()
        .endpoints(urls.iter().cloned())
        .ca_pem(ca)
        .token(token)
        .attempt_timeout(Duration::from_millis(2500))
        .retry_for(Duration::ZERO)
        .build()
        .context("no client can be made")
}
