//! Quorate and etcd, measured side by side. `quorate-bench scale` measures Quorate with thousands of runners,
//! `quorate-bench hub` its messages beside JetStream, `quorate-bench deploy` its bundles and state directories,
//! `quorate-bench keys` its keys, timers and sleep, `quorate-bench gateway` its gateway beside other proxies, and `quorate-bench nomad` its
//! deploys beside Nomad.
//!
//! Each **round** starts three members of each system on loopback, in fresh directories of the same disk. In a **turn** one
//! system is driven with one closed loop: A B A B, never both at once, because the servers and the load generator share
//! whatever cores there are. `--baseline` puts another build of Quorate in the place of etcd.
//!
//! Both systems are driven by the same runtime
//! and the same HTTP library, over equally many multiplexed HTTP/2 connections: etcd through its gRPC (which is
//! its best), Quorate through its HTTP API. Either can be given a connection a client instead, which for Quorate
//! is HTTP/1.1 and for etcd costs half of its throughput. Only acknowledged operations count.
//!
//! | file | does |
//! |---|---|
//! | `options` | flags, and the measures they choose |
//! | `round` | the order of turns in a round |
//! | `cluster`, `process`, `family` | three members as processes of ours: start, kill, restart, wait until settled |
//! | `etcd`, `grpc`; `quorate`, `bundle` | how each system is set up, started and spoken to |
//! | `connect`, `certificate` | TCP, TLS, and etcd's throw-away certificates |
//! | `caller` | requests to the gateways |
//! | `load`, `failover` | the closed loop; leader killed → first write acknowledged by another |
//! | `machine` | what the machine is, its disk's `fdatasync`, processor time used |
//! | `report`, `spread` | medians over rounds, the table, the JSON file |
//! | `figure`, `turns` | figures beside their goals; sides that take turns |
//! | `scale` | another measurement: runner sessions in great number |
//! | `hub` | another measurement: messages between agents, beside JetStream |
//! | `deploy` | another measurement: `quorate deploy`, large bundles and state directories |
//! | `deploy::restarts` | another measurement: the cost of files in restarts, wakes, moves and deploys, beside `rsync` |
//! | `files` | another measurement: incremental saves of state directories, beside Litestream and restic |
//! | `sync` | another measurement: the cost of `sync`, beside dqlite, PostgreSQL and nginx, and a soak of the managers' memory |
//! | `keys` | another measurement: keys, commits, timers and sleep |
//! | `gateway` | another measurement: calls, transfers and WebSockets through the gateway, beside nginx and Traefik |
//! | `gateway::links` | another measurement: `pgbench` through a link, beside two nginx stream proxies |
//! | `nomad` | another measurement: deploys, the memory of tasks and failover, beside Nomad |
//! | `outages` | another measurement: what callers see when a machine dies, during planned changes, and without a quorum |
//! | `namespaces` | another measurement: reads and lists with a token that is limited to a namespace |
#![forbid(unsafe_code)]

mod bundle;
mod caller;
mod certificate;
mod cluster;
mod connect;
mod deploy;
mod etcd;
mod failover;
mod family;
mod figure;
mod files;
mod gateway;
mod grpc;
mod hub;
mod keys;
mod load;
mod machine;
mod namespaces;
mod nomad;
mod options;
mod outages;
mod process;
mod progress;
mod quorate;
mod report;
mod round;
mod scale;
mod spread;
mod sync;
mod turns;
mod workload;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Parser;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::options::{Arguments, Command};

/// The load generator shares the cores with the servers, so its own cost narrows every ratio.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match measure(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: &Arguments) -> Result<()> {
    let mut builder = match arguments.workers() {
        Some(workers) => {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(workers);
            builder
        }
        None => Builder::new_current_thread(),
    };
    let runtime = builder
        .enable_all()
        .build()
        .context("the runtime did not start")?;
    runtime.block_on(async {
        // Dropping the run drops its clusters, and those kill their processes: no way out leaves one behind.
        tokio::select! {
            done = run(arguments) => done,
            stopped = interrupted() => stopped,
        }
    })
}

async fn run(arguments: &Arguments) -> Result<()> {
    match &arguments.command {
        Some(Command::Scale(options)) => scale::run(options).await,
        Some(Command::Hub(options)) => hub::run(options).await,
        Some(Command::Deploy(options)) => deploy::run(options).await,
        Some(Command::Restarts(options)) => deploy::restarts::run(options).await,
        Some(Command::Files(options)) => files::run(options).await,
        Some(Command::Sync(options)) => sync::run(options).await,
        Some(Command::Keys(options)) => keys::run(options).await,
        Some(Command::Gateway(options)) => gateway::run(options).await,
        Some(Command::Origin(options)) => gateway::origin::run(options).await,
        Some(Command::Links(options)) => gateway::links::run(options).await,
        Some(Command::Nomad(options)) => nomad::run(options).await,
        Some(Command::Outages(options)) => outages::run(options).await,
        Some(Command::Namespaces(options)) => namespaces::run(options).await,
        None => round::run(&arguments.side_by_side).await,
    }
}

/// Resolves, always to an error, when the program is asked to stop.
async fn interrupted() -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT cannot be watched")?;
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM cannot be watched")?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    bail!("interrupted: the members were stopped, nothing was reported")
}
