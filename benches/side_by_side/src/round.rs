//! The order of turns in a round.
//!
//! A round starts both systems on fresh data. At each level one is driven and then the other, as often as `--turns` says. The
//! speed of a shared machine changes within seconds, and many short turns give both the same of it. The one that waits is idle,
//! which costs about a fortieth of a core.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::sleep;

use crate::cluster::{Cluster, RunDir, System, Target};
use crate::etcd::Etcd;
use crate::failover;
use crate::load::{self, Turns};
use crate::machine::Machine;
use crate::options::{Level, Options, Peer, Sharing, Transport};
use crate::progress::Progress;
use crate::quorate::Quorate;
use crate::report::{self, Report};

/// Quiet after a round, so that its leftovers on the disk are not billed to the next.
const BETWEEN_ROUNDS: Duration = Duration::from_secs(1);

/// Measures everything that was chosen and prints the table.
///
/// # Errors
/// A program to be measured is missing, does not start or does not serve.
pub async fn run(options: &Options) -> Result<()> {
    let programs = Programs::find(options).await?;
    let dir = RunDir::of_this_run(&options.dir, "run", options.keep)?;
    let report = Report::new(
        Machine::look(dir.path())?,
        programs.versions.clone(),
        options.seconds,
        options.turns,
    );
    let mut measured = Measured {
        options,
        report,
        progress: Progress::new(steps(options, &programs)),
    };

    for &transport in options.transports() {
        for number in 0..options.rounds {
            let round = Round { transport, number };
            let mut sides = Vec::new();
            for &system in programs.versions.keys() {
                let name = format!("{system}-{transport}-{}", number + 1).to_lowercase();
                let dir = RunDir::create(dir.path().join(name), options.keep)?;
                sides.push((system, programs.start(system, options, transport, dir).await?));
            }
            // Who comes second meets what the first has left for the disk to do.
            if number % 2 == 1 {
                sides.reverse();
            }
            measured.take(round, sides).await?;
            nix::unistd::sync();
            sleep(BETWEEN_ROUNDS).await;
        }
    }
    measured.progress.finish();
    println!("{}", measured.report.text());
    options
        .json
        .as_deref()
        .map_or(Ok(()), |path| measured.report.write_json(path))
}

/// One round with one transport.
#[derive(Debug, Clone, Copy)]
struct Round {
    transport: Transport,
    /// From 0.
    number: u32,
}

/// The running members of one of the systems.
enum Side {
    Quorate(Box<Cluster<Quorate>>),
    Etcd(Box<Cluster<Etcd>>),
}

impl Side {
    async fn load(&self, level: Level, options: &Options, turns: &mut Turns) -> Result<()> {
        let warmup = Duration::from_secs_f64(options.warmup);
        let seconds = Duration::from_secs_f64(options.seconds) / options.turns;
        match self {
            Self::Quorate(cluster) => load::run(cluster, level, warmup, seconds, turns).await,
            Self::Etcd(cluster) => load::run(cluster, level, warmup, seconds, turns).await,
        }
    }

    async fn fail_over(&mut self) -> Result<Duration> {
        match self {
            Self::Quorate(cluster) => failover::run(cluster).await,
            Self::Etcd(cluster) => failover::run(cluster).await,
        }
    }

    async fn end(self) -> Result<()> {
        match self {
            Self::Quorate(cluster) => cluster.end().await,
            Self::Etcd(cluster) => cluster.end().await,
        }
    }
}

/// Starts three members, and writes every key once.
async fn filled<T: Target>(target: T, dir: RunDir) -> Result<Box<Cluster<T>>> {
    let cluster = Cluster::start(target, dir).await?;
    load::fill(&cluster).await?;
    Ok(Box::new(cluster))
}

/// What has been measured so far.
struct Measured<'a> {
    options: &'a Options,
    report: Report,
    progress: Progress,
}

impl Measured<'_> {
    /// Takes the sides through every measure in turn, and ends them.
    async fn take(&mut self, round: Round, mut sides: Vec<(System, Side)>) -> Result<()> {
        let (options, transport) = (self.options, round.transport);
        let at = format!("round {}/{}, {transport}", round.number + 1, options.rounds);
        for level in options.levels() {
            let mut seen: Vec<_> = sides.iter().map(|side| (side, Turns::default())).collect();
            for _ in 0..options.turns {
                for ((system, side), turns) in &mut seen {
                    self.progress.doing(format!("{at}, {system}: {level}"));
                    let turn = side.load(level, options, turns).await;
                    turn.with_context(|| format!("{at}, {system}: {level}"))?;
                }
            }
            for (&(system, _), turns) in seen {
                let figures = turns.result();
                self.progress
                    .done(&format!("{at}, {system}: {level}: {}", report::line(&figures)));
                self.report.add_level(transport, level, system, figures);
            }
        }
        let kills = options.kills_in_round(round.number);
        for kill in 1..=kills {
            for (system, side) in &mut sides {
                let doing = format!("{at}, {system}: leader killed");
                self.progress.doing(format!("{doing}, {kill}/{kills}"));
                let took = side.fail_over().await.context(doing.clone())?;
                self.progress
                    .done(&format!("{doing}, next write after {} ms", took.as_millis()));
                self.report.add_failover(transport, *system, took);
            }
        }
        for (_, side) in sides {
            side.end().await?;
        }
        Ok(())
    }
}

