//! Three managers with gateways, a runner with its default settings, the command line, and agents with files.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use quorate_client::{Client, Page};
use quorate_model::RolloutState;
use tokio::{process::Command, time::timeout};

use super::{
    Options,
    site::{COMMAND, PATH, PATIENCE, Site},
};
use crate::{
    caller::Gateways,
    cluster::{Cluster, MEMBERS, RunDir},
    deploy::Relay,
    hub::{Runner, until_within},
    options::{Sharing, Transport},
    quorate::Quorate,
};

/// The container in which all agents start.
pub const HOME: &str = "home";

const SERVER: &str = include_str!("restarted_server.py");

/// The size of a large file, at most, and that of a small one.
const LARGE_MIB: u64 = 10;
const SMALL_BYTES: u64 = 2000;

/// The files that an agent writes.
#[derive(Debug, Clone, Copy)]
pub enum Files {
    None,
    Large { mib: u64 },
    Small { count: u64 },
}

impl Files {
    fn count(self) -> u64 {
        match self {
            Self::None => 0,
            Self::Large { mib } => mib.div_ceil(LARGE_MIB),
            Self::Small { count } => count,
        }
    }

    fn bytes_each(self) -> u64 {
        match self {
            Self::Large { mib } => (mib << 20) / self.count(),
            Self::None | Self::Small { .. } => SMALL_BYTES,
        }
    }

    fn bytes(self) -> u64 {
        self.count() * self.bytes_each()
    }

    /// The name of the agent that has them.
    pub fn agent(self) -> &'static str {
        match self {
            Self::None => "empty",
            Self::Large { .. } => "large",
            Self::Small { .. } => "many",
        }
    }

    /// Fails unless the server has all of them.
    pub async fn verify(self, site: &mut Site) -> Result<()> {
        let expected = format!("{} {}", self.count(), self.bytes());
        let found = site.call(Method::GET, "/count/media").await?;
        ensure!(
            found == expected,
            "{} has the files and bytes `{found}` instead of `{expected}`",
            self.agent()
        );
        Ok(())
    }
}

impl fmt::Display for Files {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => write!(formatter, "no files"),
            Self::Large { mib } => write!(formatter, "{mib} MiB"),
            Self::Small { count } => write!(formatter, "{count} files"),
        }
    }
}

/// Dropping it stops the agents and the runner, kills the managers and removes all data, in this order.
pub struct Stage<'a> {
    runner: Runner,
    /// Carries the requests of the command line.
    pub from_client: Relay,
    cluster: Cluster<Quorate>,
    /// The member that the runners, the command line and the callers use, so that no figure depends on which manager leads.
    follower: usize,
    pub gateways: Gateways,
    pub api: Client,
    pub options: &'a Options,
    pub dir: PathBuf,
    binary: PathBuf,
}

async fn start_runner(
    binary: &Path,
    dir: &Path,
    target: &Quorate,
    name: &str,
    member: usize,
) -> Result<Runner> {
    let address = target.addresses()[member].session;
    Runner::start_with(binary, dir, target, name, member, address, &[]).await
}

impl<'a> Stage<'a> {
    pub async fn start(options: &'a Options, binary: &Path, data: RunDir) -> Result<Self> {
        let dir = data.path().to_owned();
        let target = Quorate::prepare(binary, &dir, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target.with_gateways(Transport::Plain, &[]), data).await?;
        let follower = (cluster.leader().await? + 1) % MEMBERS;
        Ok(Self {
            runner: start_runner(binary, &dir, &cluster.target, HOME, follower).await?,
            from_client: Relay::start(cluster.target.addresses()[follower].api).await?,
            gateways: Gateways::of(&cluster.target).await?,
            api: cluster.target.retrying_api()?,
            cluster,
            follower,
            options,
            dir,
            binary: binary.to_owned(),
        })
    }

    /// Starts another runner, whose data is in `dir`.
    pub async fn add_runner(&self, dir: &Path, name: &str) -> Result<Runner> {
        start_runner(&self.binary, dir, &self.cluster.target, name, self.follower).await
    }

    /// Runs `quorate` in the stage's directory, and returns its standard output.
    pub async fn output(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut command = self.cluster.target.command_line(self.from_client.address);
        command.args(arguments);
        let output = output_of(&mut command).await;
        output.with_context(|| format!("`quorate {}` failed", arguments.join(" ")))
    }

    /// The same, without the output.
    pub async fn command(&self, arguments: &[&str]) -> Result<()> {
        self.output(arguments).await.map(drop)
    }

    /// Writes the server of a project, and returns the project's directory.
    pub fn write_server(&self, project: &str, version: &str) -> Result<PathBuf> {
        let dir = self.dir.join(project);
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("server.py"), SERVER.replace("v0", version))?;
        Ok(dir)
    }

    /// Deploys a project as the agent of the same name.
    pub async fn deploy(&self, project: &str, flags: &[&str]) -> Result<()> {
        let path = format!("PATH={PATH}");
        let mut arguments = vec!["deploy", project, "--expose", "http", "--env", &path];
        arguments.extend(self.options.no_sync.then_some("--sync=false"));
        arguments.extend(flags);
        arguments.push("--");
        arguments.extend(COMMAND);
        self.command(&arguments).await
    }

    pub fn site(&self, agent: &str) -> Site {
        let endpoint = self.gateways.endpoints[self.follower].clone();
        Site::new(&self.gateways, endpoint, format!("/{agent}"))
    }

    /// Deploys an agent, has it write its files, and waits until they are saved.
    pub async fn serve(&self, files: Files) -> Result<Site> {
        let agent = files.agent();
        self.write_server(agent, "v0")?;
        self.deploy(agent, &[]).await?;
        let mut site = self.site(agent);
        site.identify().await?;
        if files.count() > 0 {
            let path = format!("/fill/{}/{}", files.count(), files.bytes_each());
            site.call(Method::POST, &path).await?;
            until_within(PATIENCE, "the first save", async || {
                let saves = self
                    .api
                    .checkpoints_without_digests(agent, &Page::default())
                    .await?;
                let is_saved = saves.items.iter().any(|save| save.bytes >= files.bytes());
                ensure!(is_saved, "{}", self.api.agent(agent).await?.reason);
                Ok(())
            })
            .await?;
        }
        Ok(site)
    }

    /// Waits until the agent's last rollout has ended.
    pub async fn settle(&self, agent: &str) -> Result<()> {
        until_within(PATIENCE, "a rollout", async || {
            let view = self.api.agent(agent).await?;
            let is_rolling = view.rollout.is_some_and(|one| one.state == RolloutState::Rolling);
            ensure!(!is_rolling, "{}", view.reason);
            Ok(())
        })
        .await
    }

    pub async fn end(self) -> Result<()> {
        drop(self.runner);
        self.cluster.end().await
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub async fn output_of(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(PATIENCE, output).await??;
    ensure!(
        output.status.success(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(output.stdout)
}
