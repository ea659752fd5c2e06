//! Small requests: writes beside the peers, reads beside no `sync`, and appends to a large file beside a small one.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use hyper::Method;

use super::{
    load::{Load, closed_loop, timed_call},
    peers,
    stage::{Settings, Stage},
};
use crate::{
    caller::Site,
    figure::Figure,
    files::Postgres,
    turns::{difference, ratio, take_turns},
};

const WRITERS: usize = 64;

/// The writes before a database is measured. SQLite's write-ahead log reaches its full size after 1,000.
const WARM_UP_WRITES: usize = 16 * WRITERS;

/// The length of the unmeasured turn in the other rows.
const WARM_UP: Duration = Duration::from_millis(500);

/// The sides of the rows about writes.
const STORES: [&str; 4] = [
    "Quorate",
    "dqlite",
    "PostgreSQL, quorum commit",
    "Quorate, no sync",
];

pub async fn one_writer(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let what = "write, 1 caller";
    let mut sides = STORES.map(|store| Figure::new(format!("{what}: p50, {store}"), "ms", None));
    write(stage, 1, &mut sides, |load| load.times.p50_ms).await?;
    let [ours, dqlite, postgres, _] = &sides;
    let ratios = [
        ratio(
            Figure::new(format!("{what}: to dqlite's time"), "x", Some(2.0)),
            ours,
            dqlite,
        ),
        ratio(
            Figure::new(format!("{what}: to PostgreSQL's time"), "x", None),
            ours,
            postgres,
        ),
    ];
    Ok(sides.into_iter().chain(ratios).collect())
}

pub async fn many_writers(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let what = format!("write, {WRITERS} callers");
    let mut sides = STORES.map(|store| Figure::new(format!("{what}: {store}"), "/s", None));
    write(stage, WRITERS, &mut sides, |load| load.per_second).await?;
    let [ours, dqlite, postgres, _] = &sides;
    let ratios = [
        ratio(
            Figure::at_least(format!("{what}: to dqlite's rate"), "x", 2.5),
            ours,
            dqlite,
        ),
        ratio(
            Figure::at_least(format!("{what}: to PostgreSQL's rate"), "x", 0.9),
            ours,
            postgres,
        ),
    ];
    Ok(sides.into_iter().chain(ratios).collect())
}

/// Measures the [`STORES`], and checks that each has exactly the rows that it acknowledged.
async fn write(
    stage: &Stage<'_>,
    callers: usize,
    sides: &mut [Figure; 4],
    value: fn(&Load) -> f64,
) -> Result<()> {
    let options = stage.options;
    let programs = Postgres::locate(options.postgres.as_deref())?;
    let dqlite = peers::dqlite(&stage.base.dir.join("dqlite-nodes")).await?;
    let postgres = peers::postgres(&programs, &stage.base.dir.join("postgres-nodes")).await?;
    let on_dqlite = stage
        .serve_behind_nginx("dqlite", &[&format!("--dqlite={}", dqlite.port)])
        .await?;
    let on_postgres = stage
        .serve_behind_nginx("postgres", &[&format!("--postgres={}", postgres.port)])
        .await?;
    let sites = [
        stage.serve("default", Settings::Default, &[], 0).await?,
        on_dqlite.site.another(),
        on_postgres.site.another(),
        stage.serve("no-sync", Settings::NoSync, &[], 0).await?,
    ];
    let mut pools = sites.map(|site| Vec::from_iter((0..WRITERS).map(|_| site.another())));
    for pool in &mut pools {
        try_join_all(pool.iter_mut().map(warm_up)).await?;
    }
    let mut acknowledged = [WARM_UP_WRITES; 4];
    take_turns(options.rounds, sides, async |side| {
        let load = closed_loop(&mut pools[side][..callers], Method::POST, "/rows", options.turn()).await?;
        acknowledged[side] += load.times.count;
        Ok(value(&load))
    })
    .await?;
    for ((store, pool), expected) in STORES.into_iter().zip(&pools).zip(acknowledged) {
        let found: usize = pool[0]
            .another()
            .call(Method::GET, "/rows/count")
            .await?
            .parse()?;
        ensure!(
            found == expected,
            "{store} has {found} rows, but acknowledged {expected}"
        );
    }
    Ok(())
}

async fn warm_up(caller: &mut Site) -> Result<()> {
    for _ in 0..WARM_UP_WRITES / WRITERS {
        timed_call(caller, Method::POST, "/rows").await?;
    }
    Ok(())
}

pub async fn read(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    read_with(stage, "read", &[], 0).await
}

pub async fn connect(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let mib = stage.options.database_mib;
    let what = format!("read, connecting to {mib} MiB");
    read_with(
        stage,
        &what,
        &["--reconnect", &format!("--database-mib={mib}")],
        mib << 20,
    )
    .await
}

pub async fn mapping(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let mib = stage.options.database_mib;
    let what = format!("read, idle mapping of {mib} MiB");
    read_with(
        stage,
        &what,
        &[&format!("--mapping-bytes={}", mib << 20)],
        mib << 20,
    )
    .await
}

async fn read_with(stage: &Stage<'_>, what: &str, arguments: &[&str], bytes: u64) -> Result<Vec<Figure>> {
    let mut callers = [
        stage
            .serve("default", Settings::Default, arguments, bytes)
            .await?,
        stage.serve("no-sync", Settings::NoSync, arguments, bytes).await?,
    ];
    for caller in &mut callers {
        timed_call(caller, Method::POST, "/rows").await?;
    }
    let mut sides = ["sync", "no sync"].map(|side| Figure::new(format!("{what}: p50, {side}"), "ms", None));
    median_times(stage, &mut callers, Method::GET, "/rows/last", &mut sides).await?;
    let [ours, plain] = sides;
    let ratio = ratio(
        Figure::new(format!("{what}: to no sync"), "x", Some(1.1)),
        &ours,
        &plain,
    );
    Ok(vec![ours, plain, ratio])
}

pub async fn append(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let mib = stage.options.append_mib;
    let size = format!("--file-bytes={}", mib << 20);
    let mut callers = [
        stage
            .serve("large", Settings::Default, &[&size], mib << 20)
            .await?,
        stage.serve("small", Settings::Default, &[], 0).await?,
    ];
    let mut sides = [format!("{mib} MiB"), "a small file".to_owned()]
        .map(|file| Figure::new(format!("append: p50, {file}"), "ms", None));
    median_times(stage, &mut callers, Method::POST, "/file", &mut sides).await?;
    let [large, small] = sides;
    let more = difference(
        Figure::new("append: above the small file", "ms", Some(30.0)),
        &large,
        &small,
    );
    Ok(vec![large, small, more])
}

/// Measures each side with its one caller.
async fn median_times(
    stage: &Stage<'_>,
    callers: &mut [Site; 2],
    method: Method,
    path: &str,
    sides: &mut [Figure; 2],
) -> Result<()> {
    closed_loop(callers, method.clone(), path, WARM_UP).await?;
    take_turns(stage.options.rounds, sides, async |side| {
        let load = closed_loop(
            &mut callers[side..=side],
            method.clone(),
            path,
            stage.options.turn(),
        )
        .await?;
        Ok(load.times.p50_ms)
    })
    .await
}
