//! A Nomad client agent, which runs tasks with the `raw_exec` driver.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use nix::unistd::Uid;
use serde_json::{Value, json};

use super::{
    Scheduler,
    servers::{Nomad, NomadClient, Ports},
};
use crate::{family, hub::until, process::Process};

/// The same steps as the script of Quorate's agents.
const SCRIPT: &str = r#"now=$(date +%s%N) file="$0.$NOMAD_ALLOC_INDEX"
printf '%s\n' "$now" >"$file.new" && mv "$file.new" "$file" && exec sleep 86400"#;

/// The default list also probes the metadata services of cloud providers.
const FINGERPRINTERS: &str = "arch,cgroup,cpu,host,memory,network,nomad,signal,storage";

/// Dropping it kills the agent and its tasks.
pub struct Worker {
    process: Process,
    server: Ports,
    dir: PathBuf,
}

impl Worker {
    /// Starts the first or the second agent, and waits until it can run tasks.
    pub async fn start(nomad: &Nomad, dir: &Path, index: usize) -> Result<Self> {
        let name = format!("worker-{index}");
        let servers = json!(nomad.servers.map(|ports| format!("127.0.0.1:{}", ports.rpc)));
        let role = format!(
            r#"client {{
 enabled = true
 servers = {servers}
 network_interface = "lo"
 cpu_total_compute = 4000
 options {{
  "driver.allowlist" = "raw_exec"
  "fingerprint.allowlist" = "{FINGERPRINTERS}"
 }}
}}
plugin "raw_exec" {{
 config {{
  enabled = true
 }}
}}"#
        );
        nomad.configure(&name, nomad.workers[index], &role)?;
        // As root, Nomad mounts directories for each task. In a namespace of their own they go with the processes.
        let prefix: &[&str] = if Uid::effective().is_root() {
            &["unshare", "--mount"]
        } else {
            &[]
        };
        let worker = Self {
            process: Process::spawn(nomad.agent(prefix, &name), dir.join(format!("{name}.log")))?,
            server: nomad.servers[0],
            dir: dir.to_owned(),
        };
        let mut client = NomadClient::of(worker.server);
        let ready = until("the start of Nomad's client", async || {
            let nodes = client.call(Method::GET, "nodes", &Value::Null).await?;
            let node = nodes
                .as_array()
                .into_iter()
                .flatten()
                .find(|node| node["Name"] == name);
            let node = node.context("it has not registered")?;
            let is_ready = node["Status"] == "ready" && node["Drivers"]["raw_exec"]["Healthy"] == true;
            ensure!(is_ready, "its status is {}", node["Status"]);
            Ok(())
        });
        ready.await.with_context(|| worker.process.last_words())?;
        Ok(worker)
    }

    /// Waits until each task of a job has written its file, removes the files, and returns the last start time.
    pub async fn started(&self, name: &str, replicas: usize) -> Result<SystemTime> {
        let mut last = 0;
        for index in 0..replicas {
            let file = self.dir.join(format!("{name}.{index}"));
            let what = format!("the start of {name}/{index}");
            let started = until(&what, async || Ok(fs::read_to_string(&file)?.trim().parse()?));
            last = last.max(started.await?);
            fs::remove_file(&file)?;
        }
        Ok(UNIX_EPOCH + Duration::from_nanos(last))
    }
}

impl Scheduler for Worker {
    async fn run(&self, name: &str, replicas: usize) -> Result<SystemTime> {
        // The smallest resources, so that all replicas fit.
        let task = json!({
            "Name": "task",
            "Driver": "raw_exec",
            "Config": {"command": "/bin/sh", "args": ["-c", SCRIPT, self.dir.join(name)]},
            "Resources": {"CPU": 1, "MemoryMB": 10},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
        });
        let group =
            json!({"Name": "group", "Count": replicas, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10}});
        let job = json!({"Job": {"ID": name, "Type": "service", "TaskGroups": [group]}});
        NomadClient::of(self.server)
            .call(Method::POST, "jobs", &job)
            .await?;
        self.started(name, replicas).await
    }

    fn pid(&self) -> i32 {
        self.process.pid()
    }
}

impl Drop for Worker {
    /// Nomad's tasks and their helpers are meant to outlive the agent.
    fn drop(&mut self) {
        drop(family::freeze(self.pid()));
    }
}
