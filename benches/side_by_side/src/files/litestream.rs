//! The same SQLite program under `litestream replicate`, with its defaults and a replica on the local disk.
//!
//! Each sync adds a file to the replica. Its arrival is polled like a save, and a later restore tells which rows it has.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use tokio::{process::Command, time::sleep};

use super::{
    Run,
    lag::{self, POLL, Save, Window},
    output_of,
    sqlite::{WARM_UP, WRITER, count_rows, python},
    stage::random_delay,
};
use crate::{hub::until, process::Process};

/// The longest wait for the syncs after the window.
const LAST_SYNCS: Duration = Duration::from_secs(30);

/// Returns the lag of each write, and the number of writes lost when both processes are killed.
pub async fn measure(run: &Run<'_>, round: u32) -> Result<(Vec<Duration>, usize)> {
    let data = run.subdirectory(&format!("litestream-{round}"))?;
    let (dir, binary) = (data.path(), &run.options.litestream);
    let (log, mut command) = (dir.join("writes"), python(WRITER));
    command
        .arg(&log)
        .arg(run.options.rate.to_string())
        .current_dir(dir);
    let mut writer = Process::spawn(command, dir.join("writer.log"))?;
    until("the start of the writer", async || lag::read_writes(&log)).await?;
    let mut command = Command::new(binary);
    command
        .arg("replicate")
        .arg(dir.join("state.db"))
        .arg(replica_url(dir));
    let mut litestream = Process::spawn(command, dir.join("litestream.log"))?;
    let started = until("Litestream's first sync", async || transactions(dir)).await;
    started.map_err(|error| error.context(litestream.last_words()))?;
    sleep(WARM_UP).await;

    let window = lag::window(run.options.duration());
    let syncs = observe(dir, &window).await?;
    random_delay().await;
    tokio::try_join!(writer.kill(), litestream.kill())?;

    let (writes, mut saves) = (lag::read_writes(&log)?, Vec::new());
    for (id, seen) in syncs {
        let rows = restore(binary, dir, &["-txid", &id]).await?;
        saves.extend(
            writes[..rows.min(writes.len())]
                .last()
                .map(|&cut| Save { cut, seen }),
        );
    }
    let lost = writes.len().saturating_sub(restore(binary, dir, &[]).await?);
    Ok((lag::of_writes(&writes, &window, &saves)?, lost))
}

fn replica_url(dir: &Path) -> String {
    format!("file://{}/replica", dir.display())
}

/// The last transaction id of each sync, from file names of the form `FIRST-LAST.ltx`. The ids have a fixed width.
fn transactions(dir: &Path) -> Result<Vec<String>> {
    let id = |entry: fs::DirEntry| {
        Some(
            entry
                .file_name()
                .to_str()?
                .strip_suffix(".ltx")?
                .split_once('-')?
                .1
                .to_owned(),
        )
    };
    Ok(fs::read_dir(dir.join("replica/ltx/0"))?
        .flatten()
        .filter_map(id)
        .collect())
}

/// Returns the time at which each transaction id was first seen.
async fn observe(dir: &Path, window: &Window) -> Result<BTreeMap<String, SystemTime>> {
    let mut syncs = BTreeMap::new();
    // A sync reads the database in one period and may be uploaded in the next, so the first two can lack the last writes.
    while syncs.values().filter(|seen| **seen > window.end).count() < 3 {
        ensure!(
            SystemTime::now() < window.end + LAST_SYNCS,
            "Litestream has stopped syncing"
        );
        for id in transactions(dir)? {
            syncs.entry(id).or_insert_with(SystemTime::now);
        }
        sleep(POLL).await;
    }
    Ok(syncs)
}

/// Restores the database, and counts its rows.
async fn restore(binary: &Path, dir: &Path, flags: &[&str]) -> Result<usize> {
    let (restored, mut command) = (dir.join("restored.db"), Command::new(binary));
    output_of(
        command
            .args(["restore", "-o"])
            .arg(&restored)
            .args(flags)
            .arg(replica_url(dir)),
    )
    .await?;
    let rows = count_rows(&restored).await?;
    fs::remove_file(restored)?;
    Ok(rows)
}
