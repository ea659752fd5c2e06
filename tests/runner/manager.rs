//! Runners and strangers at the session port of a real manager.

use std::{fs, time::Duration};

use quorate_client::{
    Client, Condition,
    types::{AgentView, ContainerView},
};
use quorate_model::{
    AgentId, AgentState, ContainerState, FilesPolicy, IncarnationClaim, Versions,
    session::{FromManager, FromRunner, Hello, MAX_FRAME_BYTES, PROTOCOL},
};
use quorate_runtime::{
    config::{Address, AgentsConfig, RunnerConfig, SecretString},
    wire,
};
use quorate_security::{self as security, JoinToken, Trust};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    scripted::{Running, pid_in, shell},
    support::{Cluster, process::lives},
};

const WAIT: Duration = Duration::from_secs(30);

/// The only one of its cluster.
pub struct Manager {
    pub cluster: Cluster,
    pub client: Client,
    pub token: JoinToken,
    pub trust: Trust,
    pub address: Address,
}

impl Manager {
    pub async fn start() -> Self {
        let cluster = Cluster::start(1).await;
        let read = |name: &str| fs::read_to_string(cluster.bundle().join(name)).unwrap();
        Self {
            client: cluster.client(0),
            token: read("join.token").trim().parse().unwrap(),
            trust: Trust::from_pem(&read("ca.pem")).unwrap(),
            address: Address::new("127.0.0.1", cluster.session_port(0)),
            cluster,
        }
    }

    pub fn runner(&self) -> RunnerConfig {
        RunnerConfig {
            data_dir: self.cluster.dir.path().join("runner"),
            name: "box-1".into(),
            managers: vec![self.address.clone()],
            join_token: Some(SecretString::new(self.token.to_string())),
            // Tests share the machine's network, whose firewall they must leave alone.
            agents: AgentsConfig {
                firewall: false,
                ..AgentsConfig::default()
            },
            ..RunnerConfig::default()
        }
    }

    /// Waits until the container is as it should be.
    pub async fn until(&self, what: &str, is: impl Fn(&ContainerView) -> bool) -> ContainerView {
        let mut found = None;
        self.cluster
            .eventually(&format!("the container has {what}"), async || {
                found = self.client.container("box-1").await.ok().filter(&is);
                found.is_some()
            })
            .await;
        found.unwrap()
    }

    pub async fn container(&self, state: ContainerState) -> ContainerView {
        self.until(&format!("the state {state:?}"), |found| found.state == state)
            .await
    }

    /// Waits until an agent is as it should be.
    pub async fn agent_until(&self, name: &str, what: &str, is: impl Fn(&AgentView) -> bool) -> AgentView {
        let mut found = None;
        self.cluster
            .eventually(&format!("{name} has {what}"), async || {
                found = self.client.agent(name).await.ok().filter(&is);
                found.is_some()
            })
            .await;
        found.unwrap()
    }

    pub async fn agent(&self, name: &str, state: AgentState) -> AgentView {
        self.agent_until(name, &format!("the state {state:?}"), |found| {
            found.state == state
        })
        .await
    }

    /// Deploys `agent-{number}`.
    pub async fn deploy(&self, number: u64, script: &str) -> AgentId {
        let mut spec = shell(number, 0, script).spec;
        // The tests read the script's files in the placement's directory.
        spec.files = Some(FilesPolicy::off());
        let made = self.client.deploy_agent(&spec).await.unwrap();
        made.id.parse().unwrap()
    }

    /// What the manager has applied.
    pub async fn revision(&self) -> u64 {
        self.client.cluster_status().await.unwrap().revision
    }

    pub async fn stranger(&self) -> TlsStream<TcpStream> {
        let tls = security::pinned_client(self.token.ca()).unwrap();
        let stream = TcpStream::connect(self.address.to_string()).await.unwrap();
        TlsConnector::from(tls)
            .connect(security::manager_name(), stream)
            .await
            .unwrap()
    }

    /// What a stranger is answered.
    pub async fn ask(&self, frame: &FromRunner) -> Option<FromManager> {
        let mut stream = self.stranger().await;
        wire::write_frame(&mut stream, frame, MAX_FRAME_BYTES)
            .await
            .unwrap();
        let answer = wire::read_frame(&mut stream, MAX_FRAME_BYTES);
        timeout(WAIT, answer)
            .await
            .expect("no answer and no end")
            .unwrap_or(None)
    }

    pub async fn enroll(&self, token: &str, csr: &str, protocol: Versions) -> Option<FromManager> {
        let (token, csr) = (token.to_owned(), csr.to_owned());
        let hello = hello("box-2", 1);
        self.ask(&FromRunner::Enroll {
            protocol,
            token,
            csr,
            hello,
        })
        .await
    }

    /// Joins as it should be done.
    pub async fn enroll_as(&self, name: &str, csr: &str) -> Option<FromManager> {
        self.ask(&FromRunner::Enroll {
            protocol: PROTOCOL,
            token: self.token.to_string(),
            csr: csr.to_owned(),
            hello: hello(name, 1),
        })
        .await
    }

    /// Tells it to stop; its sessions end in order.
    pub async fn stop(mut self) {
        self.cluster.terminate(0).await;
    }
}

