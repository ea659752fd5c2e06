//! Measures deploys, the memory of tasks and failover, beside Nomad.
//!
//! Both systems run the same shell script, whose first action is to read the clock. A deploy lasts from before its request until
//! that time, so neither system's status reports affect it.

mod servers;
mod worker;

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use serde_json::json;
use tokio::time::sleep;

pub use self::servers::locate;
use self::{servers::Nomad, worker::Worker};
use crate::{
    cluster::{Cluster, RunDir, Target},
    failover, family,
    figure::{self, Figure},
    hub::{Containers, SENDING},
    machine::Machine,
    round,
};

/// Deploys, the memory of tasks and failover, beside Nomad
///
/// Quorate runs three managers, and places all agents on one runner. Nomad runs three servers and one client with the raw_exec
/// driver, with its default timeouts and log collection. The systems run one after the other, each on fresh data.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rounds; the table shows the medians of all their samples
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Deploys of one replica in each round
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    deploys: u32,
    /// Replicas of the large deploy
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=1000))]
    replicas: u32,
    /// Times the leader is killed in each round
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=100))]
    kills: u32,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    quorate: Option<PathBuf>,
    /// The nomad binary
    #[arg(long, value_name = "BIN", default_value = "target/nomad/bin/nomad")]
    nomad: PathBuf,
    /// Where the clusters' data is kept during the run
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The pause after a deploy, in which the system finishes its status reports.
const SETTLE: Duration = Duration::from_millis(500);

/// The part of a system that runs tasks.
trait Scheduler {
    /// Deploys a task with so many replicas, and returns the time at which the last process started.
    async fn run(&self, name: &str, replicas: usize) -> Result<SystemTime>;

    /// The process that starts the tasks.
    fn pid(&self) -> i32;
}

impl Scheduler for Containers {
    async fn run(&self, name: &str, replicas: usize) -> Result<SystemTime> {
        self.submit(name, SENDING, json!({"replicas": replicas})).await?;
        let mut last = SystemTime::UNIX_EPOCH;
        for replica in 1..=replicas {
            last = last.max(self.started(name, replica).await?.started);
        }
        Ok(last)
    }

    fn pid(&self) -> i32 {
        self.runners[0].process().pid()
    }
}

/// The samples of one system.
struct Samples {
    one: Figure,
    many: Figure,
    memory: Figure,
    failover: Figure,
}

impl Samples {
    fn new(system: &str, replicas: u32) -> Self {
        let figure = |what: &str, unit| Figure::new(format!("{system}: {what}"), unit, None);
        Self {
            one: figure("deploy → running, 1 replica", "ms"),
            many: figure(&format!("deploy → running, {replicas} replicas"), "ms"),
            memory: figure("memory per task", "MiB"),
            failover: figure("leader killed → next write", "ms"),
        }
    }

    async fn deploy(&mut self, scheduler: &impl Scheduler, options: &Options) -> Result<()> {
        let timed = async |name: &str, replicas| -> Result<f64> {
            let began = SystemTime::now();
            let took = scheduler.run(name, replicas).await?.duration_since(began);
            sleep(SETTLE).await;
            Ok(took.context("the clock went back")?.as_secs_f64() * 1e3)
        };
        timed("warm-up", 1).await?;
        for number in 0..options.deploys {
            self.one.values.push(timed(&format!("one-{number}"), 1).await?);
        }
        let before = family::overhead(scheduler.pid());
        self.many
            .values
            .push(timed("many", options.replicas as usize).await?);
        sleep(4 * SETTLE).await;
        let added = family::overhead(scheduler.pid()).saturating_sub(before) as f64;
        self.memory
            .values
            .push(added / f64::from(options.replicas) / f64::from(1 << 20));
        Ok(())
    }

    async fn kill_leaders<T: Target>(&mut self, cluster: &mut Cluster<T>, options: &Options) -> Result<()> {
        for _ in 0..options.kills {
            self.failover
                .values
                .push(failover::run(cluster).await?.as_secs_f64() * 1e3);
        }
        Ok(())
    }

    fn into_figures(self) -> [Figure; 4] {
        [self.one, self.many, self.memory, self.failover]
    }
}

/// Freezes the client that runs a task, and returns the time until the task has started on another one.
///
/// # Errors
/// A program does not start, or the task does not move.
pub async fn lose_machine(binary: &Path, dir: RunDir) -> Result<Duration> {
    let path = dir.path().to_owned();
    let cluster = Cluster::start(Nomad::prepare(binary, &path)?, dir).await?;
    let first = Worker::start(&cluster.target, &path, 0).await?;
    first.run("site", 1).await?;
    let second = Worker::start(&cluster.target, &path, 1).await?;
    // A job is rescheduled differently while its deployment is unfinished, which takes 10 s.
    sleep(Duration::from_secs(12)).await;
    let (began, frozen) = (SystemTime::now(), family::freeze(first.pid()));
    let took = second.started("site", 1).await?.duration_since(began);
    drop((frozen, first, second));
    cluster.end().await?;
    took.context("the clock went back")
}

/// Runs the measurement and prints its table.
///
/// # Errors
/// A program does not start, or a deploy fails.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let (nomad, nomad_version) = locate(&options.nomad).await?;
    let dir = RunDir::of_this_run(&options.dir, "nomad", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let [mut ours, mut theirs] = ["Quorate", "Nomad"].map(|system| Samples::new(system, options.replicas));
    for round in 1..=options.rounds {
        let dir_of = |system| RunDir::create(dir.path().join(format!("{system}-{round}")), options.keep);

        eprintln!("round {round} of {}: Quorate", options.rounds);
        let mut containers = Containers::start(&binary, dir_of("quorate")?).await?;
        ours.kill_leaders(&mut containers.cluster, options).await?;
        ours.deploy(&containers, options).await?;
        containers.end().await?;

        eprintln!("round {round} of {}: Nomad", options.rounds);
        let dir = dir_of("nomad")?;
        let path = dir.path().to_owned();
        let mut cluster = Cluster::start(Nomad::prepare(&nomad, &path)?, dir).await?;
        theirs.kill_leaders(&mut cluster, options).await?;
        theirs
            .deploy(&Worker::start(&cluster.target, &path, 0).await?, options)
            .await?;
        cluster.end().await?;
    }
    let mut figures = Vec::new();
    for (ours, theirs) in ours.into_figures().into_iter().zip(theirs.into_figures()) {
        let ratio =
            Figure::new("ratio, in Quorate's favour", "x", None).with(theirs.median() / ours.median());
        figures.extend([ours, theirs, ratio]);
    }
    let version = format!("{version} and {nomad_version}");
    println!(
        "{}",
        figure::table(&version, &machine, "median (range)", &figures)
    );
    match &options.json {
        Some(path) => figure::write_json(
            path,
            &json!({"version": version, "machine": machine, "figures": figures}),
        ),
        None => Ok(()),
    }
}
