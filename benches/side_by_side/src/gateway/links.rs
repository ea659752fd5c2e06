//! Measures `pgbench -S` through a link, beside direct connections and two chained nginx stream proxies.

use std::{
    fs,
    path::{self, Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use nix::unistd::geteuid;
use serde_json::{Value, from_value, json};
use tokio::process::Command;

use crate::{
    cluster::{Cluster, MEMBERS, RunDir},
    connect::free_ports,
    figure::{self, Figure},
    files::Postgres,
    hub::{Runner, until},
    machine::Machine,
    options::{Sharing, Transport},
    process::Process,
    quorate::Quorate,
    round,
};

/// The rate of `pgbench -S` through a link between two runners, beside two chained nginx stream proxies
///
/// Three managers and a runner run PostgreSQL in a state directory with `sync`. Two more runners each have an agent with a link to
/// it: one is connected to the same manager, and one to another. In each round, every route to that server is driven in turn.
/// The machine needs an address other than a loopback one.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rounds; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The length of each turn
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The numbers of clients, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "1,16", value_parser = value_parser!(u32).range(1..=90))]
    clients: Vec<u32>,
    /// The scale factor of pgbench; each unit is about 15 MiB
    #[arg(long, value_name = "FACTOR", default_value_t = 10, value_parser = value_parser!(u32).range(1..=300))]
    pgbench_scale: u32,
    /// Run PostgreSQL without `sync`
    #[arg(long)]
    no_sync: bool,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    quorate: Option<PathBuf>,
    /// The nginx binary
    #[arg(long, value_name = "BIN", default_value = "target/nginx/bin/nginx")]
    nginx: PathBuf,
    /// The stream module of that nginx
    #[arg(
        long,
        value_name = "FILE",
        default_value = "target/nginx-stream/ngx_stream_module.so"
    )]
    stream_module: PathBuf,
    /// The directory of PostgreSQL's programs (default: the newest in /usr/lib/postgresql)
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Where the data is kept during the run; as root, PostgreSQL runs as `nobody`, who must be able to reach it
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ROUTES: [&str; 4] = [
    "direct",
    "two nginx proxies",
    "link",
    "link, relayed by a second manager",
];

/// A link's connections come from another address of this machine, which `initdb` does not allow.
const SERVER: &str = r#"cd "$QUORATE_STATE_DIR"
"$BIN/initdb" -D data -U postgres --auth=trust --locale=C
echo 'host all all samehost trust' >>data/pg_hba.conf
exec "$BIN/postgres" -D data -h 127.0.0.1 -k ''"#;

/// The spec of an agent that runs PostgreSQL in its state directory, on the runner named `runner`.
pub fn server_spec(name: &str, runner: &str, postgres: &Postgres, port: u16) -> Value {
    json!({
        "name": name, "command": "/bin/sh", "args": ["-ec", SERVER], "constraints": format!("side={runner}"),
        "ports": [port], "env": {"BIN": postgres.programs, "PGPORT": port.to_string()},
        "checkpoint": {"directory": true},
        // PostgreSQL refuses to run as root.
        "user": geteuid().is_root().then_some("nobody"),
    })
}

/// Runs the measurement and prints its table.
///
/// # Errors
/// A program does not start, or a query fails. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let postgres = Postgres::locate(options.postgres.as_deref())?;
    let dir = RunDir::of_this_run(&options.dir, "links", options.keep)?;
    let (path, machine) = (dir.path().to_owned(), Machine::look(dir.path())?);
    let target = Quorate::prepare(&binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
    let cluster = Cluster::start(target, dir).await?;
    let (target, leader) = (&cluster.target, cluster.leader().await?);
    let api = target.retrying_api()?;

    let [direct, proxied, near, far, middle] = free_ports()?;
    let proxies = [
        start_proxy(options, &path, proxied, middle)?,
        start_proxy(options, &path, middle, direct)?,
    ];
    // No session is at the leader, so no figure depends on which manager leads.
    let [first, second] = [1, 2].map(|offset| (leader + offset) % MEMBERS);
    let session = target.addresses()[first].session;
    let mut runners = vec![Runner::start_with(&binary, &path, target, "db", first, session, &[]).await?];
    let mut server = server_spec("db", "db", &postgres, direct);
    server["sync"] = json!(!options.no_sync);
    api.deploy_agent(&from_value(server)?).await?;
    for (name, member, port) in [("near", first, near), ("far", second, far)] {
        // Its agent has this program's user, so `pgbench` may use the link.
        runners.push(Runner::start(&binary, &path, target, name, member).await?);
        let client = json!({
            "name": name, "command": "sleep", "args": ["86400"], "constraints": format!("side={name}"),
            "links": [{"agent": "db", "port": direct, "local_port": port}],
        });
        api.deploy_agent(&from_value(client)?).await?;
    }

    let ports = [direct, proxied, near, far];
    for (route, port) in ROUTES.into_iter().zip(ports) {
        let ready = async || postgres.client(port, "pg_isready", &[]).await;
        let ready = until(&format!("the route `{route}`"), ready).await;
        ready.context("`--keep` keeps the logs")?;
    }
    let scale = options.pgbench_scale.to_string();
    postgres.client(direct, "pgbench", &["-i", "-s", &scale]).await?;
    // With `sync`, this also waits until the tables are saved.
    postgres.client(near, "psql", &["-Xc", "CHECKPOINT"]).await?;

    let mut figures = Vec::new();
    for &clients in &options.clients {
        figures.extend(measure(options, &postgres, ports, clients).await?);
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
    drop((proxies, runners));
    cluster.end().await
}

/// `ports` is in the order of [`ROUTES`].
async fn measure(
    options: &Options,
    postgres: &Postgres,
    ports: [u16; 4],
    clients: u32,
) -> Result<Vec<Figure>> {
    let name = |route, what| format!("pgbench -S -c {clients}, {route}: {what}");
    let mut rates = ROUTES.map(|route| Figure::new(name(route, "rate"), "/s", None));
    let mut shares = [2, 3].map(|at| Figure::at_least(name(ROUTES[at], "share of nginx's rate"), "", 0.5));
    for round in 0..options.rounds as usize {
        eprintln!("-c {clients}: round {} of {}", round + 1, options.rounds);
        for ((route, port), figure) in ROUTES.into_iter().zip(ports).zip(&mut rates) {
            let rate = postgres.rate(port, "select-only", clients, options.seconds).await;
            figure
                .values
                .push(rate.with_context(|| format!("the route `{route}` failed"))?);
        }
        for (share, rate) in shares.iter_mut().zip(&rates[2..]) {
            share.values.push(rate.values[round] / rates[1].values[round]);
        }
    }
    Ok(rates.into_iter().chain(shares).collect())
}

/// Starts an nginx with one process, which forwards TCP between two loopback ports.
fn start_proxy(options: &Options, dir: &Path, from: u16, to: u16) -> Result<Process> {
    let module = options.stream_module.canonicalize();
    let module = module.context("nginx's stream module is missing: run `make tools ARGS=bench`")?;
    let (name, module) = (format!("nginx-{from}"), module.display());
    let text = format!(
        r#"load_module "{module}"; daemon off; master_process off; pid {name}.pid; events {{}}
           stream {{ server {{ listen 127.0.0.1:{from}; proxy_pass 127.0.0.1:{to}; }} }}"#
    );
    let file = dir.join(format!("{name}.conf"));
    fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    let mut command = Command::new(path::absolute(&options.nginx)?);
    command.args(["-e", "stderr", "-p"]).arg(dir).arg("-c").arg(&file);
    Process::spawn(command, file.with_extension("log"))
}