/// A runner that holds nothing.
pub fn hello(name: &str, boot: u64) -> Hello {
    Hello {
        name: name.parse().unwrap(),
        boot,
        start: IncarnationClaim::default(),
        engine_container: None,
        engine_proof: None,
        labels: Default::default(),
        capabilities: Default::default(),
        resources: Default::default(),
        assessment: None,
        placements: Vec::new(),
        results: Vec::new(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_runs_from_its_deployment_to_the_runners_goodbye() {
    let manager = Manager::start().await;
    let runner = Running::start(manager.runner());
    let container = manager.container(ContainerState::Ready).await;
    assert!(container.resources.memory_bytes > 0);

    manager.deploy(1, "echo $$ > pid; sleep 1000").await;
    manager.deploy(2, "exit 0").await;
    let running = manager.agent("agent-1", AgentState::Running).await;
    assert_eq!(running.container, Some(container.id));
    let id = running.replicas[0].placement.unwrap().to_string();
    let home = manager.runner().data_dir.join("agents").join(id);
    let pid = pid_in(&home.join("work/pid")).await;
    let again = manager
        .agent_until("agent-2", "been started again", |found| found.restarts > 0)
        .await;
    assert!(again.reason.contains("exited with status 0"), "{}", again.reason);

    // Stopped by an operator, the process ends and the placement with it.
    manager
        .client
        .stop_agent("agent-1", Condition::Any)
        .await
        .unwrap();
    let stopped = manager.agent("agent-1", AgentState::Stopped).await;
    assert_eq!(stopped.container, None);
    assert!(!lives(pid));

    // A runner that says goodbye is proof that its agents have stopped.
    runner.shutdown.cancel();
    runner.end().await.unwrap();
    let gone = manager.container(ContainerState::Stopped).await;
    assert!(gone.fenced, "{}", gone.reason);
    manager.agent("agent-2", AgentState::Pending).await;
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_keep_a_container_ready_without_entries() {
    let manager = Manager::start().await;
    let runner = Running::start(manager.runner());
    manager.container(ContainerState::Ready).await;
    manager.deploy(1, "echo $$ > pid; sleep 1000").await;
    manager.agent("agent-1", AgentState::Running).await;
    manager
        .until("an assessment", |found| found.assessment.is_some())
        .await;
    let before = manager.revision().await;
    // Past the time after which silence would have made it suspect; nothing else is to happen.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let after = manager.revision().await;
    assert_eq!(after, before, "heartbeats are not to enter the log");
    runner.shutdown.cancel();
    runner.end().await.unwrap();
    manager.stop().await;
}

/// A copy of a runner's machine, volume or image took the session from it, which took it back, for ever; and the agents
/// ran on both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runner_with_a_copied_directory_ends_and_the_first_one_notices_nothing() {
    let manager = Manager::start().await;
    let runner = Running::start(manager.runner());
    manager.container(ContainerState::Ready).await;
    manager.deploy(1, "echo $$ >> pids; sleep 1000").await;
    let before = manager.agent("agent-1", AgentState::Running).await;
    let placement = before.replicas[0].placement.unwrap().to_string();
    let pids = manager
        .runner()
        .data_dir
        .join("agents")
        .join(placement)
        .join("work/pids");
    let pid = pid_in(&pids).await;

    let mut copied = manager.runner();
    copied.data_dir = manager.cluster.dir.path().join("copy");
    let copy = std::process::Command::new("cp")
        .arg("-a")
        .args([&manager.runner().data_dir, &copied.data_dir])
        .status();
    assert!(copy.unwrap().success());
    for _ in 0..2 {
        let error = Running::start(copied.clone())
            .end()
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("duplicate runner key"), "{error}");
    }
    let container = manager
        .until("a key that exists twice", |found| found.cloned.is_some())
        .await;
    assert_eq!(container.state, ContainerState::Ready);
    let summary = manager.client.get("/api/v1/cluster/summary").await.unwrap();
    let summary: serde_json::Value = serde_json::from_slice(&summary.body).unwrap();
    assert_eq!(summary["attention"]["problems"]["container_cloned"], 1);
    let after = manager.agent("agent-1", AgentState::Running).await;
    assert_eq!((after.epoch, after.restarts), (before.epoch, 0));
    assert!(lives(pid) && pid_in(&pids).await == pid, "it was started again");

    // One that starts anew in its own directory is no copy, whatever was said of it.
    runner.shutdown.cancel();
    runner.end().await.unwrap();
    let runner = Running::start(manager.runner());
    manager.container(ContainerState::Ready).await;
    let error = Running::start(copied).end().await.unwrap_err().to_string();
    assert!(error.contains("duplicate runner key"), "{error}");
    runner.shutdown.cancel();
    runner.end().await.unwrap();
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_container_s_runner_is_told_and_ends() {
    let manager = Manager::start().await;
    let runner = Running::start(manager.runner());
    manager.container(ContainerState::Ready).await;
    let removed = manager.client.remove_container("box-1", Condition::Any);
    removed.await.unwrap();
    let error = runner.end().await.unwrap_err().to_string();
    assert!(error.contains("was removed"), "{error}");
    // And again when it comes back with its certificate.
    let error = Running::start(manager.runner())
        .end()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("was removed"), "{error}");
    manager.stop().await;
}
