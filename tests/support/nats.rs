//! Three real nats-servers that form a cluster with JetStream, for tests to hurt.

#![allow(dead_code)] // each test binary uses its part

use std::{fs, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use super::{ports::Ports, process::Process, tools::installed};

const PASSWORD: &str = "open-sesame";

pub struct NatsServers {
    dir: TempDir,
    ports: Ports,
    children: [Option<Process>; 3],
    /// The JetStream limits of the account, for servers that start from now on.
    pub account_limits: &'static str,
}

impl Drop for NatsServers {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.kill(at));
    }
}

impl NatsServers {
    /// Creates the servers without starting them.
    pub fn new() -> Self {
        let (dir, ports) = (TempDir::new().unwrap(), Ports::take(6));
        let servers = Self {
            dir,
            ports,
            children: [None, None, None],
            account_limits: "enabled",
        };
        fs::write(servers.password_file(), format!("{PASSWORD}\n")).unwrap();
        servers
    }

    fn password_file(&self) -> PathBuf {
        self.dir.path().join("password")
    }

    fn urls(&self, from: u16) -> Vec<String> {
        (from..from + 3)
            .map(|at| format!("nats://127.0.0.1:{}", self.ports.first + at))
            .collect()
    }

    /// An entry of `hub.topics`.
    pub fn topics(&self, pattern: &str, stream: &str) -> String {
        let (urls, file) = (self.urls(0), self.password_file());
        format!(
            "{{ pattern = {pattern:?}, backend = \"nats\", urls = {urls:?}, stream = {stream:?}, user = \"app\", \
             password_file = {file:?}, system_user = \"check\", system_password_file = {file:?} }}"
        )
    }

    /// Starts one, with what it had stored. Its name is its place.
    pub fn run(&mut self, at: usize, syncs: bool) {
        let (dir, port) = (self.dir.path().join(at.to_string()), self.ports.first + at as u16);
        fs::create_dir_all(&dir).unwrap();
        let (sync, routes, route_port) = (if syncs { "always" } else { "2m" }, self.urls(3), port + 3);
        let limits = self.account_limits;
        let config = format!(
            r#"server_name: "{at}"
listen: "127.0.0.1:{port}"
jetstream {{ store_dir: {dir:?}, sync_interval: "{sync}" }}
cluster {{ name: test, listen: "127.0.0.1:{route_port}", routes: {routes:?} }}
system_account: SYS
accounts {{
  APP {{ jetstream: {limits}, users: [{{ user: app, password: "{PASSWORD}" }}] }}
  SYS {{ users: [{{ user: check, password: "{PASSWORD}", permissions: {{ publish: "$SYS.REQ.SERVER.PING.JSZ", subscribe: "_INBOX.>" }} }}] }}
}}
"#
        );
        fs::write(dir.join("nats.conf"), config).unwrap();
        let mut command = Command::new(installed("nats/bin/nats-server"));
        command.arg("--config").arg(dir.join("nats.conf"));
        self.children[at] = Some(Process::spawn_logged(&mut command, &dir.join("log")));
    }

    /// Kills one with SIGKILL.
    pub fn kill(&mut self, at: usize) {
        self.children[at] = None;
    }

    /// A client in the account of the streams. It connects as soon as it can.
    pub async fn client(&self) -> async_nats::Client {
        let options =
            async_nats::ConnectOptions::with_user_and_password("app".to_owned(), PASSWORD.to_owned());
        let options = options.request_timeout(Some(std::time::Duration::from_secs(2)));
        options
            .retry_on_initial_connect()
            .connect(self.urls(0))
            .await
            .unwrap()
    }
}

/// Asks JetStream's API. It is `None` where that fails.
pub async fn ask(client: &async_nats::Client, call: &str, body: Value) -> Option<Value> {
    let answer = client
        .request(format!("$JS.API.{call}"), body.to_string().into())
        .await
        .ok()?;
    serde_json::from_slice(&answer.payload)
        .ok()
        .filter(|answer: &Value| answer["error"].is_null())
}
