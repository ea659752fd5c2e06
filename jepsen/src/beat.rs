//! An exclusive agent, as the workload `containers` deploys it: it does nothing but say that it lives.
//!
//! Each life has a file of its own, named by agent, epoch, process and beginning, which holds the first and the last
//! moment at which it acted, and the name of the machine or container. The moments are of the machine's monotonic clock,
//! which is the same in all processes and which no fault touches, so that lives can be held against each other however
//! close they come. A [replica](crate::replica) adds what it was given.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Between two beats.
const EVERY: Duration = Duration::from_millis(5);

/// One process of an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Life {
    /// When it first acted, in nanoseconds of the machine's monotonic clock.
    pub first: u64,
    /// When it last did.
    pub last: u64,
    /// The placement it acted under.
    pub epoch: u64,
    /// As it is told there: another container may have the same one.
    pub pid: u32,
    /// Where it was: of a container of an engine the beginning of its id.
    #[serde(default)]
    pub host: String,
    /// What it was given, if it is a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holdings: Option<Holdings>,
}

impl Life {
    /// Whether it acted within the second before `now`.
    pub fn acts(&self, now: u64) -> bool {
        self.last.saturating_add(1_000_000_000) >= now
    }
}

/// What a replica had when it last acted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holdings {
    /// Which of its agent's specs it was started with.
    pub edition: u64,
    /// The fingerprint of the secret in its environment; 0 if it is not there.
    pub variable: u64,
    /// The fingerprint of the secret in its file; 0 if there is none.
    pub file: u64,
}

impl Holdings {
    fn bytes(self) -> Vec<u8> {
        [self.edition, self.variable, self.file]
            .map(u64::to_ne_bytes)
            .concat()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let numbers: [[u8; 8]; 3] = bytes.as_chunks().0.try_into().ok()?;
        let [edition, variable, file] = numbers.map(u64::from_ne_bytes);
        Some(Self {
            edition,
            variable,
            file,
        })
    }
}

/// Now, in nanoseconds of the machine's monotonic clock.
///
/// # Errors
/// The clock can't be read.
pub fn now() -> Result<u64> {
    let now: Duration = clock_gettime(ClockId::CLOCK_MONOTONIC)
        .context("the monotonic clock can't be read")?
        .into();
    u64::try_from(now.as_nanos()).context("this machine runs for too long")
}

/// Beats until it is killed. Who it is stands in the environment that a runner gives its agents.
///
/// # Errors
/// It is no agent, or can't write.
pub fn beat(dir: &Path) -> Result<()> {
    beat_as(dir, &own("QUORATE_AGENT")?, || None)
}

/// A variable that a runner gives its agents.
pub(crate) fn own(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| format!("{name} is not set: this is for agents"))
}

/// Beats under the name `agent`, and says with each beat what it has.
pub(crate) fn beat_as(dir: &Path, agent: &str, mut holdings: impl FnMut() -> Option<Holdings>) -> Result<()> {
    let first = now()?;
    let name = format!("{agent}.{}.{}.{first}", own("QUORATE_EPOCH")?, std::process::id());
    let host = fs::read("/proc/sys/kernel/hostname").context("this machine has no name")?;
    let file = File::create(dir.join(&name)).with_context(|| format!("{name} can't be made"))?;
    let mut last = first;
    loop {
        let held = holdings().map(Holdings::bytes).unwrap_or_default();
        let told: [&[u8]; 4] = [&first.to_ne_bytes(), &last.to_ne_bytes(), &host, &held];
        file.write_all_at(&told.concat(), 0)
            .with_context(|| format!("{name} can't be written"))?;
        thread::sleep(EVERY);
        last = now()?;
    }
}

/// All lives so far, by agent, in the order in which they began.
///
/// # Errors
/// The directory can't be read.
pub fn lives(dir: &Path) -> Result<BTreeMap<String, Vec<Life>>> {
    let mut all: BTreeMap<String, Vec<Life>> = BTreeMap::new();
    for entry in fs::read_dir(dir).with_context(|| format!("{} can't be read", dir.display()))? {
        let entry = entry.context("a directory's entry can't be read")?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // One that was killed before its first beat never acted.
        let told = fs::read(entry.path()).unwrap_or_default();
        if let (Some((first, last, rest)), Some((agent, epoch, pid))) = (moments(&told), parts(&name)) {
            // The kernel ends the machine's name with a line feed.
            let mut rest = rest.splitn(2, |byte| *byte == b'\n');
            let host = rest.next().unwrap_or_default();
            all.entry(agent.to_owned()).or_default().push(Life {
                first,
                last,
                epoch,
                pid,
                host: String::from_utf8_lossy(host).trim().to_owned(),
                holdings: rest.next().and_then(Holdings::read),
            });
        }
    }
    all.values_mut().for_each(|lives| lives.sort_unstable());
    Ok(all)
}

/// Whether an agent acted within the last second.
pub fn acts(dir: &Path, agent: &str) -> bool {
    let (Ok(now), Ok(all)) = (now(), lives(dir)) else {
        return false;
    };
    all.get(agent)
        .is_some_and(|lives| lives.iter().any(|life| life.acts(now)))
}

/// What a file holds: the first moment, the last, and the rest.
fn moments(told: &[u8]) -> Option<(u64, u64, &[u8])> {
    let (first, rest) = told.split_first_chunk()?;
    let (last, rest) = rest.split_first_chunk()?;
    Some((u64::from_ne_bytes(*first), u64::from_ne_bytes(*last), rest))
}

fn parts(name: &str) -> Option<(&str, u64, u32)> {
    let (rest, _) = name.rsplit_once('.')?;
    let (rest, pid) = rest.rsplit_once('.')?;
    let (agent, epoch) = rest.rsplit_once('.')?;
    Some((agent, epoch.parse().ok()?, pid.parse().ok()?))
}
