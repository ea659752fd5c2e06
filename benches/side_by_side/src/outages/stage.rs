//! Three managers with gateways, and two machines with one runner each.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use quorate_client::Client;
use quorate_model::{AgentSpec, AgentState};
use serde_json::{from_value, json};

use crate::{
    caller::Gateways,
    cluster::{Cluster, MEMBERS, RunDir},
    hub::{Runner, until},
    options::{Sharing, Transport},
    quorate::Quorate,
};

/// An exclusive agent with one replica, on the first machine.
pub const EXCLUSIVE: &str = "exclusive";

/// An `at_least_once` agent with a replica on each machine.
pub const SITE: &str = "site";

/// A keyed agent with a replica on each machine. [`Stage::start`] does not deploy it.
pub const CHAT: &str = "chat";

/// The names of the machines, and of their containers.
pub const MACHINES: [&str; 2] = ["first", "second"];

/// The file in which handlers record their starts.
const STARTS: &str = "starts";

/// Dropping it stops all processes and removes all data.
pub struct Stage {
    pub gateways: Gateways,
    pub api: Client,
    /// Their sessions are at the first and the second manager.
    pub runners: Vec<Runner>,
    pub cluster: Cluster<Quorate>,
    binary: PathBuf,
    dir: PathBuf,
}

impl Stage {
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        let path = dir.path().to_owned();
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target.with_gateways(Transport::Plain, &[]), dir).await?;
        let mut stage = Self {
            gateways: Gateways::of(&cluster.target).await?,
            api: cluster.target.retrying_api()?,
            runners: Vec::new(),
            cluster,
            binary: binary.to_owned(),
            dir: path,
        };
        for (machine, agent) in [EXCLUSIVE, SITE].into_iter().enumerate() {
            let runner = stage.start_runner(machine).await?;
            stage.runners.push(runner);
            stage.deploy(agent).await?;
        }
        Ok(stage)
    }

    async fn start_runner(&self, machine: usize) -> Result<Runner> {
        Runner::start(
            &self.binary,
            &self.dir,
            &self.cluster.target,
            MACHINES[machine],
            machine,
        )
        .await
    }

    /// Stops a runner with SIGTERM, and starts it again.
    pub async fn restart_runner(&mut self, machine: usize) -> Result<()> {
        self.runners[machine].stop().await;
        self.runners[machine] = self.start_runner(machine).await?;
        Ok(())
    }

    pub fn spec(&self, name: &str, version: u32) -> Result<AgentSpec> {
        let mut spec = json!({
            "name": name, "command": "python3", "args": ["-c", include_str!("server.py"), self.dir.join(STARTS)],
            "env": {"PATH": "/usr/local/bin:/usr/bin:/bin", "VERSION": version.to_string()}, "expose": {},
        });
        if name != EXCLUSIVE {
            (spec["replicas"], spec["spread"]) = (json!(2), json!("container"));
        }
        if name == SITE {
            spec["on_disconnect"] = json!("at_least_once");
        } else if name == CHAT {
            (spec["keyed"], spec["local_api"]) = (json!(true), json!("loopback"));
            spec["expose"]["protocol"] = json!("keys");
        }
        Ok(from_value(spec)?)
    }

    /// Deploys an agent, and waits until it responds at every gateway.
    pub async fn deploy(&self, name: &str) -> Result<()> {
        self.api.deploy_agent(&self.spec(name, 1)?).await?;
        let running = until("the start of an agent", async || {
            let agent = self.api.agent(name).await?;
            let all = agent
                .replicas
                .iter()
                .all(|replica| replica.state == AgentState::Running);
            ensure!(all, "{}", agent.reason);
            Ok(())
        });
        running.await.context("the benchmark's agents need python3")?;
        for turn in 0..2 * MEMBERS {
            until("the first call", async || self.gateways.call(name, 0, turn).await).await?;
        }
        Ok(())
    }

    /// A line `AGENT/REPLICA CALL` for each start of a handler that takes time.
    pub fn starts(&self) -> Result<String> {
        fs::read_to_string(self.dir.join(STARTS)).context("no handler has started")
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runners);
        self.cluster.end().await
    }
}
