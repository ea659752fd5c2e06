//! Measures calls through the gateway, beside direct calls and calls through nginx, with `wrk`.
//!
//! The agent is another nginx that answers from memory, so the figures show the cost of the proxies alone.

pub mod links;
pub mod nginx;
mod stage;
mod wrk;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, value_parser};
use serde_json::json;

use self::stage::Stage;
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
};

/// The latency and the rate of calls through the gateway, beside direct calls and nginx
///
/// Three managers and one runner run an agent that answers with 100 bytes. In each round, every route is driven in turn over plain
/// HTTP/1.1: with one connection for the median latency, and with 64 for the rate. Calls through the gateway carry a caller token.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rounds; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The length of each turn
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    quorate: Option<PathBuf>,
    /// The nginx binary
    #[arg(long, value_name = "BIN", default_value = "target/nginx/bin/nginx")]
    nginx: PathBuf,
    /// Where the cluster's data is kept during the run
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// In the order of [`Stage::urls`].
const ROUTES: [&str; 4] = [
    "direct",
    "nginx",
    "gateway",
    "gateway, relayed by a second manager",
];

/// Runs the measurement and prints its table.
///
/// # Errors
/// A program does not start, or a call fails. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "gateway", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let stage = Stage::start(&binary, &options.nginx, dir).await?;
    let mut latencies = ROUTES.map(|route| Figure::new(format!("{route}: median latency"), "ms", None));
    let mut rates = ROUTES.map(|route| Figure::new(format!("{route}: rate"), "/s", None));
    let mut added =
        [2, 3].map(|at| Figure::new(format!("{}: latency above direct", ROUTES[at]), "ms", Some(0.5)));
    let mut shares =
        [2, 3].map(|at| Figure::at_least(format!("{}: share of nginx's rate", ROUTES[at]), "", 0.5));
    for round in 0..options.rounds as usize {
        eprintln!("round {} of {}", round + 1, options.rounds);
        for (at, url) in stage.urls.iter().enumerate() {
            latencies[at]
                .values
                .push(wrk::run(url, &stage.token, 1, options.seconds).await?.median_ms);
            rates[at]
                .values
                .push(wrk::run(url, &stage.token, 64, options.seconds).await?.per_second);
        }
        for at in 0..2 {
            added[at]
                .values
                .push(latencies[at + 2].values[round] - latencies[0].values[round]);
            shares[at]
                .values
                .push(rates[at + 2].values[round] / rates[1].values[round]);
        }
    }
    let figures: Vec<_> = latencies
        .into_iter()
        .chain(added)
        .chain(rates)
        .chain(shares)
        .collect();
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
    stage.end().await
}
