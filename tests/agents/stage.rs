//! Three managers, the command line, and runners: in Docker containers of busybox, or as plain processes.

use std::{
    fs,
    process::{Output, Stdio},
};

use nix::sys::signal::Signal;
use quorate::dev::docker::{self, docker};
use quorate_client::{Client, types::AgentView};
use quorate_model::AgentState;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

pub use crate::support::QUORATE;
use crate::support::{
    Cluster, PATIENCE, process::without_waiting, runner::Runner, setup::Setup, tools::require_docker,
};

/// A script that does nothing until it is stopped.
pub const IDLE: &str = "exec sleep 1000";

/// Defines `api PATH [OPTION]` for the script of an agent whose local API is on loopback.
pub const API: &str =
    r#"api() { wget -qO- --header "Authorization: Bearer $QUORATE_API_TOKEN" $2 "$QUORATE_API_URL/v1/$1"; }"#;

pub struct Stage {
    pub cluster: Cluster,
    pub client: Client,
    /// The name of the image, and the beginning of its containers' names on the engine.
    id: String,
    containers: Vec<String>,
    has_image: bool,
    pub processes: Vec<Runner>,
    /// The words that start the command line.
    pub program: Vec<String>,
}

impl Drop for Stage {
    fn drop(&mut self) {
        for name in &self.containers {
            if std::thread::panicking() {
                let _ = std::process::Command::new("docker")
                    .args(["logs", "--tail", "40", name])
                    .status();
            }
            let _ = docker(&["rm", "--force", name]);
        }
        if self.has_image {
            crate::support::tools::release_images(&self.id);
            let _ = docker(&["rmi", "--force", &self.id]);
        }
        // A killed runner would leave its agents running.
        for runner in &self.processes {
            runner.signal(Signal::SIGTERM);
        }
        for runner in &mut self.processes {
            runner.wait();
        }
    }
}

impl Stage {
    /// Three managers, and Docker containers with these names.
    pub async fn with(containers: &[&str]) -> Self {
        let mut stage = Self::of(Cluster::of(3)).await;
        for name in containers {
            stage.add(name, "").await;
        }
        stage
    }

    /// Three managers, and runner processes with these names. Agents then run the programs of this machine.
    pub async fn with_processes(runners: &[&str]) -> Self {
        let mut stage = Self::without_docker(Cluster::of(3)).await;
        for name in runners {
            stage.add_process(name).await;
        }
        stage
    }

    pub async fn without_docker(managers: Setup) -> Self {
        let cluster = managers.start().await;
        Self {
            client: cluster.client_of_all(),
            cluster,
            id: format!("quorate-agents-{:08x}", rand::random::<u32>()),
            containers: Vec::new(),
            has_image: false,
            processes: Vec::new(),
            program: vec![QUORATE.into()],
        }
    }

    /// These managers, and an image for Docker containers.
    pub async fn of(managers: Setup) -> Self {
        require_docker();
        let usable = cfg!(target_feature = "crt-static") && fs::exists("/bin/busybox").unwrap();
        assert!(
            usable,
            "this test needs busybox and a static build: run `make tools test-system`"
        );
        let mut stage = Self::without_docker(managers).await;
        let id = &stage.id;
        let image = format!(
            "umask 022; mkdir -p image/bin image/etc; cd image; mkdir -m 1777 tmp; cp /bin/busybox bin; \
             ln -s busybox bin/sh; echo app:x:1234:1234::/:/bin/sh > etc/passwd; \
             tar --owner=0 --group=0 -c . | docker import - {id}"
        );
        let made = Command::new("sh")
            .args(["-ec", &image])
            .current_dir(stage.cluster.dir.path())
            .output();
        assert!(made.await.unwrap().status.success());
        stage.has_image = true;
        stage
    }

    /// Starts a runner as a process on this machine.
    pub async fn add_process(&mut self, name: &str) {
        self.add_process_with(name, |_| {}).await;
    }

    /// The same, with more arguments or another environment.
    pub async fn add_process_with(&mut self, name: &str, more: impl FnOnce(&mut std::process::Command)) {
        self.processes
            .push(Runner::start_with(&self.cluster, name, |command| {
                // Agents keep the test's user, so a test behaves the same for root and for other users.
                command.env("QUORATE_AGENTS_SEPARATION", "privileges");
                more(command);
            }));
        self.cluster.ready(name).await;
    }

    /// Starts a container whose first process is its runner, with more options of `docker run`.
    pub async fn add(&mut self, name: &str, options: &str) {
        self.add_running(name, options, "exec quorate runner").await;
    }

    /// Starts a container with a script that starts its runner.
    pub async fn add_running(&mut self, name: &str, options: &str, script: &str) {
        let managers = [0, 1, 2]
            .map(|at| format!("127.0.0.1:{}", self.cluster.session_port(at)))
            .join(",");
        let token = fs::read_to_string(self.cluster.bundle().join("join.token")).unwrap();
        self.containers.push(self.on_engine(name));
        let line = format!(
            "--detach --network host --name {} -e QUORATE_JOIN_TOKEN -e QUORATE_NAME={name} \
             -e QUORATE_MANAGERS={managers} -e QUORATE_DATA_DIR=/data {options} {}",
            self.on_engine(name),
            self.id
        );
        let (volume, script) = (
            format!("{QUORATE}:/bin/quorate:ro"),
            format!("busybox --install -s /bin; {script}"),
        );
        let mut args = vec!["run", "--volume", &volume];
        args.extend(line.split_whitespace().chain(["sh", "-c", &script]));
        docker::docker_with(("QUORATE_JOIN_TOKEN", token.trim()), &args).unwrap();
        self.cluster.ready(name).await;
    }

