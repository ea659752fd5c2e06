//! The lag, the lost writes and the throughput of a program that uses SQLite.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use serde_json::json;
use tokio::{process::Command, time::sleep};

use super::{
    Run, has_peer,
    lag::{self, Observer, Window},
    litestream, output_of,
    stage::{AGENT, PATH, Stage},
};
use crate::figure::Figure;

pub const WRITER: &str = include_str!("sqlite_writer.py");

/// The program writes for this long before it is measured.
pub const WARM_UP: Duration = Duration::from_secs(2);

/// A process after the first leaves the restored database alone, and reports its directory.
const SCRIPT: &str = r#"test -e "$STAGE/writes" || exec python3 -c "$WRITER" "$STAGE/writes" "$RATE"
echo "$QUORATE_CONTAINER $PWD" >"$STAGE/restored"
exec sleep 86400"#;

const COUNT: &str = r#"import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
assert db.execute("pragma integrity_check").fetchall() == [("ok",)], "the restored database is corrupt"
print(db.execute("select count(*) from notes").fetchone()[0])"#;

/// The Python that agents use, running `source`.
pub fn python(source: &str) -> Command {
    let mut command = Command::new("python3");
    command.env("PATH", PATH).args(["-c", source]);
    command
}

/// Checks a restored database, and counts its rows.
pub async fn count_rows(database: &Path) -> Result<usize> {
    Ok(output_of(python(COUNT).arg(database)).await?.trim().parse()?)
}

async fn start(run: &Run<'_>, name: &str, rate: u32, is_saved: bool) -> Result<Stage> {
    let stage = Stage::start(run, name).await?;
    let spec =
        json!({"checkpoint": {"directory": is_saved}, "env": {"WRITER": WRITER, "RATE": rate.to_string()}});
    stage.deploy(AGENT, SCRIPT, spec).await?;
    stage.line_in("writes").await?;
    sleep(WARM_UP).await;
    Ok(stage)
}

fn writes(stage: &Stage) -> Result<Vec<SystemTime>> {
    lag::read_writes(&stage.dir.join("writes"))
}

async fn lags_in(stage: &Stage, window: Window) -> Result<Vec<Duration>> {
    let mut observer = Observer::new(stage)?;
    observer.until_saved(1, window.end).await?;
    lag::of_writes(&writes(stage)?, &window, observer.saves(1))
}

/// One round at a fixed rate, which ends with the machine's death.
pub async fn lag(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let what = format!("SQLite at {}/s", run.options.rate);
    let figure = |name: &str, unit, goal| Figure::new(format!("{what}: {name}"), unit, goal);
    let mut stage = start(run, &format!("lag-{round}"), run.options.rate, true).await?;
    stage.add_runner().await?;
    let lags = lags_in(&stage, lag::window(run.options.duration())).await?;
    let [lost, unreported] = lose_writes(&stage).await?;
    stage.end().await?;

    let [p50, p99] = lag::figures(&what, lags, Some(1.5))?;
    let ours = p99.median();
    let mut figures = vec![
        p50,
        p99,
        figure("writes lost with the machine", "", None).with(lost as f64),
        figure("of those, older than the reported save", "", Some(0.0)).with(unreported as f64),
    ];
    if has_peer(&run.options.litestream).await {
        let (lags, lost) = litestream::measure(run, round).await?;
        let what = format!("{what}, Litestream");
        let [p50, p99] = lag::figures(&what, lags, None)?;
        let lost = Figure::new(format!("{what}: writes lost with the machine"), "", None).with(lost as f64);
        let ratio = figure("lag p99, to Litestream's", "x", Some(1.0)).with(ours / p99.median());
        figures.extend([p50, p99, lost, ratio]);
    }
    Ok(figures)
}

/// Counts the acknowledged writes that a failover loses, and those among them that the status claims to have kept.
///
/// The second count checks `saved_at`, on which every lag here depends.
async fn lose_writes(stage: &Stage) -> Result<[usize; 2]> {
    let _frozen = stage.lose_first_machine().await;
    let kept = count_rows(&stage.directory_in("restored").await?.join("state.db")).await?;
    let agent = stage.api.agent(AGENT).await?;
    let saved_at = agent
        .replicas
        .first()
        .and_then(|replica| replica.went_back?.saved_at);
    let saved_at = saved_at.context("the status does not name the save that the replica went back to")?;
    let (cut, writes) = (UNIX_EPOCH + Duration::from_millis(saved_at.0), writes(stage)?);
    let lost = writes.get(kept..).unwrap_or_default();
    Ok([lost.len(), lost.partition_point(|write| *write < cut)])
}

/// One round at full speed. It reports the lag too, because rarer saves would raise the throughput.
pub async fn throughput(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let (what, duration) = ("SQLite at full speed", run.options.duration());
    let stage = start(run, &format!("throughput-plain-{round}"), 0, false).await?;
    let window = lag::window(duration);
    sleep(duration).await;
    let plain = writes(&stage)?
        .iter()
        .filter(|write| window.contains(*write))
        .count();
    stage.end().await?;

    let stage = start(run, &format!("throughput-saved-{round}"), 0, true).await?;
    let lags = lags_in(&stage, lag::window(duration)).await?;
    stage.end().await?;

    let [plain, saved] = [plain, lags.len()].map(|count| count as f64 / duration.as_secs_f64());
    let mut figures = vec![
        Figure::new(format!("{what}: without a state directory"), "/s", None).with(plain),
        Figure::new(format!("{what}: with a state directory"), "/s", None).with(saved),
        Figure::at_least(format!("{what}: with, to without"), "x", 0.9).with(saved / plain),
    ];
    figures.extend(lag::figures(what, lags, None)?);
    Ok(figures)
}
