//! Measures what callers of the gateway see when a machine dies, during planned changes, and when the quorum is lost.

mod callers;
mod changes;
mod stage;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use clap::{Args, ValueEnum, value_parser};
use futures::future::try_join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::{
    callers::Calls,
    changes::Change,
    stage::{CHAT, EXCLUSIVE, SITE, Stage},
};
use crate::{
    cluster::RunDir,
    family,
    figure::{self, Figure},
    hub::until,
    machine::Machine,
    nomad, round,
};

/// What callers see when a machine dies (beside Nomad), during planned changes, and when the quorum is lost
///
/// Three managers and two runners have their default settings. Each call goes to the next gateway whose `/_healthz` succeeds, and is
/// never repeated. A machine dies when its runner or Nomad client and all their processes get SIGSTOP, so no connection is closed.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rows, separated by commas
    #[arg(long, value_name = "ROW", value_enum, value_delimiter = ',', default_values_t = Row::value_variants().to_vec())]
    only: Vec<Row>,
    /// Times that a machine dies, each in a new cluster
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The duration of each response during the planned changes
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u32).range(1..=100))]
    response_seconds: u32,
    /// The time without a quorum
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u32).range(1..=3600))]
    outage_seconds: u32,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    quorate: Option<PathBuf>,
    /// The nomad binary
    #[arg(long, value_name = "BIN", default_value = "target/nomad/bin/nomad")]
    nomad: PathBuf,
    /// Measure only Quorate
    #[arg(long)]
    without_nomad: bool,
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

/// The available measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// A machine dies
    Machine,
    /// Rolling restarts of the managers and of the workers, an update and a scale-down, during long responses
    Changes,
    /// The quorum is lost
    Quorum,
}

/// The time between two short calls.
const PERIOD: Duration = Duration::from_millis(100);

/// Freezes the first machine. Returns the time until its exclusive agent responds again, and the calls to the other agent meanwhile.
async fn lose_machine(stage: Stage) -> Result<(Duration, Calls)> {
    let (began, frozen) = (Instant::now(), family::freeze(stage.runners[0].process().pid()));
    let mut took = Duration::ZERO;
    let failover = until("the failover", async || {
        // A call to the frozen replica would delay the next attempt.
        tokio::time::timeout(2 * PERIOD, stage.gateways.call(EXCLUSIVE, 0, 0)).await??;
        took = began.elapsed();
        Ok(())
    });
    let calls = stage.gateways.call_during((&[SITE], 0), PERIOD, failover).await?;
    drop(frozen);
    stage.end().await?;
    Ok((took, calls))
}

async fn lose_machines(
    binary: &Path,
    nomad: Option<&Path>,
    rounds: u32,
    dir_of: impl Fn(&str) -> Result<RunDir>,
) -> Result<Vec<Figure>> {
    let mut ours = Figure::new(
        "a machine dies: its exclusive agent responds elsewhere",
        "s",
        Some(12.0),
    );
    let mut theirs = Figure::new("a machine dies: Nomad starts its task elsewhere", "s", None);
    let mut failed = Figure::new("a machine dies, two replicas: failed calls", "", Some(0.0));
    let mut slowest = Figure::new("a machine dies, two replicas: slowest call", "s", None);
    for round in 1..=rounds {
        let (took, calls) =
            lose_machine(Stage::start(binary, dir_of(&format!("quorate-{round}"))?).await?).await?;
        ours.values.push(took.as_secs_f64());
        failed.values.push(calls.errors.len() as f64);
        slowest.values.push(calls.slowest().as_secs_f64());
        if let Some(nomad) = nomad {
            let took = nomad::lose_machine(nomad, dir_of(&format!("nomad-{round}"))?).await?;
            theirs.values.push(took.as_secs_f64());
        }
    }
    let ratio =
        Figure::at_least("ratio, in Quorate's favour", "x", 2.0).with(theirs.median() / ours.median());
    let mut figures = vec![ours];
    if nomad.is_some() {
        figures.extend([theirs, ratio]);
    }
    figures.extend([failed, slowest]);
    Ok(figures)
}

/// Each change has a cluster of its own. They run at the same time, because they mostly wait and no time is measured.
async fn make_changes(
    binary: &Path,
    seconds: u32,
    dir_of: impl Fn(&str) -> Result<RunDir>,
) -> Result<Vec<Figure>> {
    let mut stages = Vec::new();
    for change in Change::ALL {
        let stage = Stage::start(binary, dir_of(&format!("{change:?}").to_lowercase())?).await?;
        stage.deploy(CHAT).await?;
        stages.push((change, stage));
    }
    let figures = try_join_all(
        stages
            .iter_mut()
            .map(|(change, stage)| change.measure(stage, seconds)),
    )
    .await?;
    for (_, stage) in stages {
        stage.end().await?;
    }
    Ok(figures.into_iter().flatten().collect())
}

/// Kills the two managers at which the runners started.
async fn lose_quorum(stage: &mut Stage, seconds: u32) -> Result<[Figure; 3]> {
    let work = async {
        stage.cluster.kill(0).await?;
        stage.cluster.kill(1).await?;
        sleep(Duration::from_secs(seconds.into())).await;
        Ok(())
    };
    let calls = stage.gateways.call_during((&[SITE], 0), PERIOD, work).await?;
    let what = format!("no quorum for {seconds} s");
    Ok([
        Figure::new(format!("{what}: calls"), "", None).with(calls.count() as f64),
        Figure::new(format!("{what}: failed calls"), "", None).with(calls.errors.len() as f64),
        Figure::new(format!("{what}: longest time without a response"), "s", Some(5.0))
            .with(calls.longest_gap().as_secs_f64()),
    ])
}

/// Runs the measurement and prints its table.
///
/// # Errors
/// A program does not start, or an agent does not move. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, mut version) = round::locate(options.quorate.as_deref()).await?;
    let peer = if options.without_nomad || !options.only.contains(&Row::Machine) {
        None
    } else {
        let (nomad, nomad_version) = nomad::locate(&options.nomad).await?;
        version = format!("{version} and {nomad_version}");
        Some(nomad)
    };
    let dir = RunDir::of_this_run(&options.dir, "outages", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let dir_of = |name: &str| {
        eprintln!("{name}");
        RunDir::create(dir.path().join(name), options.keep)
    };
    let mut figures = Vec::new();
    for row in &options.only {
        match row {
            Row::Machine => {
                figures.extend(lose_machines(&binary, peer.as_deref(), options.rounds, dir_of).await?)
            }
            Row::Changes => figures.extend(make_changes(&binary, options.response_seconds, dir_of).await?),
            Row::Quorum => {
                let mut stage = Stage::start(&binary, dir_of("quorum")?).await?;
                figures.extend(lose_quorum(&mut stage, options.outage_seconds).await?);
                stage.end().await?;
            }
        }
    }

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
