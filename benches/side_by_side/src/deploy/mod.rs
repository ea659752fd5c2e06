//! Measures `quorate deploy`, large bundles and state directories, with real managers, a real runner and the real command.
//!
//! Dependencies and images are left out, because their cost is that of `uv` and of the container engine. A state directory is
//! saved and restored as a whole here; [`crate::files`] measures incremental saves.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | managers, the runner, the command line and memory samples |
//! | `relay` | counts the bytes that are sent to a manager |
//! | `reference` | `tar`, `zstd` and three synced copies |
//! | `measure`, `crowd` | the measurements |
//! | `restarts` | a command of its own: restarts, wakes, moves and deploys beside many files |

mod crowd;
mod measure;
mod options;
mod reference;
mod relay;
pub mod restarts;
mod stage;

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;

use self::{options::Measurement, stage::Stage};
pub use self::{options::Options, relay::Relay};
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
};

/// Runs the chosen measurements and prints their table. After a failure, the table has the earlier ones.
///
/// # Errors
/// A program does not start, a command fails, or an agent does not get the expected files. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "deploy", options.keep)?;
    let (machine, mut figures) = (Machine::look(dir.path())?, Vec::new());
    let measured = measure_all(options, &binary, dir.path(), &mut figures).await;
    println!(
        "{}",
        figure::table(&version, &machine, "median (range)", &figures)
    );
    if let Some(path) = &options.json {
        let report = json!({"version": version, "machine": machine, "figures": figures});
        figure::write_json(path, &report)?;
    }
    measured
}

async fn measure_all(options: &Options, binary: &Path, dir: &Path, figures: &mut Vec<Figure>) -> Result<()> {
    for measurement in &options.only {
        let name = format!("{measurement:?}").to_lowercase();
        eprintln!("measuring {name}");
        let dir = RunDir::create(dir.join(&name), options.keep)?;
        let measured = match measurement {
            Measurement::Latency => {
                on_stage(binary, dir, async |stage| {
                    measure::latency(stage, options.rounds).await
                })
                .await
            }
            Measurement::Bundle => {
                beside_reference(options, binary, dir, options.bundle_mib, measure::bundle).await
            }
            Measurement::State => {
                beside_reference(options, binary, dir, options.state_mib, measure::state).await
            }
            Measurement::Crowd => crowd::run(binary, dir, options).await,
        };
        figures.extend(measured.with_context(|| format!("the measurement `{name}` failed"))?);
    }
    Ok(())
}

/// Alternates between the reference and `measure`, which gets a new cluster, `mib` and the reference's seconds in each round.
async fn beside_reference(
    options: &Options,
    binary: &Path,
    dir: RunDir,
    mib: u64,
    measure: impl AsyncFn(&Stage, u64, f64) -> Result<Vec<Figure>>,
) -> Result<Vec<Figure>> {
    let mut figures: Vec<Figure> = Vec::new();
    for round in 0..options.large_rounds {
        // No cluster or relay is running, so this may block.
        let seconds = reference::seconds(&dir.path().join("reference"), mib, &options.zstd)?;
        let data = RunDir::create(dir.path().join(round.to_string()), options.keep)?;
        let stage = Stage::start(binary, data).await?;
        let measured = measure(&stage, mib, seconds).await?;
        stage.end().await?;
        if figures.is_empty() {
            figures = measured;
        } else {
            for (figure, next) in figures.iter_mut().zip(measured) {
                figure.values.extend(next.values);
            }
        }
    }
    Ok(figures)
}

async fn on_stage(
    binary: &Path,
    dir: RunDir,
    measure: impl AsyncFnOnce(&Stage) -> Result<Vec<Figure>>,
) -> Result<Vec<Figure>> {
    let stage = Stage::start(binary, dir).await?;
    let figures = measure(&stage).await?;
    stage.end().await?;
    Ok(figures)
}
