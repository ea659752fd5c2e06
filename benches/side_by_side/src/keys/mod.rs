//! Measures keys, commits, timers and sleep, with the managers, runners and agent processes of [`crate::hub`].
//!
//! | file | does |
//! |---|---|
//! | `options` | flags |
//! | `stage` | the keyed agent, its states, and the checks of both |
//! | `handlers` | the replicas' loop: receive, handle, commit |
//! | `memory`, `messages`, `wake`, `timers`, `http` | the measurements |
//! | `report` | figures, processor times and progress |

mod handlers;
mod http;
mod memory;
mod messages;
mod options;
mod report;
mod stage;
mod timers;
mod wake;

use std::path::Path;

use anyhow::{Context, Result};

pub use self::options::Options;
use self::{options::Row, report::Report};
use crate::{
    cluster::RunDir, hub::Containers, machine::Machine, options::Transport, quorate::Quorate, round,
};

/// Runs the chosen measurements and prints their tables. After a failure, the tables have the earlier figures.
///
/// # Errors
/// A program does not start, a call is rejected, or a check of the result fails. A missed goal is not an error.
pub async fn run(options: &Options) -> Result<()> {
    options.check()?;
    quorate_security::install_crypto();
    let (binary, version) = round::locate(options.quorate.as_deref()).await?;
    let dir = RunDir::of_this_run(&options.dir, "keys", options.keep)?;
    let machine = Machine::look(dir.path())?;
    let mut report = Report::new(options.only.len());
    let measured = measure_all(options, &binary, dir.path(), &mut report).await;
    report.finish(&version, &machine, options.json.as_deref())?;
    measured
}

async fn measure_all(options: &Options, binary: &Path, dir: &Path, report: &mut Report) -> Result<()> {
    for &row in &options.only {
        let name = format!("{row:?}").to_lowercase();
        report.progress.doing(format!("{name}: starting the cluster"));
        let configure = |target: Quorate| match row {
            // One token and one address stand for all callers, as behind a load balancer.
            Row::Output | Row::Streams => target.with_gateways(
                Transport::Tls,
                &["max_per_client=4096", r#"trusted_proxies=["127.0.0.0/8"]"#],
            ),
            _ => target,
        };
        let containers =
            Containers::start_with(binary, RunDir::create(dir.join(&name), options.keep)?, configure).await?;
        let measured = match row {
            Row::Small => memory::run(&containers, options, options.small_keys, 100, report).await,
            Row::Large => memory::run(&containers, options, options.large_keys, 16 << 10, report).await,
            Row::Throughput => messages::throughput(&containers, options, report).await,
            Row::Latency => messages::latency(&containers, options, report).await,
            Row::Wake => wake::run(&containers, options, report).await,
            Row::Timers => timers::run(&containers, options, report).await,
            Row::Output => http::first_output(&containers, options, report).await,
            Row::Streams => http::streams(&containers, options, report).await,
        };
        measured.with_context(|| format!("the row `{name}` failed"))?;
        containers.end().await?;
        // Unwritten data of this row must not slow down the next one.
        nix::unistd::sync();
        report.progress.done(&format!("{name}: measured and verified"));
    }
    Ok(())
}
