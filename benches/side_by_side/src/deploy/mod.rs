//! Measures `quorate deploy`, large bundles and state directories, with real managers, a real runner and the real command.
//!
//! Dependencies and images are left out, because their cost is that of `uv` and of the container engine.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | managers, the runner, the command line and memory samples |
//! | `relay` | counts the bytes that are sent to a manager |
//! | `measure` | the measurements |

mod measure;
mod options;
mod relay;
mod stage;

use std::{fs, path::Path};

use anyhow::{Context, Result};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use serde::Serialize;
use serde_json::json;

pub use self::options::Options;
use self::{options::Measurement, stage::Stage};
use crate::{
    cluster::RunDir,
    machine::Machine,
    round,
    spread::{Spread, short},
};

/// A row of the table.
#[derive(Debug, Serialize)]
struct Figure {
    name: String,
    unit: &'static str,
    /// The largest median that meets the goal, if there is one.
    goal: Option<f64>,
    /// One for each round.
    values: Vec<f64>,
}

impl Figure {
    fn new(name: impl Into<String>, unit: &'static str, goal: Option<f64>) -> Self {
        Self {
            name: name.into(),
            unit,
            goal,
            values: Vec::new(),
        }
    }

    fn with(mut self, value: f64) -> Self {
        self.values.push(value);
        self
    }

    fn cells(&self) -> Option<[String; 3]> {
        let (spread, unit) = (Spread::of(self.values.clone())?, format!(" {}", self.unit));
        let unit = unit.trim_end();
        let value = match self.values.len() {
            1 => format!("{}{unit}", short(spread.median)),
            _ => spread.text(short, unit),
        };
        let goal = self.goal.map(|goal| {
            let verdict = if spread.median <= goal { "met" } else { "MISSED" };
            format!("{goal}{unit}: {verdict}")
        });
        Some([self.name.clone(), value, goal.unwrap_or_default()])
    }
}

/// Runs the chosen measurements and prints their table. After a failure, the table has the earlier ones.
///
/// # Errors
/// A program does not start, a command fails, or an agent does not get the expected files. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate::security::install_crypto();
    let binary = options.quorate.clone().unwrap_or_else(round::beside_us);
    let missing = || format!("{} does not run: build it with `make build`", binary.display());
    let version = round::version(&binary).await.with_context(missing)?;
    let binary = binary.canonicalize().with_context(missing)?;
    let dir = RunDir::of_this_run(&options.dir, "deploy", options.keep)?;
    let (machine, mut figures) = (Machine::look(dir.path())?, Vec::new());
    let measured = measure_all(options, &binary, dir.path(), &mut figures).await;
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header(["what", "median (range)", "goal"]);
    table.add_rows(figures.iter().filter_map(Figure::cells));
    println!(
        "{version}; {} cores, Linux {}, fdatasync {:.2} ms\n\n{table}",
        machine.cores, machine.kernel, machine.fdatasync_p50_ms
    );
    if let Some(path) = &options.json {
        let report = json!({"version": version, "machine": machine, "figures": figures});
        fs::write(path, format!("{report:#}\n"))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    measured
}

async fn measure_all(options: &Options, binary: &Path, dir: &Path, figures: &mut Vec<Figure>) -> Result<()> {
    for measurement in &options.only {
        let name = format!("{measurement:?}").to_lowercase();
        eprintln!("measuring {name}");
        let stage = Stage::start(binary, RunDir::create(dir.join(&name), options.keep)?).await?;
        let measured = match measurement {
            Measurement::Latency => measure::latency(&stage, options.rounds).await,
            Measurement::Bundle => measure::bundle(&stage, options.bundle_mib).await,
            Measurement::State => measure::state(&stage, options.state_mib).await,
            Measurement::Sqlite => measure::sqlite(&stage, options.sqlite_mib, &options.python).await,
        };
        figures.extend(measured.with_context(|| format!("the measurement `{name}` failed"))?);
        stage.end().await?;
    }
    Ok(())
}
