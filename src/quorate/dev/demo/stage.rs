//! The `quorate dev` that the demonstration plays on.

use std::{
    ffi::OsStr,
    fs, io,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::{Instant, timeout},
};

use crate::{
    client::Client,
    process::end::while_doing,
    security::{ADMIN_TOKEN_FILE, CA_CERT_FILE},
};

/// How long the cluster may take to serve, on a slow machine.
const SERVES_WITHIN: Duration = Duration::from_secs(60);

/// More than its own grace for its children.
const STOPS_WITHIN: Duration = Duration::from_secs(30);

/// The ports of three managers, from the first one's API port on.
const PORTS: [u16; 9] = [0, 1, 2, 10, 11, 12, 20, 21, 22];

/// A running cluster.
pub(super) struct Stage {
    dir: PathBuf,
    dev: Child,
    /// The managers' APIs, by id from 1 on.
    endpoints: Vec<String>,
}

impl Stage {
    /// Starts three managers and, with `runners`, two runners. What is killed stays down.
    pub async fn start(work: &Path, port: Option<u16>, runners: bool) -> io::Result<Self> {
        let dir = work.join("cluster");
        let port = port.map_or_else(free_port, Ok)?.to_string();
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["dev", "--managers", "3", "--port", &port, "--data"])
            .arg(&dir);
        command.args(["--die-with", &std::process::id().to_string()]);
        // What is killed stays down: there would be nothing to show otherwise.
        command.arg("--no-restart");
        // Its containers have runners of their own, and other people's are to be left alone.
        command.arg("--no-adopt");
        command.args(["--runners", if runners { "2" } else { "0" }]);
        let log = fs::File::create(work.join("dev.log"))?;
        let begin = Instant::now();
        // A Ctrl-C is for the demonstration, which ends the cluster in order.
        let mut dev = command
            .process_group(0)
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(dev.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
        let line = timeout(SERVES_WITHIN, lines.next_line()).await;
        let line = line.map_err(|_| io::Error::other("the cluster did not become ready in time"))??;
        let line = line.ok_or_else(|| {
            io::Error::other("`quorate dev` exited before the cluster was ready; see dev.log")
        })?;
        let endpoints: Vec<_> = line.split_whitespace().skip(1).map(str::to_owned).collect();
        println!(
            "      the managers are ready after {:.1?}: {}",
            begin.elapsed(),
            endpoints.join(" ")
        );
        Ok(Self { dir, dev, endpoints })
    }

    /// A client of these managers only, which tries for so long.
    pub fn client(&self, managers: impl IntoIterator<Item = u64>, retry: Duration) -> io::Result<Client> {
        let read = |file| fs::read_to_string(self.dir.join(file)).map_err(while_doing(file));
        let builder = Client::builder().endpoints(managers.into_iter().filter_map(|id| self.endpoint(id)));
        let builder = builder.token(read(ADMIN_TOKEN_FILE)?).ca_pem(read(CA_CERT_FILE)?);
        builder.retry_for(retry).build().map_err(io::Error::other)
    }

    /// A path for a project, which is removed with the cluster's data.
    pub fn project_dir(&self, name: &str) -> PathBuf {
        self.dir.with_file_name(name)
    }

