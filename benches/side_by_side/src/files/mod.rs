//! Measures incremental saves of state directories, with real managers and runners at their default settings.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | managers, runners and agents, and the loss of a machine |
//! | `lag` | the time from a write until a save has it |
//! | `data` | incompressible files |
//! | `sqlite`, `litestream` | lag, lost writes and throughput of `sqlite_writer.py` |
//! | `sync` | lost writes, and the cost of a rollback journal, with and without `sync`, with `sqlite_server.py` |
//! | `change` | a small change in a large directory, beside restic |
//! | `postgres`, `crowd`, `failover` | the other measurements |

mod change;
mod crowd;
mod data;
mod failover;
mod lag;
mod litestream;
mod options;
mod postgres;
mod sqlite;
mod stage;
mod sync;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::process::Command;

pub use self::options::Options;
use self::options::Part;
pub use self::{
    data::random_mib,
    postgres::Postgres,
    stage::{PATH, Stage},
};
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
};

/// The settings and the directory that all parts share.
struct Run<'a> {
    options: &'a Options,
    binary: PathBuf,
    dir: RunDir,
}

/// Runs the chosen parts and prints their table. A failed part does not stop the others.
///
/// # Errors
/// A program does not start, a save does not arrive, or a restore is wrong. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "files", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let (run, mut figures, mut failed) = (Run { options, binary, dir }, Vec::new(), Vec::new());
    for &part in &options.only {
        let name = format!("{part:?}").to_lowercase();
        eprintln!("measuring {name}");
        match Box::pin(run.measure(part)).await {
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
        figure::write_json(
            path,
            &json!({"version": version, "machine": machine, "figures": figures}),
        )?;
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

impl Run<'_> {
    async fn measure(&self, part: Part) -> Result<Vec<Figure>> {
        let options = self.options;
        match part {
            Part::Lag => self.rounds(async |round| sqlite::lag(self, round).await).await,
            Part::Throughput => {
                self.rounds(async |round| sqlite::throughput(self, round).await)
                    .await
            }
            Part::Sync => self.rounds(async |round| sync::measure(self, round).await).await,
            Part::Tree => change::tree(self, options.tree_mib).await,
            Part::File => change::file(self, options.file_mib).await,
            Part::Postgres => {
                self.rounds(async |round| postgres::measure(self, round).await)
                    .await
            }
            Part::Crowd => crowd::measure(self).await,
            Part::Failover => {
                self.rounds(async |round| failover::measure(self, round).await)
                    .await
            }
        }
    }

    /// Repeats `measure`, which must return the same figures in each round, and merges their values.
    async fn rounds(&self, mut measure: impl AsyncFnMut(u32) -> Result<Vec<Figure>>) -> Result<Vec<Figure>> {
        let mut figures = measure(1).await?;
        for round in 2..=self.options.rounds {
            for (figure, next) in figures.iter_mut().zip(measure(round).await?) {
                figure.values.extend(next.values);
            }
        }
        Ok(figures)
    }

    fn subdirectory(&self, name: &str) -> Result<RunDir> {
        RunDir::create(self.dir.path().join(name), self.options.keep)
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub async fn output_of(command: &mut Command) -> Result<String> {
    let program = command.as_std().get_program().display().to_string();
    let output = command.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("cannot run {program}"))?;
    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// Whether a peer is installed. Prints a note if it is not.
async fn has_peer(program: &Path) -> bool {
    let version = output_of(Command::new(program).arg("version")).await;
    if let Err(error) = &version {
        eprintln!("no comparison: {error:#}; `make tools ARGS=bench` installs it");
    }
    version.is_ok()
}
