//! Three managers with gateways, and two machines with one runner each.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate::{client::Client, model::AgentState};
use serde_json::{from_value, json};

use super::callers::Gateways;
use crate::{
    cluster::{Cluster, MEMBERS, RunDir},
    connect::free_ports,
    hub::{Runner, until},
    options::{Sharing, Transport},
    quorate::Quorate,
};

/// An exclusive agent with one replica, on the first machine.
pub const EXCLUSIVE: &str = "exclusive";

/// An `at_least_once` agent with a replica on each machine.
pub const SITE: &str = "site";

/// Dropping it stops all processes and removes all data.
pub struct Stage {
    pub gateways: Gateways,
    /// Their sessions are at the first and the second manager.
    pub runners: [Runner; 2],
    pub cluster: Cluster<Quorate>,
}

impl Stage {
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        let path = dir.path().to_owned();
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let mut cluster = Cluster::start(target, dir).await?;
        let ports: [u16; MEMBERS] = free_ports()?;
        for (member, port) in ports.into_iter().enumerate() {
            cluster.kill(member).await?;
            start_with_gateway(&mut cluster, member, port).await?;
        }
        let target = &cluster.target;
        let api = Client::builder()
            .endpoint(format!("https://{}", target.addresses()[0].api))
            .ca_pem(target.bundled("ca.pem")?)
            .token(target.bundled("admin.token")?.trim())
            .build()?;
        let first = Runner::start(binary, &path, target, "first", 0).await?;
        deploy(&api, EXCLUSIVE, 1).await?;
        let second = Runner::start(binary, &path, target, "second", 1).await?;
        deploy(&api, SITE, 2).await?;
        let caller = json!({"name": "bench", "agents": ["*"], "rate": 1_000_000});
        let token = api.create_caller_token(&from_value(caller)?).await?.token.into();
        let gateways = Gateways { ports, token };
        for member in 0..MEMBERS {
            for agent in [EXCLUSIVE, SITE, SITE] {
                until("the first call", async || gateways.call(agent, 0, member).await).await?;
            }
        }
        Ok(Self {
            gateways,
            runners: [first, second],
            cluster,
        })
    }

    /// Stops a manager with SIGTERM, and starts it again.
    pub async fn restart(&mut self, member: usize) -> Result<()> {
        self.cluster.stop(member).await;
        start_with_gateway(&mut self.cluster, member, self.gateways.ports[member]).await
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runners);
        self.cluster.end().await
    }
}

async fn start_with_gateway(cluster: &mut Cluster<Quorate>, member: usize, port: u16) -> Result<()> {
    let listen = format!("--set=gateway.listen=127.0.0.1:{port}");
    cluster.start_again(member, &[&listen, "--set=gateway.plain=true"])?;
    cluster.settled().await
}

async fn deploy(api: &Client, name: &str, replicas: usize) -> Result<()> {
    let mut spec = json!({
        "name": name, "command": "python3", "args": ["-c", include_str!("server.py")],
        "env": {"PATH": "/usr/local/bin:/usr/bin:/bin"}, "replicas": replicas, "expose": {},
    });
    if replicas > 1 {
        (spec["on_disconnect"], spec["spread"]) = (json!("at_least_once"), json!("container"));
    }
    api.deploy_agent(&from_value(spec)?).await?;
    let running = until("the start of an agent", async || {
        let agent = api.agent(name).await?;
        let all = agent
            .replicas
            .iter()
            .all(|replica| replica.state == AgentState::Running);
        ensure!(all, "{}", agent.reason);
        Ok(())
    });
    running.await.context("the benchmark's agents need python3")
}
