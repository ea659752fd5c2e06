//! The time from a machine's death until its agent responds at a gateway again, with files and without a state directory.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use hyper::Request;
use serde_json::json;
use tokio::{process::Command, time::timeout};

use super::{
    Run,
    data::{self, FILE_MIB, REPORT_DIRECTORY},
    output_of,
    stage::{AGENT, PATIENCE, Stage},
};
use crate::{
    caller::Gateways,
    figure::Figure,
    hub::{until, until_within},
};

/// A call to the dead machine would otherwise delay the next attempt.
const CALL_TIMEOUT: Duration = Duration::from_millis(250);

pub async fn measure(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let mib = run.options.failover_mib;
    let (plain, saved) = (seconds(run, round, 0).await?, seconds(run, round, mib).await?);
    Ok(vec![
        Figure::new("failover: without files", "s", None).with(plain),
        Figure::new(format!("failover: with {mib} MiB of files"), "s", None).with(saved),
        Figure::new("failover: difference", "s", Some(5.0)).with(saved - plain),
        Figure::new("failover: with, to without", "x", None).with(saved / plain),
    ])
}

async fn seconds(run: &Run<'_>, round: u32, mib: u64) -> Result<f64> {
    let mut stage = Stage::start(run, &format!("failover-{mib}-{round}")).await?;
    let script = format!(r#"{REPORT_DIRECTORY}; exec python3 -m http.server --bind 127.0.0.1 "$PORT""#);
    stage
        .deploy(
            AGENT,
            &script,
            json!({"checkpoint": {"directory": mib > 0}, "expose": {}}),
        )
        .await?;
    let written = match mib {
        0 => None,
        _ => Some(checksums(&data::fill(&stage, mib, FILE_MIB).await?.0).await?),
    };
    stage.add_runner().await?;
    let gateways = Gateways::of(&stage.cluster.target).await?;
    let call = async || {
        let mut connection = gateways.endpoints[stage.leader].open_http1().await?;
        let request = Request::get(format!("/{AGENT}/"));
        timeout(CALL_TIMEOUT, gateways.send(&mut connection, request, ""))
            .await?
            .map(drop)
    };
    until("the first call", call).await?;
    let first = data::directory(&stage).await?;

    let (frozen, began) = (stage.lose_first_machine().await, Instant::now());
    until_within(PATIENCE, "the failover", call).await?;
    let took = began.elapsed();

    let second = data::directory(&stage).await?;
    ensure!(second != first, "the agent did not move");
    if let Some(written) = written {
        ensure!(checksums(&second).await? == written, "the restored files differ");
    }
    drop(frozen);
    stage.end().await?;
    Ok(took.as_secs_f64())
}

async fn checksums(dir: &Path) -> Result<String> {
    output_of(Command::new("/bin/sh").args(["-c", "cksum *"]).current_dir(dir)).await
}
