//! Three managers, two runners, and agents that lend their local API to this program.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::{agent::Agent, until};
use crate::{
    bundle,
    cluster::{Cluster, MEMBERS, RunDir, Target},
    options::{Sharing, Transport},
    process::Process,
    quorate::{Quorate, QuorateClient, excerpt},
};

/// The program of every agent. It writes its start time, its socket and its token into a file, and sleeps.
const SCRIPT: &str = r#"now=$(date +%s%N) file="$0.$QUORATE_REPLICA"
printf '%s\n' "$now" "$QUORATE_API_SOCKET" "$QUORATE_API_TOKEN" >"$file.new" && mv "$file.new" "$file" && exec sleep 86400"#;

/// The two containers.
pub const SENDING: &str = "sending";
pub const RECEIVING: &str = "receiving";

/// How long a runner may take to stop its agents.
const STOP: Duration = Duration::from_secs(10);

/// Dropping it stops the agents and the runners, kills the managers and removes their data, in this order.
pub struct Containers {
    /// [`SENDING`] and [`RECEIVING`]. Their sessions are at the first and the second member after `leader`.
    pub runners: [Runner; 2],
    pub cluster: Cluster<Quorate>,
    /// The member that led at the start.
    pub leader: usize,
    dir: PathBuf,
}

/// A runner, which stands for a container.
pub struct Runner(Process);

impl Runner {
    /// Starts one, and waits until it has its session at this member.
    pub async fn start(
        binary: &Path,
        dir: &Path,
        target: &Quorate,
        name: &str,
        member: usize,
    ) -> Result<Self> {
        Self::start_via(
            binary,
            dir,
            target,
            name,
            member,
            target.addresses()[member].session,
        )
        .await
    }

    /// The same, with the session going through `address`.
    pub async fn start_via(
        binary: &Path,
        dir: &Path,
        target: &Quorate,
        name: &str,
        member: usize,
        address: SocketAddr,
    ) -> Result<Self> {
        // Agents stay this program's user, so that it may use their sockets and they may write into its directory.
        let flags = ["--set", "agents.separation=none"];
        Self::start_with(binary, dir, target, name, member, address, &flags).await
    }

    /// The same, with the default separation of agents unless `flags` change it.
    pub async fn start_with(
        binary: &Path,
        dir: &Path,
        target: &Quorate,
        name: &str,
        member: usize,
        address: SocketAddr,
        flags: &[&str],
    ) -> Result<Self> {
        let command = || {
            let mut command = bundle::clean_command(binary);
            command
                .args(["runner", "--name", name, "--data-dir"])
                .arg(dir.join(name))
                .args(["--managers", &address.to_string()])
                .arg("--join-token-file")
                .arg(target.bundled_path("join.token"))
                .args(["--set", &format!("labels.side={name}"), "--machine", name])
                .args(flags);
            command
        };
        let config = command().arg("--print-config").output().await?;
        ensure!(
            config.status.success(),
            "{}",
            String::from_utf8_lossy(&config.stderr)
        );
        let mut command = command();
        // Its rules would be in the machine's own network namespace. Older builds have none, and reject the variable.
        if String::from_utf8_lossy(&config.stdout).contains("firewall") {
            command.env("QUORATE_AGENTS_FIREWALL", "false");
        }
        let runner = Self(Process::spawn(command, dir.join(format!("{name}.log")))?);
        let mut client = client_of(target, member).await?;
        let attached = until("its session", async || {
            let shown = get(&mut client, &format!("containers/{name}")).await?;
            let (state, manager) = (&shown["state"], &shown["manager"]);
            ensure!(
                state == "ready" && manager == member + 1,
                "it is {state} at manager {manager}"
            );
            Ok(())
        });
        attached
            .await
            .with_context(|| format!("a runner said:\n{}", runner.0.last_words()))?;
        Ok(runner)
    }

    /// Sends SIGTERM, and waits until it has exited.
    pub async fn stop(&mut self) {
        self.0.stop().await;
    }

    pub fn process(&self) -> &Process {
        &self.0
    }
}

impl Drop for Runner {
    /// A runner that is only killed leaves its agents running, and their sockets in shared memory.
    fn drop(&mut self) {
        self.0.terminate(STOP);
    }
}

