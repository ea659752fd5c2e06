//! Runs the long-lived processes, `quorate manager` and `quorate runner`, from their arguments to their exit codes.
//!
//! This module holds what both share: layered configuration, logs, metrics and signal handling. The first signal starts a
//! graceful shutdown, and the second exits immediately. A manager that cannot continue safely exits even if other threads
//! hang. The work of each process is in [`node`](crate::node) and [`runner`](crate::runner).

mod address;
mod args;
mod as_agent;
mod counter;
pub mod end;
pub mod example_agent;
pub mod hold;
mod memory;
pub mod parent;
mod recover;
mod signals;
mod talker;
mod upgrade;

use std::{future::Future, io, path::Path, sync::Arc};

use futures::future::LocalBoxFuture;
use nix::sys::{
    prctl::set_dumpable,
    resource::{Resource, getrlimit, setrlimit},
};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

pub use self::{
    args::{ManagerArgs, RunnerArgs, Settings},
    recover::{Restoring, recover, recover_with, restore},
    signals::shutdown,
    upgrade::upgrade_data,
};
use crate::{
    config::{Layered, LocalLayers, LogFormat, LogsConfig, ManagerConfig, RunnerConfig, Sources},
    machine, node, runner, security,
    task::spawn_boxed,
    telemetry::{self, Metrics},
};

/// Threads of a runner: one may be held up by a file system while the other sends heartbeats.
const RUNNER_THREADS: usize = 2;

/// Threads for work that blocks, at most, and the part of what this process may have that they take at most: the others
/// are for the database, and in a runner for its agents.
const BLOCKING_THREADS: u64 = 512;
const BLOCKING_PART: u64 = 4;

/// Runs a manager until it is told to stop; gives its exit code.
pub fn manager(args: &ManagerArgs) -> u8 {
    match configured::<ManagerConfig>(&args.settings, || address::followed(|| args.sources())) {
        Ok(Some((config, layers))) => run_manager(config, layers),
        Ok(None) => end::OK,
        Err(code) => code,
    }
}

/// Runs a runner until it is told to stop; gives its exit code.
pub fn runner(args: &RunnerArgs) -> u8 {
    match configured::<RunnerConfig>(&args.settings, || args.sources()) {
        Ok(Some((config, _))) => run_runner(config),
        Ok(None) => end::OK,
        Err(code) => code,
    }
}

/// The configuration to run with; `None` when it was to be printed only.
fn configured<T: Layered>(
    settings: &Settings,
    sources: impl Fn() -> Sources,
) -> Result<Option<(T, LocalLayers)>, u8> {
    if let Some(parent) = settings.die_with
        && !parent::tie_to(parent)
    {
        return Err(end::OK);
    }
    let (config, layers) = sources().load_with_layers::<T>().map_err(|error| {
        if sources().log_format::<T>() == Some(LogFormat::Json) {
            end::speak_json();
        }
        end::failed(&error, end::USAGE)
    })?;
    if !settings.print_config {
        return Ok(Some((config, layers)));
    }
    let text = config.print().map_err(|error| end::failed(&error, end::FAILED))?;
    print!("{text}");
    Ok(None)
}

fn run_manager(config: ManagerConfig, layers: LocalLayers) -> u8 {
    let metrics = match begin(&config.logs) {
        Ok(metrics) => metrics,
        Err(code) => return code,
    };
    let manager = async {
        let shutdown = CancellationToken::new();
        let drain = signals::shutdown_or_interrupt(shutdown.clone())?;
        spawn_boxed(metrics.clone().upkeep());
        spawn_boxed(memory::release_periodically());
        let render = Arc::new(move || metrics.render());
        let watch = address::AddressWatch::start(&config).await?;
        let (moved, mut has_moved) = tokio::sync::oneshot::channel();
        let stop = shutdown.clone();
        spawn_boxed(async move {
            let _ = moved.send(address::changed(watch).await);
            stop.cancel();
        });
        let ran = counting_repeats(node::run_until_drained(
            config,
            Some(layers),
            render,
            Arc::new(end::halt),
            drain,
            shutdown,
        ))
        .await;
        match ran {
            Err(error) => Ok(end::failed(&error, end::of_node(&error))),
            Ok(()) => has_moved.try_recv().map_or(Ok(end::OK), Err),
        }
    };
    block_on(Builder::new_multi_thread(), manager)
}

fn run_runner(config: RunnerConfig) -> u8 {
    // Its memory and its environment hold its key, and a token at first: nothing of its own user, such as an agent where
    // agents have none of their own, may look into it.
    if let Err(errno) = set_dumpable(false) {
        return end::failed(&errno, end::FAILED);
    }
    if let Err(code) = begin(&config.logs) {
        return code;
    }
    // The limits on links and calls must be reached first. Agents inherit this, so it is not raised to the maximum.
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.max(hard.min(16_384)), hard);
    }
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(RUNNER_THREADS);
    block_on(builder, async {
        signals::upgrade_on_request()?;
        let ran = counting_repeats(runner::run(config, shutdown()?)).await;
        Ok(ran.map_or_else(|error| end::failed(&error, end::of_runner(&error)), |()| end::OK))
    })
}

/// Does `work`, and tells meanwhile and at its end what the log has left out.
async fn counting_repeats<T>(work: impl Future<Output = T>) -> T {
    spawn_boxed(telemetry::repeats().clone().sum_up());
    let done = work.await;
    telemetry::repeats().flush();
    done
}

fn begin(logs: &LogsConfig) -> Result<Metrics, u8> {
    if logs.format == LogFormat::Json {
        end::speak_json();
    }
    security::install_crypto();
    let set_up = telemetry::init_logs(logs).and_then(|()| Metrics::install());
    set_up.map_err(|error| end::failed(&error, end::FAILED))
}

/// Runs `work` on a new runtime, and returns its exit code.
pub fn block_on(builder: Builder, work: impl Future<Output = io::Result<u8>>) -> u8 {
    block_on_boxed(builder, Box::pin(work))
}

/// Tokio polls the future in several places, each of which would get its own copy of an unboxed future's code.
fn block_on_boxed(mut builder: Builder, work: LocalBoxFuture<'_, io::Result<u8>>) -> u8 {
    let threads = machine::thread_limit(Path::new("/")).map_or(BLOCKING_THREADS, blocking_threads);
    builder.max_blocking_threads(usize::try_from(threads).unwrap_or(1));
    let runtime = builder.enable_all().build();
    let ran = runtime.and_then(|runtime: Runtime| {
        let code = runtime.block_on(work);
        // What still blocks, such as a name's resolution, must not hold up the end.
        runtime.shutdown_background();
        code
    });
    ran.unwrap_or_else(|error| end::failed(&error, end::FAILED))
}

/// Threads for work that blocks where there may be `limit` in all.
fn blocking_threads(limit: u64) -> u64 {
    (limit / BLOCKING_PART).clamp(1, BLOCKING_THREADS)
}
