//! Three managers with gateways, a runner with the agent, and nginx as the proxy to compare with.

use std::path::{self, Path};

use anyhow::Result;
use serde_json::{from_value, json};

use super::nginx;
use crate::{
    caller::Gateways,
    cluster::{Cluster, RunDir},
    connect::free_ports,
    hub::Runner,
    options::{Sharing, Transport},
    process::Process,
    quorate::Quorate,
};

/// Dropping it stops all processes and removes all data.
pub struct Stage {
    /// The agent itself, nginx, the gateway of the manager that the runner is connected to, and that of another manager.
    pub urls: [String; 4],
    pub token: String,
    proxy: Process,
    runner: Runner,
    cluster: Cluster<Quorate>,
}

impl Stage {
    pub async fn start(binary: &Path, nginx: &Path, dir: RunDir) -> Result<Self> {
        let (path, nginx) = (path::absolute(dir.path())?, path::absolute(nginx)?);
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target.with_gateways(Transport::Plain, &[]), dir).await?;
        let target = &cluster.target;
        let runner =
            Runner::start_via(binary, &path, target, "box", 0, target.addresses()[0].session).await?;
        let api = target.retrying_api()?;

        let [agent_port, proxy_port] = free_ports()?;
        let answer = format!(
            "server {{ listen 127.0.0.1:{agent_port}; return 200 {}; }}",
            "x".repeat(100)
        );
        let args = nginx::configure(&path, "agent", &answer)?;
        let spec =
            json!({"name": "bench", "command": nginx, "args": args, "ports": [agent_port], "expose": {}});
        api.deploy_agent(&from_value(spec)?).await?;
        let proxy = nginx::start_proxy(&nginx, &path, "proxy", proxy_port, agent_port)?;
        nginx::listens(agent_port).await?;
        nginx::listens(proxy_port).await?;

        let Gateways { endpoints, token } = Gateways::of(target).await?;
        let [direct, proxied] = [agent_port, proxy_port].map(|port| format!("http://127.0.0.1:{port}/"));
        let [near, far] = [0, 1].map(|member| format!("http://{}/bench/", endpoints[member].address));
        Ok(Self {
            urls: [direct, proxied, near, far],
            token: token.to_string(),
            proxy,
            runner,
            cluster,
        })
    }

    pub async fn end(self) -> Result<()> {
        drop((self.proxy, self.runner));
        self.cluster.end().await
    }
}