impl Containers {
    /// Starts the managers and the runners on fresh data.
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        Self::start_with(binary, dir, |target| target).await
    }

    /// The same, with managers that `configure` has changed.
    pub async fn start_with(
        binary: &Path,
        dir: RunDir,
        configure: impl FnOnce(Quorate) -> Quorate,
    ) -> Result<Self> {
        let path = dir.path().to_owned();
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(configure(target), dir).await?;
        // Neither end is at the leader, so no figure depends on who happens to lead.
        let (target, leader) = (&cluster.target, cluster.leader().await?);
        let runners = [
            Runner::start(binary, &path, target, SENDING, (leader + 1) % MEMBERS).await?,
            Runner::start(binary, &path, target, RECEIVING, (leader + 2) % MEMBERS).await?,
        ];
        Ok(Self {
            runners,
            cluster,
            leader,
            dir: path,
        })
    }

    /// Deploys an agent with one replica, and waits until it runs.
    pub async fn deploy(&self, name: &str, container: &str) -> Result<Agent> {
        self.submit(name, container, json!({})).await?;
        self.running(name, 1).await?.pop().context("no replica")
    }

    /// Deploys an agent without waiting for it. `spec` is an object with any further fields of its spec.
    pub async fn submit(&self, name: &str, container: &str, mut spec: Value) -> Result<()> {
        spec["name"] = json!(name);
        spec["labels"]["quorate.deployment"] = json!("bench");
        spec["command"] = json!("/bin/sh");
        spec["args"] = json!(["-c", SCRIPT, self.dir.join(name)]);
        spec["constraints"] = json!(format!("side={container}"));
        let mut client = self.client(self.leader).await?;
        ask::<IgnoredAny>(&mut client, Method::POST, "agents", &spec)
            .await
            .map(drop)
    }

    /// Waits until all replicas of an agent run.
    pub async fn running(&self, name: &str, replicas: usize) -> Result<Vec<Agent>> {
        let mut client = self.client(self.leader).await?;
        until(&format!("the start of {name}"), async || {
            let shown = get(&mut client, &format!("agents/{name}")).await?;
            ensure!(
                shown["counts"]["running"] == replicas,
                "its reason is {}",
                shown["reason"]
            );
            Ok(())
        })
        .await?;
        let mut processes = Vec::with_capacity(replicas);
        for replica in 1..=replicas {
            processes.push(self.started(name, replica).await?);
        }
        Ok(processes)
    }

    /// Waits until a process of this replica has written its file.
    pub async fn started(&self, name: &str, replica: usize) -> Result<Agent> {
        until(&format!("the start of {name}/{replica}"), async || {
            let lines = fs::read_to_string(self.file_of(name, replica));
            Agent::parse(&lines.context("it has not written its file")?)
        })
        .await
    }

    /// Removes the file of a replica, if there is one, so that [`Self::started`] waits for its next process.
    pub fn forget_process(&self, name: &str, replica: usize) -> Result<()> {
        let file = self.file_of(name, replica);
        if file.exists() {
            fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))?;
        }
        Ok(())
    }

    fn file_of(&self, name: &str, replica: usize) -> PathBuf {
        self.dir.join(format!("{name}.{replica}"))
    }

    /// A client of the public API, with a new connection to a member.
    pub async fn client(&self, member: usize) -> Result<QuorateClient> {
        client_of(&self.cluster.target, member).await
    }

    /// So many clients of the public API, which share one new connection to a member.
    pub async fn clients(&self, member: usize, count: usize) -> Result<Vec<QuorateClient>> {
        self.cluster.target.connect(member, count).await
    }

    /// The latest term that a manager knows of.
    pub async fn term(&self) -> Result<u64> {
        let mut latest = 0;
        for member in 0..MEMBERS {
            let status = get(
                &mut client_of(&self.cluster.target, member).await?,
                "cluster/status",
            )
            .await?;
            latest = latest.max(
                status["term"]
                    .as_u64()
                    .context("the cluster's status has no term")?,
            );
        }
        Ok(latest)
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runners);
        self.cluster.end().await
    }
}

async fn client_of(target: &Quorate, member: usize) -> Result<QuorateClient> {
    target.connect(member, 1).await?.pop().context("no client")
}

async fn get(client: &mut QuorateClient, path: &str) -> Result<Value> {
    ask(client, Method::GET, path, &Value::Null).await
}

/// Makes a call of the public API. Null stands for no body, both ways.
pub async fn ask<T: DeserializeOwned>(
    client: &mut QuorateClient,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<T> {
    let body = if body.is_null() {
        Bytes::new()
    } else {
        body.to_string().into()
    };
    let (status, answer) = client.ask_json(method.clone(), path, body).await?;
    ensure!(
        status.is_success(),
        "{method} {path} was answered {status}: {}",
        excerpt(&answer)
    );
    let json: &[u8] = if answer.is_empty() { b"null" } else { &answer };
    serde_json::from_slice(json).with_context(|| format!("the answer to {method} {path} has another shape"))
}
