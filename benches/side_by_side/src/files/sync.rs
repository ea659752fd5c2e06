//! What `sync` costs and what it keeps: `sqlite_server.py` through a gateway, beside the same agent without `sync`.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use futures::future::{join, try_join_all};
use http_body_util::BodyExt;
use hyper::{Method, Request};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{
    Run,
    lag::Observer,
    sqlite::{WARM_UP, count_rows},
    stage::{AGENT, PATIENCE, Stage},
};
use crate::{caller::Gateways, connect::Http1, figure::Figure, hub::until_within, scale::Times};

const SERVER: &str = include_str!("sqlite_server.py");

/// A process after the first leaves the restored database alone, and reports its directory.
const SCRIPT: &str = r#"test -e "$STAGE/$QUORATE_AGENT" || { touch "$STAGE/$QUORATE_AGENT"; exec python3 -c "$SERVER" "$MODE" "$MIB"; }
echo "$QUORATE_CONTAINER $PWD" >"$STAGE/restored"
exec sleep 86400"#;

const CALLERS: usize = 64;

/// The agent without `sync`, where both run at once.
const PLAIN: &str = "plain";

/// A database: SQLite's journal mode, and its size in MiB.
#[derive(Clone, Copy)]
struct Database(&'static str, u32);

const WAL: Database = Database("wal", 1);

/// One connection to an agent.
struct Caller<'a> {
    gateways: &'a Gateways,
    connection: Http1,
    agent: &'a str,
}

impl<'a> Caller<'a> {
    async fn connect(stage: &Stage, gateways: &'a Gateways, agent: &'a str) -> Result<Self> {
        Ok(Self {
            gateways,
            connection: gateways.endpoints[stage.leader].open_http1().await?,
            agent,
        })
    }

    /// Returns the id of the row in the response, and the time that the call took.
    async fn call(&mut self, method: Method) -> Result<(usize, Duration)> {
        let request = Request::builder().method(method).uri(format!("/{}/", self.agent));
        let began = Instant::now();
        let body = self.gateways.send(&mut self.connection, request, "").await?;
        let body = body.collect().await?.to_bytes();
        Ok((str::from_utf8(&body)?.parse()?, began.elapsed()))
    }

    /// Writes one row after the other, and returns the time of each.
    async fn write_until(mut self, end: Instant) -> Result<Vec<Duration>> {
        let mut times = Vec::new();
        while Instant::now() < end {
            times.push(self.call(Method::POST).await?.1);
        }
        Ok(times)
    }
}

/// Deploys the server, and waits for its first write.
async fn deploy(
    stage: &Stage,
    gateways: &Gateways,
    agent: &str,
    database: Database,
    sync: bool,
) -> Result<()> {
    let env = json!({"SERVER": SERVER, "MODE": database.0, "MIB": database.1.to_string()});
    let spec = json!({"checkpoint": {"directory": true}, "sync": sync, "expose": {}, "env": env});
    stage.deploy(agent, SCRIPT, spec).await?;
    until_within(PATIENCE, "the first write", async || {
        Caller::connect(stage, gateways, agent)
            .await?
            .call(Method::POST)
            .await
            .map(drop)
    })
    .await
}

/// Starts a cluster with the server, and waits until the whole database is saved.
async fn start(run: &Run<'_>, name: &str, database: Database, sync: bool) -> Result<(Stage, Gateways)> {
    let stage = Stage::start(run, &format!("sync-{name}-{sync}")).await?;
    let gateways = Gateways::of(&stage.cluster.target).await?;
    deploy(&stage, &gateways, AGENT, database, sync).await?;
    let began = SystemTime::now();
    write(&stage, &gateways, 1, WARM_UP).await?;
    Observer::new(&stage)?.until_saved(1, began).await?;
    Ok((stage, gateways))
}

