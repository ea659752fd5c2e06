//! Measures what a replica's files cost in a restart, a wake, a move and a deploy, as its callers see it.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | managers, runners, the command line and the agents of `server.py` |
//! | `site` | the caller, and the server without Quorate |
//! | `replace` | restarts, wakes and moves |
//! | `commands` | a deploy beside rsync, and a job's output |

mod commands;
mod options;
mod replace;
mod site;
mod stage;

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;

pub use self::options::Options;
use self::{options::Part, stage::Stage};
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
};

/// Runs the chosen parts and prints their table. A failed part does not stop the others.
///
/// # Errors
/// A program does not start, a command fails, or files or output are missing. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "restarts", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let mut figures = Vec::new();
    let mut failed = Vec::new();
    for &part in &options.only {
        let name = format!("{part:?}").to_lowercase();
        eprintln!("measuring {name}");
        let data = RunDir::create(dir.path().join(&name), options.keep)?;
        match Box::pin(measure(options, &binary, data, part)).await {
            Ok(measured) => figures.extend(measured),
            Err(error) => {
                eprintln!("{name} failed: {error:#}");
                failed.push(name);
            }
        }
    }
    println!(
        "{}",
        figure::table(&version, &machine, "median (range)", &figures)
    );
    if let Some(path) = &options.json {
        let report = json!({"version": version, "machine": machine, "figures": figures});
        figure::write_json(path, &report)?;
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

async fn measure(options: &Options, binary: &Path, data: RunDir, part: Part) -> Result<Vec<Figure>> {
    let stage = Stage::start(options, binary, data).await?;
    let figures = match part {
        Part::Restart => replace::restart(&stage).await?,
        Part::Wake => replace::wake(&stage).await?,
        Part::Move => replace::migrate(&stage).await?,
        Part::Deploy => commands::deploy(&stage).await?,
        Part::Job => commands::job(&stage).await?,
    };
    stage.end().await?;
    Ok(figures)
}

/// Repeats `measure`, which must return the same figures in each round, and merges their values.
async fn rounds(
    options: &Options,
    mut measure: impl AsyncFnMut(u32) -> Result<Vec<Figure>>,
) -> Result<Vec<Figure>> {
    let mut figures = measure(1).await?;
    for round in 2..=options.rounds {
        for (figure, next) in figures.iter_mut().zip(measure(round).await?) {
            figure.values.extend(next.values);
        }
    }
    Ok(figures)
}

/// A time of one round, in seconds, with an optional goal.
fn seconds(name: impl Into<String>, goal: Option<f64>, value: f64) -> Figure {
    Figure::new(name, "s", goal).with(value)
}