fn steps(options: &Options, programs: &Programs) -> u64 {
    let kills: u32 = (0..options.rounds)
        .map(|round| options.kills_in_round(round))
        .sum();
    let levels = options.levels().len() as u64 * u64::from(options.rounds);
    let turns_of_each = (programs.versions.len() * options.transports().len()) as u64;
    turns_of_each * (levels + u64::from(kills))
}

/// The programs to be measured.
struct Programs {
    quorate: PathBuf,
    /// What those that are measured say of themselves, and how they are spoken to, in the order of their turns.
    versions: BTreeMap<System, String>,
}

impl Programs {
    async fn find(options: &Options) -> Result<Self> {
        let quorate = options.quorate.clone().unwrap_or_else(beside_us);
        let mut versions = BTreeMap::new();
        if !options.peer_alone {
            let spoken = described(&quorate, options.quorate_connections).await?;
            versions.insert(System::Quorate, spoken);
        }
        if let Some(baseline) = &options.baseline {
            let spoken = described(baseline, options.quorate_connections).await?;
            versions.insert(System::Baseline, format!("the baseline, {spoken}"));
        } else if options.peer == Peer::Etcd {
            match version(&options.etcd).await {
                Ok(version) => {
                    let spoken = format!("{version} (gRPC connections: {})", options.etcd_connections);
                    versions.insert(System::Etcd, spoken);
                }
                Err(_) => eprintln!(
                    "{} does not run, so only Quorate is measured; on Debian `make tools ARGS=bench` \
                     fetches it, elsewhere give its path with --etcd",
                    options.etcd.display()
                ),
            }
        }
        if versions.is_empty() {
            bail!("there is nothing to measure");
        }
        Ok(Self { quorate, versions })
    }

    async fn start(
        &self,
        system: System,
        options: &Options,
        transport: Transport,
        dir: RunDir,
    ) -> Result<Side> {
        let binary = match (system, &options.baseline) {
            (System::Etcd, _) => {
                let etcd = Etcd::prepare(&options.etcd, dir.path(), transport, options.etcd_connections)?;
                return filled(etcd, dir).await.map(Side::Etcd);
            }
            (System::Baseline, Some(baseline)) => baseline,
            _ => &self.quorate,
        };
        let managers = Quorate::prepare(binary, dir.path(), transport, options.quorate_connections).await?;
        filled(managers, dir).await.map(Side::Quorate)
    }
}

/// What a quorate binary says of itself, and how it is spoken to.
async fn described(binary: &Path, sharing: Sharing) -> Result<String> {
    let version = version(binary).await.with_context(|| {
        format!(
            "{} does not run: `cargo build --release` makes it",
            binary.display()
        )
    })?;
    let http = if sharing == Sharing::Each {
        "HTTP/1.1"
    } else {
        "HTTP/2"
    };
    Ok(format!("{version} ({http} connections: {sharing})"))
}

/// The `quorate` binary that a build puts beside this one.
pub fn beside_us() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    own.parent().unwrap_or(Path::new("")).join("quorate")
}

/// The absolute path and the version of the `quorate` binary: the given one, or else the one beside this program.
///
/// # Errors
/// It does not run.
pub async fn locate(given: Option<&Path>) -> Result<(PathBuf, String)> {
    let binary = given.map_or_else(beside_us, Path::to_owned);
    let missing = || format!("{} does not run: build it with `make build`", binary.display());
    let version = version(&binary).await.with_context(missing)?;
    Ok((binary.canonicalize().with_context(missing)?, version))
}

/// The first line of `binary --version`.
///
/// # Errors
/// It does not run.
pub async fn version(binary: &Path) -> Result<String> {
    let output = Command::new(binary)
        .arg("--version")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("it cannot be started")?;
    if !output.status.success() {
        bail!("--version ended with {}", output.status);
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text
        .lines()
        .next()
        .unwrap_or_default()
        .trim()
        .replace("Version: ", ""))
}
