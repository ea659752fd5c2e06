//! Messages between the agents of two containers over three managers, and JetStream beside them.
//!
//! Each round has a turn of Quorate and one of each JetStream, on fresh data and never at once. The managers, the runners
//! and the agents are processes as anybody runs them. The agents only sleep: this program makes their calls, on their own
//! sockets and with their own tokens. So the path of a message is the real one, and one clock times both of its ends.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags, and the rows they choose |
//! | `containers`, `stage`, `agent` | managers and runners; the agents of this measurement; the calls of an agent |
//! | `jetstream` | three `nats-server`, a stream and its consumer |
//! | `flow` | a window of messages in flight, the same for both systems |
//! | `request`, `fan_out`, `deploy` | the measures that only Quorate has |
//! | `report` | medians over rounds, the table, the JSON file |

mod agent;
mod containers;
mod deploy;
mod fan_out;
pub mod flow;
mod jetstream;
mod options;
mod report;
mod request;
mod stage;

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use tokio::time::sleep;

pub use self::{
    agent::{Agent, Connection, RECEIVER},
    containers::{Containers, RECEIVING, Runner, SENDING, ask},
    options::{Options, count},
    report::Figures,
};
use self::{
    jetstream::JetStream,
    options::{Measure, Row},
    report::{Report, Side},
    stage::Stage,
};
use crate::{cluster::RunDir, machine::Machine, progress::Progress, round};

/// How long anything that is waited for may take, with a debug build on a slow machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Between two looks at something that is waited for.
const LOOK: Duration = Duration::from_millis(50);

/// Measures everything that was chosen and prints the table; where something fails, of what came before.
///
/// # Errors
/// A program does not start or does not serve, a call is refused, or a message does not arrive.
pub async fn run(options: &Options) -> Result<()> {
    options.check()?;
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let mut versions = vec![version];
    let mut sides = vec![Side::Quorate];
    if let Some(version) = nats_version(options).await {
        versions.push(version);
        sides.extend([Side::Synced, Side::Unsynced]);
    }
    let dir = RunDir::of_this_run(&options.dir, "hub", options.keep)?;
    let steps: usize = sides.iter().map(|side| options.rows_of(*side).len()).sum();
    let mut run = Run {
        options,
        binary: &binary,
        report: Report::new(options, Machine::look(dir.path())?, versions),
        progress: Progress::new(steps as u64 * u64::from(options.rounds)),
    };
    let measured = run.rounds(&sides, dir.path()).await;
    run.progress.finish();
    println!("{}", run.report.text());
    if let Some(path) = &options.json {
        run.report.write_json(path)?;
    }
    measured
}

/// None where JetStream is not measured.
async fn nats_version(options: &Options) -> Option<String> {
    if options.rows_of(Side::Synced).is_empty() {
        return None;
    }
    let version = round::version(&options.nats).await.ok();
    if version.is_none() {
        let nats = options.nats.display();
        eprintln!(
            "{nats} does not run, so only Quorate is measured: run `make tools ARGS=bench`, or give --nats"
        );
    }
    version
}

struct Run<'a> {
    options: &'a Options,
    binary: &'a Path,
    report: Report<'a>,
    progress: Progress,
}

impl Run<'_> {
    async fn rounds(&mut self, sides: &[Side], dir: &Path) -> Result<()> {
        for round in 1..=self.options.rounds {
            for &side in sides {
                let name = format!("{side:?}-{round}").to_lowercase();
                let dir = RunDir::create(dir.join(name), self.options.keep)?;
                let at = format!("round {round}/{}, {side}", self.options.rounds);
                let taken = match side {
                    Side::Quorate => self.turn_of_quorate(&at, dir).await,
                    Side::Synced | Side::Unsynced => self.turn_of_jetstream(&at, side, dir).await,
                };
                taken.context(at)?;
                // What a turn has left unwritten must not be billed to the next one.
                nix::unistd::sync();
            }
        }
        Ok(())
    }

    async fn turn_of_quorate(&mut self, at: &str, dir: RunDir) -> Result<()> {
        let options = self.options;
        let stage = Stage::start(self.binary, dir).await?;
        for row in options.rows_of(Side::Quorate) {
            let name = options.name(row);
            self.progress.doing(format!("{at}: {name}"));
            let figures = self.measure(&stage, row).await.context(name)?;
            self.note(at, row, Side::Quorate, figures);
        }
        stage.containers.end().await
    }

    async fn measure(&mut self, stage: &Stage, row: Row) -> Result<Figures> {
        let options = self.options;
        match row.measure() {
            Measure::Flow { transient, load } => {
                let shape = options.shape(load);
                let (sources, sink) = stage.ends(shape.senders, transient).await?;
                let measured = flow::run(sources, sink, shape, options.warmup(), self.seconds());
                Ok(measured.await?.0)
            }
            Measure::Request { transient } => request::run(stage, transient, options).await,
            Measure::FanOut => fan_out::run(stage, options).await,
            Measure::DeployIdle => deploy::idle(stage, options).await,
            Measure::DeploySaturated => {
                let (figures, saturation) = deploy::saturated(stage, options).await?;
                self.report.saturations.push(saturation);
                Ok(figures)
            }
        }
    }

    async fn turn_of_jetstream(&mut self, at: &str, side: Side, dir: RunDir) -> Result<()> {
        let options = self.options;
        let servers = JetStream::start(&options.nats, dir, side == Side::Synced).await?;
        for row in options.rows_of(side) {
            let Measure::Flow { load, .. } = row.measure() else {
                continue;
            };
            let (name, shape) = (options.name(row), options.shape(load));
            self.progress.doing(format!("{at}: {name}"));
            let (sources, sink) = servers.ends(shape.senders, options.window).await?;
            let measured = flow::run(sources, sink, shape, options.warmup(), self.seconds());
            let (figures, ()) = measured.await.context(name)?;
            self.note(at, row, side, figures);
        }
        Ok(())
    }

    async fn seconds(&self) -> Result<()> {
        sleep(self.options.seconds()).await;
        Ok(())
    }

    fn note(&mut self, at: &str, row: Row, side: Side, figures: Figures) {
        let name = self.options.name(row);
        self.progress.done(&format!("{at}: {name}: {figures}"));
        self.report.add(row, side, figures);
    }
}

/// Tries something until it works.
///
/// # Errors
/// Why it failed the last time, after [`PATIENCE`].
pub async fn until<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    until_within(PATIENCE, what, attempt).await
}

/// As [`until`], with another time limit.
pub async fn until_within<T>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let mut last = anyhow::anyhow!("there was no answer");
    let attempts = async {
        loop {
            match attempt().await {
                Ok(found) => return found,
                Err(why) => last = why,
            }
            sleep(LOOK).await;
        }
    };
    let found = tokio::time::timeout(limit, attempts).await;
    found.map_err(|_| last.context(format!("{what} took longer than {limit:?}")))
}
