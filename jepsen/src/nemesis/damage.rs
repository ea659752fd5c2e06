//! Files that are damaged: bits flipped, ends cut off. Of one manager at a time, which others can stand in for.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Effect, Fault, NemesisContext};
use crate::cluster::Node;

/// How long a snapshot is waited for.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(30);
/// Bits flipped in a log; a snapshot, which is checked as a whole, gets one.
const FLIPS: usize = 20;
/// The exit code of a manager whose storage is damaged.
const STORAGE: i32 = 74;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
    FlipLog,
    CutLog,
    FlipSnapshot,
    CutSnapshot,
}

pub struct Damage(pub Corruption);

#[async_trait]
impl Fault for Damage {
    fn name(&self) -> &'static str {
        match self.0 {
            Corruption::FlipLog => "damage-log-bits",
            Corruption::CutLog => "damage-log-end",
            Corruption::FlipSnapshot => "damage-snapshot-bits",
            Corruption::CutSnapshot => "damage-snapshot-end",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            Corruption::FlipLog => "bits of a manager's log are flipped while it is down",
            Corruption::CutLog => "the end of a manager's log is cut off while it is down",
            Corruption::FlipSnapshot => "a bit of a manager's snapshot is flipped while it is down",
            Corruption::CutSnapshot => "the end of a manager's snapshot is cut off while it is down",
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let node = ctx.anyone().await?;
        if matches!(self.0, Corruption::FlipSnapshot | Corruption::CutSnapshot) {
            await_snapshot(&node).await?;
        }
        let known = ctx.cluster.ended_by_themselves().len();
        let pid = node.kill().await?;
        let harm = self.harm(ctx, &node)?;
        node.start().await?;
        ctx.stay().await;
        let mut ends = ctx.cluster.ended_by_themselves().split_off(known);
        ends.retain(|exit| exit.node == node.number);
        let wrong = ends.iter().find(|exit| exit.code != Some(STORAGE));
        let violation = wrong.map(|exit| {
            format!(
                "a manager with a damaged file ended with {:?}, not {STORAGE}: {}",
                exit.code.or(exit.signal),
                exit.said
            )
        });
        let mut replaced = Value::Null;
        if !ends.is_empty() {
            // It says that it is lost. A person would put another in its place, and so do we.
            let (old, new) = ctx.cluster.replace(&node).await?;
            replaced = json!({"manager": old, "replaced_by": new});
        }
        Ok(Effect {
            in_effect: pid.is_some(),
            leader_due: false,
            evidence: json!({
                "node": node.number, "harm": harm, "refused_to_start": ends.len(),
                "said": ends.first().map(|exit| exit.said.clone()), "replaced": replaced,
            }),
            violation,
        })
    }
}

impl Damage {
    fn harm(&self, ctx: &NemesisContext, node: &Node) -> Result<Value> {
        match self.0 {
            Corruption::FlipLog => flip(ctx, &log(node), FLIPS),
            Corruption::CutLog => cut(ctx, &log(node)),
            Corruption::FlipSnapshot => flip(ctx, &snapshot(node)?, 1),
            Corruption::CutSnapshot => cut(ctx, &snapshot(node)?),
        }
    }
}

fn log(node: &Node) -> PathBuf {
    node.data().join("manager/raft/db")
}

/// The newest snapshot.
fn snapshot(node: &Node) -> Result<PathBuf> {
    let dir = node.data().join("manager/snapshots");
    let mut files: Vec<PathBuf> = fs::read_dir(&dir)
        .with_context(|| format!("{} cannot be listed", dir.display()))?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| fs::metadata(path).is_ok_and(|metadata| metadata.len() > 0))
        .collect();
    files.sort();
    files.pop().context("there is no snapshot")
}

async fn await_snapshot(node: &Node) -> Result<()> {
    let deadline = Instant::now() + SNAPSHOT_WITHIN;
    while let Err(why) = snapshot(node) {
        if Instant::now() > deadline {
            bail!("no snapshot within {SNAPSHOT_WITHIN:?}: {why:#}");
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Flips bits where something is written: zeros are most of a log's file, and nobody reads them.
fn flip(ctx: &NemesisContext, path: &Path, count: usize) -> Result<Value> {
    let bytes = fs::read(path).with_context(|| format!("{} cannot be read", path.display()))?;
    let written: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    ensure!(!written.is_empty(), "{} has nothing in it", path.display());
    let file = fs::File::options()
        .write(true)
        .open(path)
        .context("it cannot be written")?;
    let mut flipped = Vec::new();
    for _ in 0..count {
        let (at, bit) = ctx.chance(|chance| {
            (
                written[chance.random_range(0..written.len())],
                chance.random_range(0..8),
            )
        });
        file.write_all_at(&[bytes[at] ^ (1 << bit)], at as u64)
            .context("a byte cannot be written")?;
        flipped.push(json!([at, bit]));
    }
    file.sync_all().context("it cannot be synced")?;
    Ok(json!({"file": path.file_name().map(|name| name.to_string_lossy().into_owned()), "flipped": flipped}))
}

/// Cuts into what is written, and not only into the zeros that a log's file ends with.
fn cut(ctx: &NemesisContext, path: &Path) -> Result<Value> {
    let bytes = fs::read(path).with_context(|| format!("{} cannot be read", path.display()))?;
    let last = bytes.iter().rposition(|byte| *byte != 0);
    let written = last.with_context(|| format!("{} has nothing in it", path.display()))? as u64 + 1;
    let before = bytes.len();
    let after = written - ctx.chance(|chance| chance.random_range(1..=written.min(256 << 10)));
    let file = fs::File::options()
        .write(true)
        .open(path)
        .context("it cannot be written")?;
    file.set_len(after).context("it cannot be cut")?;
    file.sync_all().context("it cannot be synced")?;
    Ok(
        json!({"file": path.file_name().map(|name| name.to_string_lossy().into_owned()), "bytes_before": before, "bytes_after": after}),
    )
}
