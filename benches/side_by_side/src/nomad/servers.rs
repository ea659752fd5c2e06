//! Three Nomad servers on loopback, and a client of their HTTP API. A write is a put of a variable.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, header::HOST};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::{
    cluster::{Client, MEMBERS, Status, System, Target},
    connect::{Endpoint, Http1, free_ports},
    quorate::{excerpt, read},
    workload::{key_name, value},
};

/// Returns the absolute path of the binary, and its version.
pub async fn locate(binary: &Path) -> Result<(PathBuf, String)> {
    let missing = || {
        format!(
            "cannot run {}: run `make tools ARGS=bench`, or pass --nomad",
            binary.display()
        )
    };
    let binary = binary.canonicalize().with_context(missing)?;
    let output = Command::new(&binary)
        .arg("version")
        .output()
        .await
        .with_context(missing)?;
    let version = String::from_utf8_lossy(&output.stdout)
        .lines()
        .next()
        .map(str::to_owned);
    Ok((binary, version.with_context(missing)?))
}

/// The ports of one Nomad agent.
#[derive(Clone, Copy)]
pub struct Ports {
    pub http: u16,
    pub rpc: u16,
    serf: u16,
}

/// The servers.
pub struct Nomad {
    binary: PathBuf,
    dir: PathBuf,
    pub servers: [Ports; MEMBERS],
    /// For the client agents.
    pub workers: [Ports; 2],
}

impl Nomad {
    /// Writes the servers' configuration into `dir`.
    pub fn prepare(binary: &Path, dir: &Path) -> Result<Self> {
        let free: [u16; 3 * (MEMBERS + 2)] = free_ports()?;
        let ports = |agent: usize| Ports {
            http: free[3 * agent],
            rpc: free[3 * agent + 1],
            serf: free[3 * agent + 2],
        };
        let nomad = Self {
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            servers: std::array::from_fn(ports),
            workers: [ports(MEMBERS), ports(MEMBERS + 1)],
        };
        let peers = json!(nomad.servers.map(|ports| format!("127.0.0.1:{}", ports.serf)));
        let role = format!(
            "server {{\n enabled = true\n bootstrap_expect = {MEMBERS}\n \
             server_join {{\n retry_join = {peers}\n retry_interval = \"1s\"\n }}\n}}"
        );
        for (member, ports) in nomad.servers.iter().enumerate() {
            nomad.configure(&format!("server-{member}"), *ports, &role)?;
        }
        Ok(nomad)
    }

    /// Writes the configuration of one agent. It keeps the agent from contacting the update service or a Consul on this machine.
    pub fn configure(&self, name: &str, Ports { http, rpc, serf }: Ports, role: &str) -> Result<()> {
        let data = json!(self.dir.join(name));
        let nowhere = json!(format!("unix://{}/no-consul", self.dir.display()));
        let text = format!(
            r#"name = "{name}"
data_dir = {data}
bind_addr = "127.0.0.1"
disable_update_check = true
ports {{
 http = {http}
 rpc = {rpc}
 serf = {serf}
}}
advertise {{
 http = "127.0.0.1:{http}"
 rpc = "127.0.0.1:{rpc}"
 serf = "127.0.0.1:{serf}"
}}
consul {{
 address = {nowhere}
 auto_advertise = false
 server_auto_join = false
 client_auto_join = false
}}
{role}
"#
        );
        fs::write(self.dir.join(format!("{name}.hcl")), text).context("cannot write Nomad's configuration")
    }

    /// The command that starts the agent `name`, through the programs in `prefix`.
    pub fn agent(&self, prefix: &[&str], name: &str) -> Command {
        let mut command = Command::new("env");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(prefix).arg(&self.binary).args(["agent", "-config"]);
        command.arg(self.dir.join(format!("{name}.hcl")));
        command
    }
}

impl Target for Nomad {
    type Client = NomadClient;
    const SYSTEM: System = System::Nomad;

    fn command(&self, member: usize) -> Command {
        self.agent(&[], &format!("server-{member}"))
    }

    async fn connect(&self, member: usize, count: usize) -> Result<Vec<NomadClient>> {
        Ok((0..count)
            .map(|_| NomadClient::of(self.servers[member]))
            .collect())
    }

    async fn status(&self, member: usize) -> Result<Status> {
        let mut client = NomadClient::of(self.servers[member]);
        let leader = client.call(Method::GET, "status/leader", &Value::Null).await?;
        Ok(Status {
            id: self.servers[member].rpc.into(),
            leader: leader
                .as_str()
                .and_then(|address| address.rsplit(':').next()?.parse().ok()),
        })
    }
}

/// A client of one agent.
pub struct NomadClient {
    endpoint: Endpoint,
    /// The connection, unless a call is using it or was dropped.
    idle: Option<Http1>,
}

impl NomadClient {
    pub fn of(ports: Ports) -> Self {
        Self {
            endpoint: Endpoint::plain((Ipv4Addr::LOCALHOST, ports.http).into()),
            idle: None,
        }
    }

    /// Makes a call below `/v1/`. Null stands for no body.
    pub async fn call(&mut self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let mut sender = match self.idle.take() {
            Some(sender) => sender,
            None => self.endpoint.open_http1().await?,
        };
        let body = if body.is_null() {
            Bytes::new()
        } else {
            body.to_string().into()
        };
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        let request = request.header(HOST, "localhost").body(Full::new(body))?;
        sender.ready().await.context("Nomad closed the connection")?;
        let (status, response) = read(sender.send_request(request).await).await?;
        self.idle = Some(sender);
        ensure!(
            status.is_success(),
            "Nomad returned {status} for {path}: {}",
            excerpt(&response)
        );
        serde_json::from_slice(&response).context("Nomad's response is not JSON")
    }
}

fn items() -> Value {
    json!({"value": String::from_utf8_lossy(&value())})
}

impl Client for NomadClient {
    async fn put(&mut self, key: usize) -> Result<()> {
        let path = format!("var/{}", key_name(key));
        self.call(Method::PUT, &path, &json!({"Items": items()}))
            .await
            .map(drop)
    }

    async fn read(&mut self, key: usize) -> Result<()> {
        let variable = self
            .call(Method::GET, &format!("var/{}", key_name(key)), &Value::Null)
            .await?;
        ensure!(
            variable["Items"] == items(),
            "a variable has another value than was written"
        );
        Ok(())
    }
}
