//! Measures what `sync` costs with default settings, beside dqlite, PostgreSQL, nginx and `--sync=false`.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | managers, a runner, and `sync_server.py` as an agent or behind nginx |
//! | `load` | callers, and the turns of the sides |
//! | `peers` | clusters of dqlite and PostgreSQL |
//! | `requests` | small writes, reads and appends |
//! | `transfers` | downloads and uploads |
//! | `pgbench`, `idle` | PostgreSQL as an agent, and a runner with idle agents |
//! | `memory` | the soak |

mod idle;
mod load;
mod memory;
mod options;
mod peers;
mod pgbench;
mod requests;
mod stage;
mod transfers;

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::json;

pub use self::{load::closed_loop, options::Options};
use self::{options::Row, stage::Stage};
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
};

/// Measures the chosen rows and prints their table. A failed row does not stop the others.
///
/// # Errors
/// A program does not start, a call fails, or an acknowledged write is missing. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (original, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "sync", options.keep)?;
    // A build may replace the original during a long run.
    let binary = dir.path().join("quorate");
    fs::copy(&original, &binary).with_context(|| format!("cannot copy {}", original.display()))?;
    let machine = Machine::look(dir.path())?;
    let mut figures = Vec::new();
    let mut failed = Vec::new();
    for &row in &options.only {
        let name = format!("{row:?}").to_lowercase();
        eprintln!("measuring {name}");
        let data = RunDir::create(dir.path().join(&name), options.keep)?;
        match Box::pin(measure(options, &binary, data, row)).await {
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
    ensure!(failed.is_empty(), "these rows failed: {}", failed.join(", "));
    Ok(())
}

async fn measure(options: &Options, binary: &Path, data: RunDir, row: Row) -> Result<Vec<Figure>> {
    let mut stage = Stage::start(options, binary, data).await?;
    let figures = match row {
        Row::Write => requests::one_writer(&stage).await?,
        Row::Writers => requests::many_writers(&stage).await?,
        Row::Read => requests::read(&stage).await?,
        Row::Connect => requests::connect(&stage).await?,
        Row::Mapping => requests::mapping(&stage).await?,
        Row::Append => requests::append(&stage).await?,
        Row::Pgbench => pgbench::measure(&stage).await?,
        Row::Download => transfers::download(&stage).await?,
        Row::Upload => transfers::upload(&stage).await?,
        Row::Idle => idle::measure(&stage).await?,
        Row::Memory => memory::soak(&mut stage).await?,
    };
    stage.base.end().await?;
    Ok(figures)
}
