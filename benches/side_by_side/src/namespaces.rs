//! Measures the cost of a token that is limited to a namespace.
//!
//! Each comparison alternates short turns between its two sides, and reports the median of the turns' ratios, so that a drift of
//! the machine affects both alike. No container fits the agents, so no process starts.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::{Args, value_parser};
use futures::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    cluster::RunDir,
    figure::{self, Figure},
    hub::{Containers, ask, until_within},
    machine::Machine,
    quorate::{QuorateClient, excerpt},
    round,
    spread::grouped,
};

/// The number of agents in the namespace.
const OWN_AGENTS: usize = 10;

/// The concurrent readers in a turn.
const READERS: usize = 16;

/// The concurrent requests that deploy the other agents.
const DEPLOYERS: usize = 128;

/// The length of a turn.
const TURN: Duration = Duration::from_millis(100);

/// The longest wait for a cluster to become idle.
const PATIENCE: Duration = Duration::from_secs(600);

/// The cost of reads and lists with a token that is limited to a namespace
///
/// It compares reads with a scoped and an unscoped operator's token on one cluster. It then compares the scoped lists of a
/// namespace with 10 agents in two clusters, which differ in the number of other agents.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Turns of 0.1 s for each side of a comparison
    #[arg(long, default_value_t = 25, value_parser = value_parser!(u32).range(1..=1000))]
    pub turns: u32,
    /// The other agents in the small cluster
    #[arg(long, value_name = "AGENTS", default_value_t = 100)]
    pub small: usize,
    /// The other agents in the large cluster
    #[arg(long, value_name = "AGENTS", default_value_t = 100_000)]
    pub large: usize,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// Where the clusters' data is kept during the run
    #[arg(long, default_value = "target/bench")]
    pub dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    pub keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// Runs the comparisons and prints their table. After a failure, the table has the earlier ones.
///
/// # Errors
/// A program does not start, a call is rejected, or a list has other agents than the namespace's. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "namespaces", options.keep)?;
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
    let small = start(
        binary,
        RunDir::create(dir.join("small"), options.keep)?,
        options.small,
    )
    .await?;
    let mut sides = [readers(&small, &[]).await?, readers(&small, &["shop"]).await?];
    // A stale read has the least other work, so it shows the cost of the scope most clearly.
    for path in ["configs/shop-setting", "agents/shop-0?consistency=stale"] {
        let names = ["unscoped", "scoped"].map(str::to_owned);
        figures.extend(compare(path, &mut sides, names, Some(1.05), options.turns).await?);
    }

    let large = start(
        binary,
        RunDir::create(dir.join("large"), options.keep)?,
        options.large,
    )
    .await?;
    let mut sides = [
        readers(&small, &["shop"]).await?,
        readers(&large, &["shop"]).await?,
    ];
    for path in ["agents", "tables/agents"] {
        for side in &mut sides {
            let page: Value = ask(&mut side[0], Method::GET, path, &Value::Null).await?;
            let listed = page["items"].as_array().map_or(0, Vec::len);
            ensure!(
                listed == OWN_AGENTS,
                "{path} lists {listed} agents instead of {OWN_AGENTS}"
            );
        }
        let names = [options.small, options.large]
            .map(|others| format!("scoped beside {} agents", grouped(others as f64)));
        figures.extend(compare(path, &mut sides, names, None, options.turns).await?);
    }
    small.end().await?;
    large.end().await
}

/// Starts a cluster with the namespace `shop` and `others` agents outside it, and waits until it is idle.
async fn start(binary: &Path, dir: RunDir, others: usize) -> Result<Containers> {
    eprintln!("starting a cluster with {} other agents", grouped(others as f64));
    let cluster = Containers::start(binary, dir).await?;
    let mut admin = cluster.client(cluster.leader).await?;
    ask::<Value>(&mut admin, Method::PUT, "namespaces/shop", &json!({})).await?;
    ask::<Value>(&mut admin, Method::PUT, "configs/shop-setting", &json!("value")).await?;

    let mut clients = cluster.clients(cluster.leader, DEPLOYERS).await?;
    let shares = clients.iter_mut().enumerate().map(|(first, client)| async move {
        for number in (first..OWN_AGENTS + others).step_by(DEPLOYERS) {
            // The other names are sorted both before and after the namespace.
            let prefix = if number < OWN_AGENTS {
                "shop"
            } else {
                ["bank", "zoo"][number % 2]
            };
            let name = format!("{prefix}-{number}");
            let spec = json!({"name": name, "command": "/bin/true", "constraints": "side=none"});
            ask::<Value>(client, Method::POST, "agents", &spec).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(shares).await?;

    // The leader still records why each agent cannot be placed.
    until_within(PATIENCE, "waiting for an idle cluster", async || {
        let before: Value = ask(&mut admin, Method::GET, "cluster/status", &Value::Null).await?;
        sleep(Duration::from_secs(1)).await;
        let after: Value = ask(&mut admin, Method::GET, "cluster/status", &Value::Null).await?;
        ensure!(before["revision"] == after["revision"], "its log still grows");
        Ok(())
    })
    .await?;
    Ok(cluster)
}

/// Clients of the leader, with a new operator's token for these namespaces.
async fn readers(cluster: &Containers, namespaces: &[&str]) -> Result<Vec<QuorateClient>> {
    let mut clients = cluster.clients(cluster.leader, READERS).await?;
    let name = format!("reader-{}", rand::random::<u32>());
    let request = json!({"name": name, "role": "operator", "namespaces": namespaces});
    let created: Value = ask(&mut clients[0], Method::POST, "tokens", &request).await?;
    let token = created["token"].as_str().context("the response has no token")?;
    for client in &mut clients {
        client.use_token(token)?;
    }
    Ok(clients)
}

/// Returns the time of a read on each side, and the ratio of the second to the first.
async fn compare(
    path: &str,
    sides: &mut [Vec<QuorateClient>; 2],
    names: [String; 2],
    goal: Option<f64>,
    turns: u32,
) -> Result<[Figure; 3]> {
    let mut ratio = Figure::new(format!("GET {path}: {} to {}", names[1], names[0]), "x", goal);
    let [mut first, mut second] = names.map(|name| Figure::new(format!("GET {path}: {name}"), "µs", None));
    for turn in 0..=turns as usize {
        let mut micros = [0.0_f64; 2];
        for side in [turn % 2, 1 - turn % 2] {
            micros[side] = micros_per_read(&mut sides[side], path).await?;
        }
        // The first turn is the warm-up.
        if turn > 0 {
            first.values.push(micros[0]);
            second.values.push(micros[1]);
            ratio.values.push(micros[1] / micros[0]);
        }
    }
    Ok([first, second, ratio])
}

/// Reads in a closed loop for one turn, and returns the inverse of the throughput.
async fn micros_per_read(clients: &mut [QuorateClient], path: &str) -> Result<f64> {
    let began = Instant::now();
    let loops = clients.iter_mut().map(|client| async move {
        let mut reads = 0_u32;
        while reads == 0 || began.elapsed() < TURN {
            let (status, body) = client.ask(Method::GET, path, Bytes::new()).await?;
            ensure!(
                status.is_success(),
                "GET {path} returned {status}: {}",
                excerpt(&body)
            );
            reads += 1;
        }
        anyhow::Ok(reads)
    });
    let reads: u32 = try_join_all(loops).await?.into_iter().sum();
    Ok(began.elapsed().as_secs_f64() * 1e6 / f64::from(reads))
}