/// Returns the median time of a write in milliseconds, and the writes a second.
async fn write(stage: &Stage, gateways: &Gateways, callers: usize, duration: Duration) -> Result<(f64, f64)> {
    let callers = try_join_all((0..callers).map(|_| Caller::connect(stage, gateways, AGENT))).await?;
    let began = Instant::now();
    let times = try_join_all(
        callers
            .into_iter()
            .map(|caller| caller.write_until(began + duration)),
    )
    .await?;
    let times = Times::of(times.concat()).context("nothing was written")?;
    Ok((times.p50_ms, times.count as f64 / began.elapsed().as_secs_f64()))
}

/// One round of all rows.
pub async fn measure(run: &Run<'_>, round: u32) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (sync, what, goal) in [(false, "without", None), (true, "with", Some(0.0))] {
        let name = format!("sync, WAL: acknowledged writes lost with the machine, {what}");
        figures.push(Figure::new(name, "", goal).with(lost_writes(run, round, sync).await? as f64));
    }
    figures.extend(reads(run, round).await?);
    for database in [WAL, Database("delete", 1), Database("delete", 100)] {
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
    let is_wal = mode == WAL.0;
    let what = match is_wal {
        true => "sync, WAL".to_owned(),
        false => format!("sync, rollback journal at {mib} MiB"),
    };
    let (one, many) = (
        format!("{what}: a write's p50"),
        format!("{what}: {CALLERS} callers"),
    );
    let ratio = match is_wal {
        true => Figure::at_least(format!("{many}, with to without"), "x", 0.5),
        false => Figure::new(format!("{many}, with to without"), "x", None),
    };
    Ok([
        Figure::new(format!("{one}, without"), "ms", None).with(plain_p50),
        Figure::new(format!("{one}, with"), "ms", None).with(p50),
        Figure::new(format!("{one}, difference"), "ms", is_wal.then_some(5.0)).with(p50 - plain_p50),
        Figure::new(format!("{many}, without"), "/s", None).with(plain_rate),
        Figure::new(format!("{many}, with"), "/s", None).with(rate),
        ratio.with(rate / plain_rate),
    ])
}

/// The two agents take turns, because the goal is smaller than the changes in a machine's speed between two runs.
async fn reads(run: &Run<'_>, round: u32) -> Result<[Figure; 3]> {
    let (stage, gateways) = start(run, &format!("reads-{round}"), WAL, true).await?;
    deploy(&stage, &gateways, PLAIN, WAL, false).await?;
    sleep(WARM_UP).await;
    let mut callers =
        try_join_all([PLAIN, AGENT].map(|agent| Caller::connect(&stage, &gateways, agent))).await?;
    let (end, mut times) = (Instant::now() + run.options.duration(), [Vec::new(), Vec::new()]);
    while Instant::now() < end {
        for (caller, times) in callers.iter_mut().zip(&mut times) {
            times.push(caller.call(Method::GET).await?.1);
        }
    }
    stage.end().await?;
    let [plain, with] = times.map(|times| Times::of(times).map_or(f64::NAN, |times| times.p50_ms));
    let what = "sync, WAL: a read's p50";
    Ok([
        Figure::new(format!("{what}, without"), "ms", None).with(plain),
        Figure::new(format!("{what}, with"), "ms", None).with(with),
        Figure::new(format!("{what}, with to without"), "x", Some(1.05)).with(with / plain),
    ])
}

/// Counts the acknowledged writes that are missing after the machine has died under one caller.
async fn lost_writes(run: &Run<'_>, round: u32, sync: bool) -> Result<usize> {
    let (mut stage, gateways) = start(run, &format!("loss-{round}"), WAL, sync).await?;
    stage.add_runner().await?;
    let mut caller = Caller::connect(&stage, &gateways, AGENT).await?;
    let (mut last, _) = caller.call(Method::POST).await?;
    let write = async {
        // A dead machine does not respond, so the caller gives up by itself.
        while let Ok(Ok((row, _))) = timeout(Duration::from_secs(5), caller.call(Method::POST)).await {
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