    /// Runs `quorate deploy` on a project through these managers, without waiting for its rollout.
    pub async fn deploy(
        &self,
        project: &Path,
        managers: impl IntoIterator<Item = u64>,
        flags: &[&str],
    ) -> io::Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["deploy", "--no-wait", "--timeout", "60s"]);
        for endpoint in managers.into_iter().filter_map(|id| self.endpoint(id)) {
            command.arg("--endpoint").arg(endpoint);
        }
        command.arg("--ca").arg(self.dir.join(CA_CERT_FILE));
        command.arg("--token-file").arg(self.dir.join(ADMIN_TOKEN_FILE));
        // The user's environment may name another cluster.
        command.arg(project).args(flags).env_clear().kill_on_drop(true);
        let output = command.env("TMPDIR", std::env::temp_dir()).output().await?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!(
            "`quorate deploy` has failed: {}",
            said.trim_end()
        )))
    }

    fn endpoint(&self, id: u64) -> Option<String> {
        let index = usize::try_from(id.checked_sub(1)?).ok()?;
        self.endpoints.get(index).cloned()
    }

    /// The managers' ids.
    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        (1..).take(self.endpoints.len())
    }

    /// Where runners find the managers, and the token they join with.
    pub fn for_runners(&self) -> io::Result<(String, String)> {
        let config = self.dir.join("endpoints");
        let sessions = fs::read_to_string(&config)?;
        let sessions = sessions.lines().filter_map(|url| {
            let (_, port) = url.rsplit_once(':')?;
            Some(format!("127.0.0.1:{}", port.parse::<u16>().ok()? + 2))
        });
        let token = fs::read_to_string(self.dir.join("bundle/join.token"))?;
        Ok((sessions.collect::<Vec<_>>().join(","), token.trim().to_owned()))
    }

    /// Starts another runner with the configuration of the first. [`Self::kill`] finds it by its name.
    pub fn start_runner(&self, name: &str) -> io::Result<AddedRunner> {
        let data = self.dir.join(name);
        let log = fs::File::create(self.dir.join(format!("{name}.log")))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["runner", "--name", name, "--data-dir"]).arg(&data);
        command.arg("--config").arg(self.dir.join("runner-1/runner.toml"));
        command.args(["--die-with", &std::process::id().to_string()]);
        // The user's environment may configure another runner.
        let is_setting = |key: &OsStr| key.as_encoded_bytes().starts_with(b"QUORATE_");
        command
            .env_clear()
            .envs(std::env::vars_os().filter(|(key, _)| !is_setting(key)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command.process_group(0).kill_on_drop(true).spawn()?;
        if let Some(id) = process.id() {
            fs::write(self.dir.join(format!("{name}.pid")), format!("{id}\n"))?;
        }
        Ok(AddedRunner { process, data })
    }

    /// Kills a process of the cluster, `manager-1` say, as `kill -9` does.
    pub fn kill(&self, name: &str) -> io::Result<()> {
        let path = self.dir.join(format!("{name}.pid"));
        let text = fs::read_to_string(&path).map_err(while_doing(path.display()))?;
        let id = text.trim().parse().map_err(io::Error::other)?;
        Ok(kill(Pid::from_raw(id), Signal::SIGKILL)?)
    }

    /// Ends the cluster in order.
    pub async fn stop(self) {
        terminate(self.dev, "the cluster").await;
    }
}

/// A runner that the demo has started beside those of `quorate dev`.
pub(super) struct AddedRunner {
    process: Child,
    data: PathBuf,
}

impl AddedRunner {
    /// Stops it, and removes its read-only bundles so that its directory can be deleted.
    pub async fn stop(self) {
        terminate(self.process, "a runner").await;
        crate::runner::remove_bundles(&self.data);
    }
}

/// Sends SIGTERM and waits for the exit. A process that takes too long is killed when it is dropped.
async fn terminate(mut process: Child, what: &str) {
    if let Some(id) = process.id().and_then(|id| i32::try_from(id).ok()) {
        // It may have just exited.
        let _ = kill(Pid::from_raw(id), Signal::SIGTERM);
    }
    if timeout(STOPS_WITHIN, process.wait()).await.is_err() {
        println!("{what} did not stop in time; killing it");
    }
}

fn free_port() -> io::Result<u16> {
    let free = |base: &u16| {
        PORTS
            .iter()
            .all(|above| TcpListener::bind(("127.0.0.1", base + above)).is_ok())
    };
    (7400..9000)
        .step_by(100)
        .find(free)
        .ok_or_else(|| io::Error::other("no free ports were found; choose some with --port"))
}
