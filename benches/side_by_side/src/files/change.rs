//! A save after 1 MiB was overwritten in a large directory, beside `restic backup` of the same directory.
//!
//! Quorate's time runs from the write to the commit, so it includes the delay before the runner starts a save. Restic's time is
//! that of its command. The bytes sent include TLS and heartbeats.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::sleep};

use super::{
    Run,
    data::{self, FILE_MIB, REPORT_DIRECTORY},
    has_peer,
    lag::Observer,
    output_of,
    stage::{AGENT, Stage, random_delay},
};
use crate::figure::Figure;

const MIB: f64 = (1 << 20) as f64;

/// A runner rests for up to this long after a save.
const REST: Duration = Duration::from_secs(2);

pub async fn tree(run: &Run<'_>, mib: u64) -> Result<Vec<Figure>> {
    measure(run, "tree", [mib, FILE_MIB], true).await
}

pub async fn file(run: &Run<'_>, mib: u64) -> Result<Vec<Figure>> {
    measure(run, "file", [mib, mib], false).await
}

async fn measure(
    run: &Run<'_>,
    name: &str,
    [mib, file_mib]: [u64; 2],
    has_goals: bool,
) -> Result<Vec<Figure>> {
    let (relay, stage) = Stage::with_relay(run, name).await?;
    let script = format!("{REPORT_DIRECTORY}; exec sleep 86400");
    stage
        .deploy(AGENT, &script, json!({"checkpoint": {"directory": true}}))
        .await?;
    let (data, took) = data::fill(&stage, mib, file_mib).await?;
    let first = |what| Figure::new(format!("a new {name} of {mib} MiB: {what}"), "s", None);
    let mut figures = vec![first("first save").with(took.as_secs_f64())];
    let has_restic = has_peer(&run.options.restic).await;
    if has_restic {
        output_of(restic(run, &stage).arg("init")).await?;
        figures.push(first("first restic backup").with(back_up(run, &stage, &data).await?.0));
    }
    let figure = |what: &str, unit, goal: Option<f64>| {
        Figure::new(
            format!("1 MiB changed in a {name} of {mib} MiB: {what}"),
            unit,
            goal.filter(|_| has_goals),
        )
    };
    let round = async |_| {
        sleep(REST).await;
        random_delay().await;
        let (at, runner) = (rand::random_range(0..mib), stage.runners[0].process());
        let used_before = runner.processor_time();
        relay.take_sent();
        let seconds = overwrite(&stage, &data.join((at / file_mib).to_string()), at % file_mib).await?;
        let (sent, used) = (
            relay.take_sent(),
            runner.processor_time().saturating_sub(used_before),
        );
        ensure!(sent >= 1 << 20, "the runner sent only {sent} bytes");
        let mut figures = vec![
            figure("write to committed save", "s", None).with(seconds),
            figure("the runner's processor time", "s", None).with(used.as_secs_f64()),
            figure("sent by the runner", "MiB", Some(2.0)).with(sent as f64 / MIB),
        ];
        if has_restic {
            let (theirs, added) = back_up(run, &stage, &data).await?;
            figures.extend([
                figure("restic backup", "s", None).with(theirs),
                figure("added by restic", "MiB", None).with(added / MIB),
                figure("time, to restic's", "x", Some(0.1)).with(seconds / theirs),
            ]);
        }
        Ok(figures)
    };
    figures.extend(run.rounds(round).await?);
    stage.end().await?;
    Ok(figures)
}

/// Overwrites 1 MiB of a file, and returns the seconds until that is saved.
async fn overwrite(stage: &Stage, path: &Path, offset_mib: u64) -> Result<f64> {
    let (mut observer, block) = (Observer::new(stage)?, data::random_mib());
    // The usual interval would be a large part of the result.
    observer.interval = Duration::from_millis(2);
    let began = SystemTime::now();
    File::options()
        .write(true)
        .open(path)?
        .write_all_at(&block, offset_mib << 20)?;
    observer.until_saved(1, began).await?;
    Ok(began.elapsed()?.as_secs_f64())
}

fn restic(run: &Run<'_>, stage: &Stage) -> Command {
    let mut command = Command::new(&run.options.restic);
    // The user's own settings of restic must not apply.
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("RESTIC_REPOSITORY", stage.dir.join("restic"))
        .env("RESTIC_CACHE_DIR", stage.dir.join("restic-cache"))
        .env("RESTIC_PASSWORD", "bench");
    command
}

/// Returns the seconds that the backup took, and the bytes that it added.
async fn back_up(run: &Run<'_>, stage: &Stage, data: &Path) -> Result<(f64, f64)> {
    let began = Instant::now();
    let output = output_of(restic(run, stage).args(["backup", "--json", "--quiet"]).arg(data)).await?;
    let seconds = began.elapsed().as_secs_f64();
    let summary: Value = serde_json::from_str(output.lines().last().context("restic printed no summary")?)?;
    let added = summary["data_added"].as_f64().filter(|added| *added >= MIB);
    Ok((
        seconds,
        added.with_context(|| format!("restic missed the change: {summary}"))?,
    ))
}
