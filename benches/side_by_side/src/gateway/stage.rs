//! Three managers with gateways, a runner with the agent, and nginx as the proxy to compare with.

use std::{
    fs,
    net::TcpListener,
    path::{self, Path},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::{from_value, json};
use tokio::{net::TcpStream, process::Command, time::sleep};

use crate::{
    caller::Gateways,
    cluster::{Cluster, RunDir},
    hub::Runner,
    options::{Sharing, Transport},
    process::Process,
    quorate::Quorate,
};

const PATIENCE: Duration = Duration::from_secs(120);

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
        let args = configure(&path, "agent", &answer)?;
        let spec =
            json!({"name": "bench", "command": nginx, "args": args, "ports": [agent_port], "expose": {}});
        api.deploy_agent(&from_value(spec)?).await?;
        let forward = format!(
            "upstream agent {{ server 127.0.0.1:{agent_port}; keepalive 128; keepalive_requests 1000000; }}
             server {{ listen 127.0.0.1:{proxy_port};
                 location / {{ proxy_pass http://agent; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}"
        );
        let mut command = Command::new(&nginx);
        command.args(configure(&path, "proxy", &forward)?);
        let proxy = Process::spawn(command, path.join("proxy.log"))?;
        listens(agent_port).await?;
        listens(proxy_port).await?;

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

fn free_ports() -> Result<[u16; 2]> {
    let (first, second) = (
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    );
    Ok([first.local_addr()?.port(), second.local_addr()?.port()])
}

/// Writes the configuration of an nginx with one process, and returns its arguments.
fn configure(dir: &Path, name: &str, servers: &str) -> Result<[String; 6]> {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {name}-{kind};"));
    let text = format!(
        "daemon off; master_process off; pid {name}.pid; events {{ worker_connections 4096; }}
         http {{ access_log off; keepalive_requests 1000000; {} {servers} }}",
        temporary.join(" ")
    );
    let file = format!("{name}.conf");
    fs::write(dir.join(&file), text).with_context(|| format!("cannot write {file}"))?;
    Ok(["-e", "stderr", "-p", &dir.display().to_string(), "-c", &file].map(str::to_owned))
}

async fn listens(port: u16) -> Result<()> {
    let began = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
        ensure!(
            began.elapsed() < PATIENCE,
            "nginx does not listen on port {port}; `--keep` keeps its log"
        );
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
