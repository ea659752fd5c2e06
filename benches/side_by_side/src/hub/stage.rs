//! Three managers, two runners and their agents.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    agent::{Agent, Connection, RECEIVER, Sender},
    until,
};
use crate::{
    bundle,
    cluster::{Cluster, MEMBERS, RunDir, Target},
    options::{Sharing, Transport},
    process::Process,
    quorate::{Quorate, QuorateClient, excerpt},
};

/// What an agent runs. It writes its socket and its token into the file that is its argument, and sleeps.
const SCRIPT: &str = r#"printf '%s\n%s\n' "$QUORATE_API_SOCKET" "$QUORATE_API_TOKEN" >"$0.new" && mv "$0.new" "$0" && exec sleep 86400"#;

/// The two containers.
const SENDING: &str = "sending";
const RECEIVING: &str = "receiving";

/// How long a runner may take to stop its agents.
const STOP: Duration = Duration::from_secs(10);

/// Dropping it stops the agents and the runners, kills the managers and removes their data, in this order.
pub struct Stage {
    runners: [Runner; 2],
    cluster: Cluster<Quorate>,
    /// There are two, because 64 senders would take the last connection that one agent may have.
    pub senders: [Agent; 2],
    pub receiver: Agent,
}

/// A runner, which stands for a container.
pub struct Runner(Process);

impl Runner {
    /// Starts one, and waits until it has its session at this member.
    async fn start(binary: &Path, dir: &Path, target: &Quorate, name: &str, member: usize) -> Result<Self> {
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
        let mut command = bundle::clean_command(binary);
        command
            .args(["runner", "--name", name, "--data-dir"])
            .arg(dir.join(name))
            .args(["--managers", &address.to_string()])
            .arg("--join-token-file")
            .arg(target.bundled_path("join.token"))
            .args(["--set", &format!("labels.side={name}")])
            // Agents stay this program's user, so that it may use their sockets and they may write into its directory.
            .args(["--set", "agents.separation=none"]);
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

impl Stage {
    /// Starts everything on fresh data, and waits until the agents run.
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        let path = dir.path().to_owned();
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target, dir).await?;
        // Neither end is at the leader, so no figure depends on who happens to lead.
        let (target, leader) = (&cluster.target, cluster.leader().await?);
        let runners = [
            Runner::start(binary, &path, target, SENDING, (leader + 1) % MEMBERS).await?,
            Runner::start(binary, &path, target, RECEIVING, (leader + 2) % MEMBERS).await?,
        ];
        let mut client = client_of(target, leader).await?;
        let senders = [
            deploy(&mut client, &path, "bench-sender-1", SENDING).await?,
            deploy(&mut client, &path, "bench-sender-2", SENDING).await?,
        ];
        let receiver = deploy(&mut client, &path, RECEIVER, RECEIVING).await?;
        Ok(Self {
            runners,
            cluster,
            senders,
            receiver,
        })
    }

    /// So many senders, and the receiver.
    pub async fn ends(&self, senders: usize, transient: bool) -> Result<(Vec<Sender>, Connection)> {
        let mut sources = Vec::with_capacity(senders);
        for agent in self.senders.iter().cycle().take(senders) {
            let connection = agent.connect().await?;
            sources.push(Sender {
                connection,
                transient,
            });
        }
        Ok((sources, self.receiver.connect().await?))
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

async fn deploy(client: &mut QuorateClient, dir: &Path, name: &str, container: &str) -> Result<Agent> {
    let file = dir.join(format!("{name}.api"));
    let spec = json!({
        "name": name,
        "command": "/bin/sh",
        "args": ["-c", SCRIPT, file],
        "constraints": format!("side={container}"),
    });
    ask::<Value>(client, Method::POST, "agents", &spec).await?;
    until(&format!("the start of {name}"), async || {
        let shown = get(client, &format!("agents/{name}")).await?;
        ensure!(
            shown["counts"]["running"] == 1,
            "its reason is {}",
            shown["reason"]
        );
        Agent::parse(&fs::read_to_string(&file).context("it has not told its socket")?)
    })
    .await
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
