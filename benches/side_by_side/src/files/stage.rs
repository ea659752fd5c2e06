//! Three managers with gateways, and runners whose agents are bash scripts.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use quorate_client::{Client, Condition};
use quorate_model::KEPT_FILES_ROOT;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Run;
use crate::{
    cluster::{Cluster, MEMBERS, RunDir},
    deploy::Relay,
    family::{self, Frozen},
    hub::{Runner, until, until_within},
    options::{Sharing, Transport},
    quorate::Quorate,
};

/// The agent whose saves are observed.
pub const AGENT: &str = "bench";

/// The agents' `PATH`. A version manager's wrapper for Python may not work in their environment.
pub const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The longest wait for a step that depends on a size, such as the first save of 10 GiB.
pub const PATIENCE: Duration = Duration::from_secs(1200);

/// Dropping it stops the agents and the runners, kills the managers and removes all data, in this order.
pub struct Stage {
    pub runners: Vec<Runner>,
    pub cluster: Cluster<Quorate>,
    /// The member that led at the start.
    pub leader: usize,
    pub api: Client,
    pub dir: PathBuf,
    pub binary: PathBuf,
}

impl Stage {
    /// Starts the managers and one runner.
    pub(super) async fn start(run: &Run<'_>, name: &str) -> Result<Self> {
        let mut stage = Self::without_runners(run, name).await?;
        stage.add_runner().await?;
        Ok(stage)
    }

    /// The same, with a relay that counts the bytes that the runner sends.
    pub(super) async fn with_relay(run: &Run<'_>, name: &str) -> Result<(Relay, Self)> {
        let mut stage = Self::without_runners(run, name).await?;
        let (target, member) = (&stage.cluster.target, stage.next_follower());
        let relay = Relay::start(target.addresses()[member].session).await?;
        let runner = Runner::start_via(&run.binary, &stage.dir, target, "box", member, relay.address).await?;
        stage.runners.push(runner);
        Ok((relay, stage))
    }

    /// The same, with a runner that can run agents as other users. They may be unable to write to `$STAGE`.
    pub(super) async fn with_separation(run: &Run<'_>, name: &str) -> Result<Self> {
        let mut stage = Self::without_runners(run, name).await?;
        let (target, member) = (&stage.cluster.target, stage.next_follower());
        let address = target.addresses()[member].session;
        let runner = Runner::start_with(&run.binary, &stage.dir, target, "box", member, address, &[]).await?;
        stage.runners.push(runner);
        Ok(stage)
    }

    async fn without_runners(run: &Run<'_>, name: &str) -> Result<Self> {
        Self::managers(&run.binary, run.subdirectory(name)?).await
    }

    /// Starts only the managers.
    pub async fn managers(binary: &Path, data: RunDir) -> Result<Self> {
        let dir = data.path().to_owned();
        let target = Quorate::prepare(binary, &dir, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target.with_gateways(Transport::Plain, &[]), data).await?;
        Ok(Self {
            runners: Vec::new(),
            leader: cluster.leader().await?,
            api: cluster.target.retrying_api()?,
            cluster,
            dir,
            binary: binary.to_owned(),
        })
    }

    /// No session is at the leader, so no figure depends on which manager leads.
    fn next_follower(&self) -> usize {
        (self.leader + 1 + self.runners.len() % (MEMBERS - 1)) % MEMBERS
    }

    /// Starts a runner on a machine of its own.
    pub async fn add_runner(&mut self) -> Result<()> {
        let (name, member) = (format!("box-{}", self.runners.len() + 1), self.next_follower());
        let runner = Runner::start(&self.binary, &self.dir, &self.cluster.target, &name, member).await?;
        self.runners.push(runner);
        Ok(())
    }

    /// Silences the first runner and its agents, at a random phase of their saves and heartbeats.
    pub async fn lose_first_machine(&self) -> Frozen {
        random_delay().await;
        family::freeze(self.runners[0].process().pid())
    }

    /// Deploys a script, and waits until all replicas run. `spec` has any further fields of the agent's spec.
    ///
    /// The script starts in its state directory, or else in its private one. `$STAGE` is the stage's directory.
    pub async fn deploy(&self, name: &str, script: &str, mut spec: Value) -> Result<()> {
        spec["name"] = json!(name);
        spec["command"] = json!("bash");
        spec["args"] = json!([
            "-ec",
            format!("cd \"${{QUORATE_STATE_DIR:-$QUORATE_WORK_DIR}}\"\n{script}")
        ]);
        spec["env"]["PATH"] = json!(PATH);
        spec["env"]["STAGE"] = json!(self.dir);
        // Only the part about `sync` measures it.
        spec["sync"] = json!(spec["sync"] == true);
        let replicas = spec["replicas"].as_u64().unwrap_or(1);
        self.api.deploy_agent(&serde_json::from_value(spec)?).await?;
        let limit = Duration::from_secs(30 + replicas);
        until_within(limit, &format!("the start of {name}"), async || {
            let agent = self.api.agent(name).await?;
            ensure!(agent.counts.running as u64 == replicas, "{}", agent.reason);
            Ok(())
        })
        .await
    }

    /// Deletes an agent, and waits until its processes have exited.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.api.delete_agent(name, Condition::Any).await?;
        until_within(PATIENCE, &format!("the deletion of {name}"), async || {
            ensure!(self.api.agent(name).await.is_err(), "it still exists");
            Ok(())
        })
        .await
    }

    /// Waits until an agent has written a line to this file in the stage's directory.
    pub async fn line_in(&self, file: &str) -> Result<String> {
        until(&format!("waiting for the agent's file `{file}`"), async || {
            let text = fs::read_to_string(self.dir.join(file))?;
            ensure!(text.ends_with('\n'), "it is incomplete");
            Ok(text.trim_end().to_owned())
        })
        .await
    }

    /// Waits for a line `CONTAINER DIRECTORY`, and returns the path that the directory has outside the agent's mount namespace.
    pub async fn directory_in(&self, file: &str) -> Result<PathBuf> {
        let line = self.line_in(file).await?;
        let (container, path) = line.split_once(' ').context("the agent reported no directory")?;
        let Ok(below) = Path::new(path).strip_prefix(KEPT_FILES_ROOT) else {
            return Ok(path.into());
        };
        let runner = self.api.container(container).await?.name;
        Ok(self.dir.join(runner.as_str()).join("agents").join(below))
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runners);
        self.cluster.end().await
    }
}

/// Sleeps for up to two seconds, so that the next step is not in phase with a periodic task.
pub async fn random_delay() {
    sleep(Duration::from_millis(rand::random_range(0..2000))).await;
}
