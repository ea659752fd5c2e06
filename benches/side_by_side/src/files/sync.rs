//! What `sync` keeps, and its cost with a rollback journal: `sqlite_server.py` beside the same agent without `sync`.
//!
//! [`crate::sync`] measures its other costs.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use futures::future::join;
use hyper::Method;
use serde_json::json;
use tokio::time::timeout;

use super::{
    Run,
    lag::Observer,
    sqlite::{WARM_UP, count_rows},
    stage::{AGENT, PATIENCE, Stage},
};
use crate::{
    caller::{Gateways, Site},
    figure::Figure,
    hub::until_within,
    sync::closed_loop,
};

const SERVER: &str = include_str!("sqlite_server.py");

/// A process after the first leaves the restored database alone, and reports its directory.
const SCRIPT: &str = r#"test -e "$STAGE/$QUORATE_AGENT" || { touch "$STAGE/$QUORATE_AGENT"; exec python3 -c "$SERVER" "$MODE" "$MIB"; }
echo "$QUORATE_CONTAINER $PWD" >"$STAGE/restored"
exec sleep 86400"#;

const CALLERS: usize = 64;

/// A database: SQLite's journal mode, and its size in MiB.
#[derive(Clone, Copy)]
struct Database(&'static str, u32);

const WAL: Database = Database("wal", 1);

fn caller(stage: &Stage, gateways: &Gateways) -> Site {
    Site::new(
        gateways,
        gateways.endpoints[stage.leader].clone(),
        format!("/{AGENT}"),
    )
}

/// Commits a row, and returns its id.
async fn write_row(caller: &mut Site) -> Result<usize> {
    Ok(caller.call(Method::POST, "/").await?.parse()?)
}

/// Starts a cluster with the server, and waits until the whole database is saved.
async fn start(run: &Run<'_>, name: &str, database: Database, sync: bool) -> Result<(Stage, Gateways)> {
    let stage = Stage::start(run, &format!("sync-{name}-{sync}")).await?;
    let gateways = Gateways::of(&stage.cluster.target).await?;
    let env = json!({"SERVER": SERVER, "MODE": database.0, "MIB": database.1.to_string()});
    let spec = json!({"checkpoint": {"directory": true}, "sync": sync, "expose": {}, "env": env});
    stage.deploy(AGENT, SCRIPT, spec).await?;
    let mut first = caller(&stage, &gateways);
    until_within(PATIENCE, "the first write", async || write_row(&mut first).await).await?;
    let began = SystemTime::now();
    write(&stage, &gateways, 1, WARM_UP).await?;
    Observer::new(&stage)?.until_saved(1, began).await?;
    Ok((stage, gateways))
}

/// Returns the median time of a write in milliseconds, and the writes a second.
async fn write(stage: &Stage, gateways: &Gateways, callers: usize, duration: Duration) -> Result<(f64, f64)> {
    let mut callers = Vec::from_iter((0..callers).map(|_| caller(stage, gateways)));
    let load = closed_loop(&mut callers, Method::POST, "/", duration).await?;
    Ok((load.times.p50_ms, load.per_second))
}

/// One round of all rows.
pub async fn measure(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (sync, what, goal) in [(false, "without", None), (true, "with", Some(0.0))] {
        let name = format!("sync, WAL: acknowledged writes lost with the machine, {what}");
        figures.push(Figure::new(name, "", goal).with(lost_writes(run, round, sync).await? as f64));
    }
    for database in [Database("delete", 1), Database("delete", 100)] {
        figures.extend(writes(run, round, database).await?);
    }
    Ok(figures)
}

async fn writes(run: &Run<'_>, round: u32, database: Database) -> Result<[Figure; 6]> {
    let (Database(mode, mib), duration) = (database, run.options.duration());
    let measure = async |sync| {
        let (stage, gateways) = start(run, &format!("{mode}-{mib}-{round}"), database, sync).await?;
        let (p50, _) = write(&stage, &gateways, 1, duration).await?;
        let (_, rate) = write(&stage, &gateways, CALLERS, duration).await?;
        stage.end().await?;
        anyhow::Ok((p50, rate))
    };
    let ((plain_p50, plain_rate), (p50, rate)) = (measure(false).await?, measure(true).await?);
    let what = format!("sync, rollback journal at {mib} MiB");
    let one = format!("{what}: a write's p50");
    let many = format!("{what}: {CALLERS} callers");
    Ok([
        Figure::new(format!("{one}, without"), "ms", None).with(plain_p50),
        Figure::new(format!("{one}, with"), "ms", None).with(p50),
        Figure::new(format!("{one}, difference"), "ms", None).with(p50 - plain_p50),
        Figure::new(format!("{many}, without"), "/s", None).with(plain_rate),
        Figure::new(format!("{many}, with"), "/s", None).with(rate),
        Figure::new(format!("{many}, with to without"), "x", None).with(rate / plain_rate),
    ])
}

/// Counts the acknowledged writes that are missing after the machine has died under one caller.
async fn lost_writes(run: &Run<'_>, round: u32, sync: bool) -> Result<usize> {
    let (mut stage, gateways) = start(run, &format!("loss-{round}"), WAL, sync).await?;
    stage.add_runner().await?;
    let mut caller = caller(&stage, &gateways);
    let mut last = write_row(&mut caller).await?;
    let write = async {
        // A dead machine does not respond, so the caller gives up by itself.
        while let Ok(Ok(row)) = timeout(Duration::from_secs(5), write_row(&mut caller)).await {
            last = row;
        }
    };
    let (frozen, ()) = join(stage.lose_first_machine(), write).await;
    let kept = count_rows(&stage.directory_in("restored").await?.join("state.db")).await?;
    drop(frozen);
    stage.end().await?;
    // The ids count the rows. Writes without a response may be kept too.
    Ok(last.saturating_sub(kept))
}
