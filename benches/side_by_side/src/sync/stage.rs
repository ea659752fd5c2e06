//! Three managers and a runner with default settings, and `sync_server.py` as an agent or behind nginx.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use quorate_client::Page;
use tokio::process::Command;

use super::Options;
use crate::{
    caller::{Gateways, Site},
    cluster::{MEMBERS, RunDir},
    connect::{Endpoint, free_ports},
    files::{self, PATH, output_of},
    gateway::nginx,
    hub::{Runner, until, until_within},
    process::Process,
};

/// The name of the runner.
pub const RUNNER: &str = "box";

/// The longest wait for a step that depends on a size, in a debug build on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(600);

const SOURCES: [(&str, &str); 2] = [
    ("sync_server.py", include_str!("sync_server.py")),
    ("sync_stores.py", include_str!("sync_stores.py")),
];

const SERVER: [&str; 3] = ["python3", "-SB", "sync_server.py"];

/// How an agent is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settings {
    /// Without a flag, and so with `sync`.
    Default,
    NoSync,
}

pub struct Stage<'a> {
    pub base: files::Stage,
    /// The manager that the runner and the callers use.
    pub member: usize,
    pub options: &'a Options,
    gateways: Gateways,
}

/// The server without Quorate. Dropping it kills the server and its nginx.
pub struct Proxied {
    pub site: Site,
    _processes: [Process; 2],
}

impl<'a> Stage<'a> {
    pub async fn start(options: &'a Options, binary: &Path, data: RunDir) -> Result<Self> {
        let mut base = files::Stage::managers(binary, data).await?;
        let member = (base.leader + usize::from(!options.at_leader)) % MEMBERS;
        let target = &base.cluster.target;
        let gateways = Gateways::of(target).await?;
        let session = target.addresses()[member].session;
        let runner = Runner::start_with(binary, &base.dir, target, RUNNER, member, session, &[]).await?;
        base.runners.push(runner);
        Ok(Self {
            base,
            member,
            options,
            gateways,
        })
    }

    pub fn runner(&self) -> &Process {
        self.base.runners[0].process()
    }

    fn write_project(&self, name: &str) -> Result<PathBuf> {
        let dir = self.base.dir.join(name);
        fs::create_dir(&dir)?;
        for (file, source) in SOURCES {
            fs::write(dir.join(file), source)?;
        }
        Ok(dir)
    }

    /// Runs `quorate deploy` for a new project. `arguments` ends with the agent's command.
    pub async fn deploy(&self, name: &str, settings: Settings, arguments: &[&str]) -> Result<()> {
        self.write_project(name)?;
        let target = &self.base.cluster.target;
        let mut command = target.command_line(target.addresses()[self.member].api);
        command.args(["deploy", name, "--env", &format!("PATH={PATH}")]);
        command.args((settings == Settings::NoSync).then_some("--sync=false"));
        output_of(command.args(arguments)).await?;
        self.check_settings(name, settings).await
    }

    /// Fails unless the agent has `sync` exactly if it should. Otherwise a row would compare two equal sides.
    pub async fn check_settings(&self, name: &str, settings: Settings) -> Result<()> {
        let is_sync = self.base.api.agent(name).await?.spec.is_sync();
        ensure!(
            is_sync == (settings == Settings::Default),
            "agent `{name}` has `sync` = {is_sync}; measure a build in which `sync` is the default"
        );
        Ok(())
    }

    /// Deploys the server with these arguments, and waits until it responds and at least `bytes` of its files are saved.
    pub async fn serve(
        &self,
        name: &str,
        settings: Settings,
        arguments: &[&str],
        bytes: u64,
    ) -> Result<Site> {
        let arguments = [&["--expose", "http", "--"], &SERVER[..], arguments].concat();
        self.deploy(name, settings, &arguments).await?;
        self.until_saved(name, bytes).await?;
        let endpoint = self.gateways.endpoints[self.member].clone();
        let mut site = Site::new(&self.gateways, endpoint, format!("/{name}"));
        let respond = async || site.call(Method::GET, "/rows/count").await;
        until_within(PATIENCE, &format!("the start of {name}"), respond).await?;
        Ok(site)
    }

    /// Waits until the agent has a save of at least this size.
    pub async fn until_saved(&self, name: &str, bytes: u64) -> Result<()> {
        let api = &self.base.api;
        until_within(PATIENCE, &format!("the first save of {name}"), async || {
            let saves = api.checkpoints_without_digests(name, &Page::default()).await?;
            let is_saved = saves.items.iter().any(|save| save.bytes >= bytes);
            ensure!(is_saved, "{}", api.agent(name).await?.reason);
            Ok(())
        })
        .await
    }

    /// Starts the server with these arguments behind nginx, and waits until it responds.
    pub async fn serve_behind_nginx(&self, name: &str, arguments: &[&str]) -> Result<Proxied> {
        let dir = self.write_project(name)?;
        let [front, back] = free_ports()?;
        let mut command = Command::new(SERVER[0]);
        command.args(&SERVER[1..]).args(arguments).current_dir(&dir);
        command
            .env_clear()
            .env("PATH", PATH)
            .env("PORT", back.to_string());
        let server = Process::spawn(command, dir.with_extension("log"))?;
        let proxy = nginx::start_proxy(&self.options.nginx, &dir, "nginx", front, back);
        let proxy = proxy.context("nginx is missing: run `make tools ARGS=bench`")?;
        let endpoint = Endpoint::plain(SocketAddr::from((Ipv4Addr::LOCALHOST, front)));
        let mut site = Site::new(&self.gateways, endpoint, String::new());
        let respond = async || site.call(Method::GET, "/rows/count").await;
        let started = until(&format!("the start of {name}"), respond).await;
        started.with_context(|| format!("the server's last output:\n{}", server.last_words()))?;
        Ok(Proxied {
            site,
            _processes: [server, proxy],
        })
    }
}
