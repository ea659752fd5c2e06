//! Measures calls, large transfers and WebSockets through the gateway, beside nginx, Traefik and a direct connection.

pub mod links;
pub mod nginx;
pub mod origin;
mod stage;
mod traefik;
mod transfers;
mod websocket;
mod wrk;

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use serde_json::json;

use self::stage::{GATEWAY, NGINX, Route, Stage, TRAEFIK};
use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    machine::Machine,
    round,
    turns::{ratio, take_turns},
};

/// Calls, large transfers and WebSockets through the gateway, beside nginx and Traefik
///
/// Three managers and one runner run an agent with default settings, which answers from memory. In each round, every route is driven
/// in turn over plain HTTP/1.1. Calls through the gateway carry a caller token.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// The rows to measure (default: all)
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<Row>,
    /// Rounds; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The length of each turn
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// The size of a download or an upload
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u16).range(1..=4000))]
    mb: u16,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    quorate: Option<PathBuf>,
    /// The nginx binary
    #[arg(long, value_name = "BIN", default_value = "target/nginx/bin/nginx")]
    nginx: PathBuf,
    /// The Traefik binary
    #[arg(long, value_name = "BIN", default_value = "target/traefik/bin/traefik")]
    traefik: PathBuf,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// The rate of calls on one connection
    Call,
    /// The same on 64 connections
    Calls,
    /// The time of a large download
    Download,
    /// The time of a large upload
    Upload,
    /// The rate of round trips on one WebSocket
    Websocket,
    /// The same on 64 WebSockets
    Websockets,
}

/// Runs the measurement and prints its table.
///
/// # Errors
/// A program does not start, or a call fails. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "gateway", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let stage = Stage::start(&binary, options, dir).await?;
    let mut figures = Vec::new();
    for row in Row::value_variants() {
        if options.only.is_empty() || options.only.contains(row) {
            figures.extend(measure(&stage, options, *row).await?);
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
    stage.end().await
}

/// One figure for each route, and the gateway's ratios to the two proxies.
async fn measure(stage: &Stage, options: &Options, row: Row) -> Result<Vec<Figure>> {
    let mb = usize::from(options.mb);
    let turn = Duration::from_secs(options.seconds.into());
    let (what, unit, quantity) = match row {
        Row::Call => ("calls, 1 connection".into(), "/s", "rate"),
        Row::Calls => ("calls, 64 connections".into(), "/s", "rate"),
        Row::Download => (format!("download of {mb} MB"), "ms", "time"),
        Row::Upload => (format!("upload of {mb} MB"), "ms", "time"),
        Row::Websocket => ("round trips, 1 WebSocket".into(), "/s", "rate"),
        Row::Websockets => ("round trips, 64 WebSockets".into(), "/s", "rate"),
    };
    eprintln!("{what}");
    let body = Bytes::from(vec![b'x'; if row == Row::Upload { mb * origin::MB } else { 0 }]);
    let token = &stage.gateways.token;
    let side = |route: &Route| Figure::new(format!("{what}: {}", route.name), unit, None);
    let mut sides = Vec::from_iter(stage.routes.iter().map(side));
    take_turns(options.rounds, &mut sides, async |side| {
        let route = &stage.routes[side];
        match row {
            Row::Call => wrk::rate(&route.url("http"), token, 1, options.seconds).await,
            Row::Calls => wrk::rate(&route.url("http"), token, 64, options.seconds).await,
            Row::Download => transfers::download(stage.site(route), mb, turn).await,
            Row::Upload => transfers::upload(stage.site(route), &body, turn).await,
            Row::Websocket => websocket::rate(route, token, 1, turn).await,
            Row::Websockets => websocket::rate(route, token, 64, turn).await,
        }
    })
    .await?;
    let ratios = [NGINX, TRAEFIK].map(|peer| {
        let name = format!(
            "{what}: the gateway's {quantity} to {}'s",
            stage.routes[peer].name
        );
        let figure = match (row, peer) {
            (Row::Call, TRAEFIK) => Figure::at_least(name, "x", 0.7),
            (Row::Calls, TRAEFIK) => Figure::at_least(name, "x", 1.5),
            (Row::Download | Row::Upload, NGINX) => Figure::new(name, "x", Some(2.0)),
            _ => Figure::new(name, "x", None),
        };
        ratio(figure, &sides[GATEWAY], &sides[peer])
    });
    sides.extend(ratios);
    Ok(sides)
}
