//! PostgreSQL with its default settings under `pgbench`, with and without a state directory.
//!
//! The load is constant, so the lag is computed for evenly spaced times. The last writes are saved after the load has ended, which
//! understates their lag: raise `--seconds` if there were only a few saves.

use std::{
    fs, iter,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result};
use nix::unistd::geteuid;
use serde_json::json;
use tokio::process::Command;

use super::{
    Run,
    lag::{self, Observer, POLL},
    output_of,
    stage::{AGENT, Stage},
};
use crate::{connect::free_ports, figure::Figure, hub::until};

const SCRIPT: &str = r#""$BIN/initdb" -D data -U postgres --auth=trust --locale=C
exec "$BIN/postgres" -D data -h 127.0.0.1 -k ''"#;

const CLIENTS: u32 = 4;

/// PostgreSQL's programs.
pub struct Postgres {
    pub programs: PathBuf,
}

impl Postgres {
    /// Those in `directory`, or else the installed ones.
    pub fn locate(directory: Option<&Path>) -> Result<Self> {
        let programs = directory.map(Path::to_owned).or_else(installed);
        let programs = programs
            .context("install PostgreSQL, or name its programs with --postgres")?
            .canonicalize()?;
        Ok(Self { programs })
    }

    /// Runs a client of the server on a loopback port, and returns its output.
    pub async fn client(&self, port: u16, program: &str, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(self.programs.join(program));
        // The user's `PG…` variables could name another server.
        command.env_clear().env("PGDATABASE", "postgres");
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres"]);
        output_of(command.args(arguments)).await
    }

    /// Runs a built-in script of `pgbench`, and returns the transactions a second.
    pub async fn rate(&self, port: u16, script: &str, clients: u32, seconds: u64) -> Result<f64> {
        let (clients, seconds) = (clients.to_string(), seconds.to_string());
        let arguments = ["-n", "-b", script, "-c", &clients, "-T", &seconds];
        let output = self.client(port, "pgbench", &arguments).await?;
        let rate = |line: &str| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok();
        output
            .lines()
            .find_map(rate)
            .with_context(|| format!("pgbench printed no rate:\n{output}"))
    }
}

/// A running server with the tables of `pgbench`.
struct Server {
    stage: Stage,
    postgres: Postgres,
    port: u16,
}

impl Server {
    async fn start(run: &Run<'_>, name: &str, is_saved: bool) -> Result<Self> {
        let postgres = Postgres::locate(run.options.postgres.as_deref())?;
        let stage = Stage::with_separation(run, name).await?;
        let [port] = free_ports()?;
        let env = json!({"BIN": postgres.programs, "PGPORT": port.to_string()});
        let mut spec = json!({"checkpoint": {"directory": is_saved}, "env": env});
        // PostgreSQL refuses to run as root.
        if geteuid().is_root() {
            spec["user"] = json!("nobody");
        }
        stage.deploy(AGENT, SCRIPT, spec).await?;
        let server = Self {
            stage,
            postgres,
            port,
        };
        if let Err(error) = until("the start of PostgreSQL", async || {
            server.client("pg_isready", &[]).await
        })
        .await
        {
            return Err(error.context(server.stage.api.agent(AGENT).await?.reason));
        }
        server
            .client("pgbench", &["-i", "-s", &run.options.pgbench_scale.to_string()])
            .await?;
        Ok(server)
    }

    async fn client(&self, program: &str, arguments: &[&str]) -> Result<String> {
        self.postgres.client(self.port, program, arguments).await
    }

    async fn load(&self, seconds: u64) -> Result<f64> {
        self.postgres.rate(self.port, "tpcb-like", CLIENTS, seconds).await
    }

    /// Waits until all writes so far are saved. One more transaction makes sure that a save follows.
    async fn until_saved(&self, observer: &mut Observer<'_>) -> Result<()> {
        let now = SystemTime::now();
        observer
            .during(self.client("pgbench", &["-n", "-t", "1"]))
            .await??;
        observer.until_saved(1, now).await
    }

    async fn end(self) -> Result<()> {
        self.stage.delete(AGENT).await?;
        self.stage.end().await
    }
}

/// The programs of the newest version in Debian's layout.
fn installed() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions
        .map(|version| version.path().join("bin"))
        .filter(|programs| programs.join("initdb").exists())
        .max()
}

pub async fn measure(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let server = Server::start(run, &format!("postgres-plain-{round}"), false).await?;
    let plain = server.load(run.options.seconds).await?;
    server.end().await?;

    let server = Server::start(run, &format!("postgres-saved-{round}"), true).await?;
    let mut observer = Observer::new(&server.stage)?;
    server.until_saved(&mut observer).await?;
    let window = lag::window(run.options.duration());
    let saved = observer.during(server.load(run.options.seconds)).await??;
    server.until_saved(&mut observer).await?;
    let times = iter::successors(Some(window.start), |time| Some(*time + POLL));
    let writes: Vec<_> = times.take_while(|time| *time < window.end).collect();
    let lags = lag::of_writes(&writes, &window, observer.saves(1))?;
    let saves = observer
        .saves(1)
        .iter()
        .filter(|save| window.contains(&save.cut))
        .count();
    server.end().await?;

    let what = format!("pgbench, scale {}, {CLIENTS} clients", run.options.pgbench_scale);
    let figure = |name: &str, unit| Figure::new(format!("{what}: {name}"), unit, None);
    let mut figures = vec![
        figure("without a state directory", "/s").with(plain),
        figure("with a state directory", "/s").with(saved),
        figure("with, to without", "x").with(saved / plain),
        figure("saves during the load", "").with(saves as f64),
    ];
    figures.extend(lag::figures(&what, lags, None)?);
    Ok(figures)
}
