//! `quorate dev` runs a complete cluster on this machine, with managers and runners as child processes of this binary.
//!
//! Callers can rely on the files in the data directory, on one line `ready URL…` on standard output once every manager is
//! ready and the runners have joined (or have had 10 s to), and on all child processes exiting with this one. All other output
//! goes to standard error. The children are ordinary managers and runners, which could be started by hand with the same
//! configuration files.

/// Says something on standard error. That its terminal was closed is no reason to end out of order.
macro_rules! say {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($words)*);
    }};
}

mod adoption;
mod child;
mod dashboard;
mod data_dir;
pub mod demo;
pub mod docker;
mod gateway;
mod pool;
mod ready;

use std::{
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use tokio::{runtime::Builder, task::JoinSet};
use tokio_util::sync::CancellationToken;

use self::{
    child::{Child, ProcessKind},
    data_dir::DataDir,
};
use crate::{
    config::SecretString,
    model::Selector,
    process::{block_on, end, parent, shutdown},
    security,
    task::SpawnBoxed,
};

/// `quorate dev`.
#[derive(Debug, Clone, Args)]
pub struct DevArgs {
    /// Number of managers, from 1 to 9 [default: 3, or the number that the data directory was created with]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    managers: Option<u16>,
    /// Number of runners (the processes that start and stop agents), from 0 to 64
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=64))]
    runners: u16,
    /// Data directory; starting again with the same directory resumes the same cluster
    #[arg(long, value_name = "DIR", default_value = HERE, value_parser = directory())]
    data: PathBuf,
    /// API port of the first manager; manager N uses PORT + 10 * (N - 1) and the next two ports, and its gateway that
    /// port + 4
    /// [default: 7400, or the port that the data directory was created with]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: Option<u16>,
    /// Do not restart managers and runners that exit
    #[arg(long)]
    no_restart: bool,
    /// Serve the API over plain HTTP instead of TLS
    #[arg(long)]
    plain: bool,
    /// Of the Docker containers labelled `quorate.enable=true`, adopt (install a runner in) only those that match this
    /// selector, such as `team=a`
    #[arg(long, value_name = "SELECTOR")]
    adopt: Option<Selector>,
    /// Do not add the local Docker Engine or install runners in its containers, and listen on loopback only
    #[arg(long, conflicts_with = "adopt")]
    no_adopt: bool,
    /// Create a container pool named `dev` on the local Docker Engine, with an image built from this binary
    #[arg(long, conflicts_with_all = ["adopt", "no_adopt"])]
    pool: bool,
    /// Copy the cluster's state to this Redis server and publish each change there, such as `redis://127.0.0.1:6379`
    #[arg(long, value_name = "URL", value_parser = redis_url)]
    redis: Option<SecretString>,
    /// Exit when the parent process, which must have this PID, exits
    #[arg(long, value_name = "PID", hide = true)]
    die_with: Option<u32>,
}

/// The directory of a `quorate dev` that was told none.
const HERE: &str = "quorate-dev";

/// An empty one counts as not given, as everywhere.
fn directory() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(|dir| if dir.is_empty() { HERE.into() } else { dir.into() })
}

fn redis_url(url: &str) -> Result<SecretString, &'static str> {
    match url.split_once("://") {
        Some(("redis" | "rediss", server)) if !server.is_empty() => Ok(SecretString::new(url)),
        _ => Err("write it as redis://HOST:PORT, or as rediss://HOST:PORT for TLS"),
    }
}

/// Runs the cluster until a signal; gives the exit code.
pub fn run(args: &DevArgs) -> u8 {
    if args.die_with.is_some_and(|parent| !parent::tie_to(parent)) {
        return end::OK;
    }
    security::install_crypto();
    // One thread, the first: the kernel ties children to the thread that started them.
    block_on(Builder::new_current_thread(), async {
        let shutdown = shutdown()?;
        let dir = match DataDir::open(args).await {
            Ok(dir) => Arc::new(dir),
            Err(error) => return Ok(end::failed(&error, error.code())),
        };
        let served = cluster(&dir, args, &shutdown).await;
        dir.forget_processes();
        dir.remove_bundles();
        served.map(|()| end::OK)
    })
}

/// Starts everything, says when it serves, and ends it in order on `shutdown`.
async fn cluster(dir: &Arc<DataDir>, args: &DevArgs, shutdown: &CancellationToken) -> io::Result<()> {
    let (managers_end, runners_end) = (CancellationToken::new(), CancellationToken::new());
    let program = std::env::current_exe()?;
    let child = |kind, number, client, end: &CancellationToken| Child {
        program: program.clone(),
        dir: dir.clone(),
        kind,
        number,
        files: dir.files(kind, number),
        restart: !args.no_restart,
        redis: args.redis.clone().filter(|_| kind == ProcessKind::Manager),
        client,
        end: end.clone(),
    };
    let mut managers = JoinSet::new();
    for number in dir.members() {
        let client = ready::client(dir, [dir.endpoint(number)], Duration::ZERO)?;
        managers.spawn_boxed(child(ProcessKind::Manager, number, Some(client), &managers_end).keep_running());
    }
    let mut runners = JoinSet::new();
    for number in 1..=dir.runners() {
        runners.spawn_boxed(child(ProcessKind::Runner, number, None, &runners_end).keep_running());
    }
    let served = tokio::select! {
        served = serve(dir, args.pool) => served,
        // They only end before they are told to if they are not started again.
        Some(_) = managers.join_next() => {
            let logs = dir.root().display();
            Err(io::Error::other(format!("a manager exited during startup; see its log in {logs}")))
        }
        () = shutdown.cancelled() => Ok(()),
    };
    if served.is_ok() {
        let client = ready::client(dir, dir.endpoints(), Duration::from_secs(5));
        let port = dir.dashboard_port();
        let dashboard = dashboard::serve(client, port, dir.root(), |line| say!("{line}"));
        shutdown.run_until_cancelled(dashboard).await;
        say!("stopping the runners and their agents, then the managers");
    }
    // Runners say goodbye to managers that are still there to hear it.
    runners_end.cancel();
    while runners.join_next().await.is_some() {}
    managers_end.cancel();
    while managers.join_next().await.is_some() {}
    served
}

/// Lets the runners keep their identities when the cluster is started again days later.
async fn readmit_by_key(dir: &DataDir) -> io::Result<()> {
    let client = ready::client(dir, dir.endpoints(), Duration::from_secs(5))?;
    if client.settings().await.is_ok_and(|stored| stored.version == 0) {
        let change = (crate::model::READMIT_SETTING.to_owned(), Some("auto".to_owned()));
        // If this fails, the runners join again with their token.
        let _ = client.change_settings([change].into()).await;
    }
    Ok(())
}

async fn serve(dir: &DataDir, with_pool: bool) -> io::Result<()> {
    ready::wait(dir).await?;
    let urls = dir.endpoints();
    ready::add_local_engine(dir).await?;
    pool::allow_images(dir).await?;
    gateway::open(dir).await?;
    readmit_by_key(dir).await?;
    ready::wait_for_runners(dir).await?;
    if with_pool {
        pool::create(dir).await?;
    }
    // Who started this may not want to hear it; the cluster runs all the same.
    let _ = writeln!(io::stdout(), "ready {}", urls.join(" ")).and_then(|()| io::stdout().flush());
    say!(
        "try `quorate --dir {} cluster status`; press Ctrl-C to stop the cluster",
        dir.root().display()
    );
    match dir.adoption() {
        Ok(adoption) => say!("{}", adoption.hint()),
        Err(why) => say!("Docker containers will not be adopted: {why}"),
    }
    Ok(())
}
