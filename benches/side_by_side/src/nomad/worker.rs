//! A Nomad client agent, which runs tasks with the `raw_exec` driver.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, Uid},
};
use serde_json::{Value, json};

use super::{
    Scheduler, family,
    servers::{Nomad, NomadClient, Ports},
};
use crate::{hub::until, process::Process};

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
    /// Starts the agent, and waits until it can run tasks.
    pub async fn start(nomad: &Nomad, dir: &Path) -> Result<Self> {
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
        nomad.configure("worker", nomad.worker, &role)?;
        // As root, Nomad mounts directories for each task. In a namespace of their own they go with the processes.
        let prefix: &[&str] = if Uid::effective().is_root() {
            &["unshare", "--mount"]
        } else {
            &[]
        };
        let worker = Self {
            process: Process::spawn(nomad.agent(prefix, "worker"), dir.join("worker.log"))?,
            server: nomad.servers[0],
            dir: dir.to_owned(),
        };
        let mut client = NomadClient::of(worker.server);
        let ready = until("the start of Nomad's client", async || {
            let node = &client.call(Method::GET, "nodes", &Value::Null).await?[0];
            let is_ready = node["Status"] == "ready" && node["Drivers"]["raw_exec"]["Healthy"] == true;
            ensure!(is_ready, "its status is {}", node["Status"]);
            Ok(())
        });
        ready.await.with_context(|| worker.process.last_words())?;
        Ok(worker)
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
        let mut last = 0;
        for index in 0..replicas {
            let file = self.dir.join(format!("{name}.{index}"));
            let what = format!("the start of {name}/{index}");
            let started = until(&what, async || Ok(fs::read_to_string(&file)?.trim().parse()?));
            last = last.max(started.await?);
        }
        Ok(UNIX_EPOCH + Duration::from_nanos(last))
    }

    fn pid(&self) -> i32 {
        self.process.pid()
    }
}

impl Drop for Worker {
    /// Nomad's tasks and their helpers are meant to outlive the agent.
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.pid()), Signal::SIGSTOP);
        for id in family::of(self.pid()) {
            // It may have exited already.
            let _ = kill(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}
