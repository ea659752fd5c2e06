//! The lag of a write: the time from its acknowledgement until a committed save has it.
//!
//! It is observed from outside, because the managers' histogram is coarse and counts saves, not writes. Polling adds up to
//! [`POLL`]. A save is taken to have all writes up to its `saved_at`.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::Path,
    pin::pin,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use quorate_client::{Client, Page};
use tokio::time::sleep;

use super::stage::{AGENT, PATIENCE, Stage};
use crate::{figure::Figure, scale::Times};

/// The interval between checks for a new save.
pub const POLL: Duration = Duration::from_millis(20);

/// The period whose writes are measured.
pub type Window = Range<SystemTime>;

/// A committed save.
#[derive(Debug, Clone, Copy)]
pub struct Save {
    /// It has all writes up to this time.
    pub cut: SystemTime,
    /// When it was first seen.
    pub seen: SystemTime,
}

/// Records the saves of [`AGENT`].
pub struct Observer<'a> {
    stage: &'a Stage,
    leader: Client,
    /// The pause before each check.
    pub interval: Duration,
    /// By replica, oldest first.
    saves: BTreeMap<u32, Vec<Save>>,
}

impl<'a> Observer<'a> {
    pub fn new(stage: &'a Stage) -> Result<Self> {
        Ok(Self {
            stage,
            leader: stage.cluster.target.api(stage.leader)?,
            interval: POLL,
            saves: BTreeMap::new(),
        })
    }

    pub fn saves(&self, replica: u32) -> &[Save] {
        self.saves.get(&replica).map_or(&[], Vec::as_slice)
    }

    async fn poll(&mut self) -> Result<()> {
        sleep(self.interval).await;
        // A linearizable read would load the other managers too.
        let page = Page {
            consistency: Some("stale".into()),
            limit: Some(500),
            ..Page::default()
        };
        let listed = self.leader.checkpoints_without_digests(AGENT, &page).await?;
        let seen = SystemTime::now();
        for checkpoint in listed.items {
            let cut = UNIX_EPOCH + Duration::from_millis(checkpoint.saved_at.0);
            let saves = self.saves.entry(checkpoint.replica).or_default();
            if saves.last().is_none_or(|last| last.cut < cut) {
                saves.push(Save { cut, seen });
            }
        }
        Ok(())
    }

    /// Records saves while `work` runs.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                polled = self.poll() => polled?,
            }
        }
    }

    /// Records saves until each replica has one from `time` or later. That needs a write after `time`.
    pub async fn until_saved(&mut self, replicas: u32, time: SystemTime) -> Result<()> {
        for replica in 1..=replicas {
            while self.saves(replica).last().is_none_or(|last| last.cut < time) {
                ensure!(
                    SystemTime::now() < time + PATIENCE,
                    "replica {replica} was not saved within {PATIENCE:?}: {}",
                    self.stage.api.agent(AGENT).await?.reason
                );
                self.poll().await?;
            }
        }
        Ok(())
    }
}

/// A window that starts now.
pub fn window(duration: Duration) -> Window {
    let now = SystemTime::now();
    now..now + duration
}

/// Reads a program's log, which has a line with the Unix time in microseconds for each acknowledged write.
pub fn read_writes(log: &Path) -> Result<Vec<SystemTime>> {
    let text = fs::read_to_string(log).with_context(|| format!("cannot read {}", log.display()))?;
    let lines = text
        .split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'));
    lines
        .map(|line| Ok(UNIX_EPOCH + Duration::from_micros(line.parse()?)))
        .collect()
}

/// The lag of each write in `window`.
pub fn of_writes(writes: &[SystemTime], window: &Window, saves: &[Save]) -> Result<Vec<Duration>> {
    let lag = |write: &SystemTime| {
        let first = saves.get(saves.partition_point(|save| save.cut < *write));
        let seen = first.context("a write is in no save")?.seen;
        Ok(seen.duration_since(*write).unwrap_or_default())
    };
    writes
        .iter()
        .filter(|write| window.contains(*write))
        .map(lag)
        .collect()
}

/// The median and the 99th percentile. `goal` is for the latter, in seconds.
pub fn figures(what: &str, lags: Vec<Duration>, goal: Option<f64>) -> Result<[Figure; 2]> {
    let times = Times::of(lags).context("the program wrote nothing")?;
    Ok([
        Figure::new(format!("{what}: lag p50"), "s", None).with(times.p50_ms / 1e3),
        Figure::new(format!("{what}: lag p99"), "s", goal).with(times.p99_ms / 1e3),
    ])
}
