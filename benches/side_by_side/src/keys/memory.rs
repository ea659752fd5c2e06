//! The managers' memory with many idle keys.

use std::time::Duration;

use anyhow::Result;
use quorate_runtime::telemetry;
use tokio::time::sleep;

use super::{
    Options,
    report::Report,
    stage::{Keyed, States},
};
use crate::{cluster::MEMBERS, figure::Figure, hub::Containers, spread::grouped};

const GOAL_MIB: f64 = 400.0;

/// Creates `keys` keys with states of `bytes` bytes, lets the cluster idle, and reads each manager's resident memory.
pub async fn run(
    containers: &Containers,
    options: &Options,
    keys: usize,
    bytes: usize,
    report: &mut Report,
) -> Result<()> {
    let (agent, states) = (Keyed::deploy(containers, options).await?, States::new(bytes));
    let name = format!("{} keys of {} B", grouped(keys as f64), grouped(bytes as f64));
    report
        .phase(containers, &format!("{name}: creating"), async |progress| {
            agent.create(keys, &states, progress).await
        })
        .await?;
    report
        .phase(containers, &format!("{name}: idle"), async |_| {
            sleep(Duration::from_secs_f64(options.settle)).await;
            Ok(())
        })
        .await?;

    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let (leader, mut peak) = (containers.cluster.leader().await?, 0);
    for member in 0..MEMBERS {
        let memory = containers.cluster.process(member).memory();
        let role = if member == leader { "leader" } else { "follower" };
        let name = format!("{name}: memory of manager {} ({role})", member + 1);
        let figure = Figure::new(name, "MiB", Some(GOAL_MIB));
        report.figures.push(figure.with(mebibytes(memory.resident)));
        peak = memory.peak.max(peak);
    }
    let figure = Figure::new(format!("{name}: peak memory of any manager"), "MiB", None);
    report.figures.push(figure.with(mebibytes(peak)));

    agent.expect_gauge(telemetry::KEYS, keys).await?;
    agent.expect_gauge(telemetry::STATE_BYTES, keys * bytes).await?;
    agent.read_back(keys, |number| states.of(number, 0)).await
}
