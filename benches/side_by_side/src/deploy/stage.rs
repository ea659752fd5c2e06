//! Three managers, one runner, and the command line that talks to them.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use quorate_client::{Client, Condition, Page};
use quorate_model::AgentState;
use serde_json::json;
use tokio::time::sleep;

use super::relay::Relay;
use crate::{
    cluster::{Cluster, MEMBERS, RunDir},
    hub::Runner,
    options::{Sharing, Transport},
    process::Process,
    quorate::Quorate,
};

/// The name of the only agent, and of its project's directory.
pub const AGENT: &str = "bench";

/// The longest wait for any step: a gibibyte in a debug build on a busy machine.
const PATIENCE: Duration = Duration::from_secs(900);

/// The interval between memory samples, and the resolution of times.
const SAMPLE: Duration = Duration::from_millis(5);

/// The interval between reads of the agent's state.
const POLL: Duration = Duration::from_millis(100);

/// Dropping it stops the agent and the runner, kills the managers and removes all data, in this order.
pub struct Stage {
    runner: Runner,
    /// Carries the requests of the command line.
    pub from_client: Relay,
    cluster: Cluster<Quorate>,
    pub api: Client,
    pub dir: PathBuf,
}

/// A command that has succeeded.
pub struct Finished {
    pub took: Duration,
    /// Its peak anonymous memory, in bytes.
    pub memory: u64,
}

impl Stage {
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        let path = dir.path().to_owned();
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target, dir).await?;
        // Neither end is at the leader, so no figure depends on which manager leads.
        let (target, leader) = (&cluster.target, cluster.leader().await?);
        let [for_client, for_runner] = [1, 2].map(|offset| (leader + offset) % MEMBERS);
        let from_client = Relay::start(target.addresses()[for_client].api).await?;
        let runner = Runner::start(binary, &path, target, "box", for_runner).await?;
        let api = Client::builder()
            .endpoint(format!("https://{}", target.addresses()[leader].api))
            .ca_pem(target.bundled("ca.pem")?)
            .token(target.bundled("admin.token")?.trim())
            .build()?;
        Ok(Self {
            runner,
            from_client,
            cluster,
            api,
            dir: path,
        })
    }

    /// Runs `quorate` with these arguments, in the stage's directory.
    pub async fn command(&self, arguments: &[&str]) -> Result<Finished> {
        let mut command = self.cluster.target.command_line(self.from_client.address);
        command.args(arguments);
        let (began, mut memory) = (Instant::now(), 0);
        let mut process = Process::spawn(command, self.dir.join("client.log"))?;
        let status = loop {
            sleep(SAMPLE).await;
            memory = process.anonymous_memory().max(memory);
            match process.ended() {
                Some(status) => break Some(status),
                None if began.elapsed() > PATIENCE => break None,
                None => {}
            }
        };
        ensure!(
            status.is_some_and(|status| status.success()),
            "`quorate {}` failed or timed out:\n{}",
            arguments.join(" "),
            process.last_words()
        );
        let took = began.elapsed();
        Ok(Finished { took, memory })
    }

    /// The file into which the agent writes a line when it is ready.
    pub fn marker(&self) -> PathBuf {
        self.dir.join("marker")
    }

    /// Waits for the agent's line, and removes it.
    pub async fn take_marker(&self) -> Result<String> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if let Some(line) = fs::read_to_string(self.marker())
                .unwrap_or_default()
                .strip_suffix('\n')
            {
                fs::remove_file(self.marker())?;
                ensure!(line != "failed", "the agent's script failed");
                return Ok(line.to_owned());
            }
            sleep(SAMPLE).await;
        }
        let reason = self.api.agent(AGENT).await?.reason;
        anyhow::bail!("the agent was not ready within {PATIENCE:?}: {reason}")
    }

    /// Deploys an agent that runs `script` in its state directory at each start, with these arguments. Only a stop saves the
    /// directory. Returns the line that the script printed.
    pub async fn deploy_stateful(&self, script: &str, arguments: &[&str]) -> Result<String> {
        let script =
            format!(r#"cd "$QUORATE_STATE_DIR" && ({script}) >"$0" || echo failed >"$0"; exec sleep 86400"#);
        let marker = self.marker().display().to_string();
        let args = [&["-c", script.as_str(), marker.as_str()], arguments].concat();
        let spec = json!({
            "name": AGENT, "command": "/bin/sh", "args": args,
            "checkpoint": {"directory": true, "every_seconds": 86_400},
        });
        self.api.deploy_agent(&serde_json::from_value(spec)?).await?;
        self.take_marker().await
    }

    /// Stops the agent, and checks that this saved its state directory.
    pub async fn stop(&self) -> Result<()> {
        let (began, stop) = (Instant::now(), self.api.stop_agent(AGENT, Condition::Any).await?);
        let reason = loop {
            let view = self.api.agent(AGENT).await?;
            if view.state == AgentState::Stopped {
                break view.reason;
            }
            ensure!(
                began.elapsed() < PATIENCE,
                "the agent did not stop: {}",
                view.reason
            );
            sleep(POLL).await;
        };
        let latest = self
            .api
            .checkpoints_without_digests(AGENT, &Page::default())
            .await?
            .items
            .pop();
        let saved = latest.filter(|latest| latest.version > stop.revision);
        saved
            .map(drop)
            .with_context(|| format!("the stop saved no checkpoint: {reason}"))
    }

    /// Starts the agent again, and returns its line.
    pub async fn start_again(&self) -> Result<String> {
        self.api.start_agent(AGENT, Condition::Any).await?;
        self.take_marker().await
    }

    /// Runs `work`. Also returns the peak growth in anonymous memory of any manager and of the runner, in bytes.
    pub async fn growth_during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<(T, [u64; 2])> {
        let managers = (0..MEMBERS).map(|member| self.cluster.process(member));
        let before: Vec<_> = managers.map(|one| (one, one.anonymous_memory())).collect();
        let runner = (self.runner.process(), self.runner.process().anonymous_memory());
        let growth = |(process, before): &(&Process, u64)| process.anonymous_memory().saturating_sub(*before);
        let (mut peaks, mut work) = ([0; 2], Box::pin(work));
        loop {
            tokio::select! {
                done = &mut work => return Ok((done?, peaks)),
                () = sleep(SAMPLE) => {
                    peaks = [before.iter().map(growth).fold(peaks[0], u64::max), growth(&runner).max(peaks[1])];
                }
            }
        }
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runner);
        self.cluster.end().await
    }
}