    /// Where a path that an agent's first replica sees is on this machine, if its runner is a process.
    pub async fn on_disk(&self, agent: &str, path: &str) -> std::path::PathBuf {
        let runner = self
            .running(agent)
            .await
            .replicas
            .remove(0)
            .container_name
            .unwrap();
        let inner = path.strip_prefix("/var/lib/quorate/runner/").unwrap_or(path);
        self.cluster.dir.path().join(runner.as_str()).join(inner)
    }

    pub fn image(&self) -> &str {
        &self.id
    }

    pub fn on_engine(&self, name: &str) -> String {
        format!("{}-{name}", self.id)
    }

    /// What a script prints that the engine runs in a container.
    pub fn inside(&self, container: &str, script: &str) -> String {
        docker(&["exec", &self.on_engine(container), "sh", "-c", script]).unwrap()
    }

    /// Waits until a script prints this.
    pub async fn shows(&self, container: &str, script: &str, expected: &str) {
        let (what, script) = (
            format!("`{script}` prints `{expected}`"),
            format!("{script}; true"),
        );
        self.cluster
            .eventually(&what, async || self.inside(container, &script) == expected)
            .await;
    }

    /// The command line with these words. What follows ` -- ` is a script for `sh`. It waits for a change only with `--wait`.
    pub fn command(&self, line: &str) -> Command {
        self.command_with(line, |words| without_waiting(words.split_whitespace()))
    }

    /// The same, but it waits as it does for a user.
    pub fn command_as_typed(&self, line: &str) -> Command {
        self.command_with(line, |words| words.split_whitespace().collect())
    }

    fn command_with(&self, line: &str, split: fn(&str) -> Vec<&str>) -> Command {
        let endpoints = [0, 1, 2].map(|at| format!("https://127.0.0.1:{}", self.cluster.api_port(at)));
        let (words, script) = line
            .split_once(" -- ")
            .map_or((line, None), |(words, script)| (words, Some(script)));
        let mut command = Command::new(&self.program[0]);
        command
            .args(&self.program[1..])
            .args([
                "--endpoint",
                &endpoints.join(","),
                "--ca",
                "ca.pem",
                "--token-file",
                "admin.token",
                "--timeout=30s",
            ])
            .args(split(words))
            .args(script.into_iter().flat_map(|script| ["--", "sh", "-c", script]))
            .current_dir(self.cluster.bundle())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    pub async fn fed(&self, line: &str, input: &[u8]) -> Output {
        let mut child = self.command(line).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let written = async move { stdin.write_all(input).await };
        tokio::join!(written, timeout(2 * PATIENCE, child.wait_with_output()))
            .1
            .expect(line)
            .unwrap()
    }

    /// The standard output of a line that works.
    pub async fn ok(&self, line: &str) -> String {
        let output = self.fed(line, b"").await;
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The output of a shell command beside a replica.
    pub async fn exec(&self, agent: &str, script: &str) -> String {
        let printed = self.ok(&format!("agent exec {agent} -- {script}")).await;
        printed.trim().to_owned()
    }

    /// That a line ends with this code, and says these words on standard error.
    pub async fn fails(&self, line: &str, code: i32, words: &str) {
        let output = self.fed(line, b"").await;
        let said = String::from_utf8_lossy(&output.stderr).contains(words);
        assert!(said && output.status.code() == Some(code), "{line}: {output:?}");
    }

    /// Deploys an agent that runs a script, or updates it.
    pub async fn deploy(&self, name: &str, script: &str, mut fields: Value) {
        (fields["name"], fields["command"], fields["args"]) =
            (json!(name), json!("sh"), json!(["-c", script]));
        let output = self.fed("agent deploy -f -", fields.to_string().as_bytes()).await;
        assert!(output.status.success(), "{output:?}");
    }

    /// Waits until something holds of an agent.
    pub async fn until(&self, name: &str, holds: impl Fn(&AgentView) -> bool) -> AgentView {
        let began = std::time::Instant::now();
        loop {
            let agent = self.client.agent(name).await.unwrap();
            if holds(&agent) {
                return agent;
            }
            assert!(
                began.elapsed() < PATIENCE,
                "{name}: {:#?} {:?}\n{}",
                agent.replicas,
                agent.rollout,
                [0, 1, 2].map(|at| self.cluster.log(at)).join("\n")
            );
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }

    /// Waits until an agent is in a state, for a reason with these words.
    pub async fn reaches(&self, name: &str, state: AgentState, words: &str) -> AgentView {
        self.until(name, |agent| agent.state == state && agent.reason.contains(words))
            .await
    }

    pub async fn running(&self, name: &str) -> AgentView {
        self.reaches(name, AgentState::Running, "").await
    }

    /// Waits until the cluster's summary lists a problem of this type, with these words in its name or reason.
    pub async fn needs_attention(&self, problem: &str, words: &str) {
        let is_listed = async || {
            let answer = self.client.get("/api/v1/cluster/summary").await.unwrap();
            let summary: Value = serde_json::from_slice(&answer.body).unwrap();
            let mut items = summary["attention"]["items"].as_array().unwrap().iter();
            items.any(|item| item["problem"] == problem && item.to_string().contains(words))
        };
        self.cluster.eventually(problem, is_listed).await;
    }
}

pub fn epochs(agent: &AgentView) -> Vec<u64> {
    agent.replicas.iter().map(|replica| replica.epoch).collect()
}
