//! Blob files are deleted, truncated or overwritten while the managers run.
//!
//! Only blobs that are identical on all managers are chosen, so strikes on single managers never add up to a loss.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};
use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::target::numbers;
use super::{Effect, Fault, NemesisContext};

/// The fault that destroys every copy. Its evidence has the first bytes of each blob, as `heads`.
pub const BLOB_ALL: &str = "blob-all";

/// Workloads identify a message or a checkpoint within this many bytes.
const HEAD: usize = 16;

/// How many message payloads are damaged in one strike, and how many checkpoints.
const EACH: usize = 4;

/// How long a strike waits for the first blob.
const BLOB_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobDamage {
    One,
    All,
}

#[async_trait]
impl Fault for BlobDamage {
    fn name(&self) -> &'static str {
        match self {
            Self::One => "blob-one",
            Self::All => BLOB_ALL,
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::One => "recent blobs are deleted or damaged on one manager",
            Self::All => "recent blobs are deleted or damaged on all managers",
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        // Nothing can be undone afterwards, so the time is used to let blobs accumulate.
        ctx.stay().await;
        let nodes = ctx.running().await?;
        let dirs: Vec<_> = nodes
            .iter()
            .map(|node| node.data().join("manager/blobs"))
            .collect();
        let struck = if *self == Self::One { 1 } else { nodes.len() };
        let blobs = await_newest(&dirs).await.context("the blobs cannot be listed")?;
        for (name, bytes) in &blobs {
            for dir in &dirs[..struck] {
                damage(ctx, &dir.join(name), bytes.clone()).context("a blob cannot be damaged")?;
            }
        }
        let heads: Vec<_> = blobs
            .iter()
            .map(|(_, bytes)| &bytes[..HEAD.min(bytes.len())])
            .collect();
        Ok(Effect {
            in_effect: !blobs.is_empty(),
            evidence: json!({"nodes": numbers(&nodes[..struck]), "heads": heads}),
            ..Effect::default()
        })
    }
}

async fn await_newest(dirs: &[PathBuf]) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let deadline = Instant::now() + BLOB_WITHIN;
    loop {
        let blobs = newest(dirs)?;
        if !blobs.is_empty() || Instant::now() > deadline {
            return Ok(blobs);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// The newest payloads and checkpoints that all directories have. Older blobs may no longer be in use.
fn newest(dirs: &[PathBuf]) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let dated = |entry: fs::DirEntry| Some((entry.metadata().ok()?.modified().ok()?, entry.file_name()));
    let mut files: Vec<_> = fs::read_dir(&dirs[0])?.flatten().filter_map(dated).collect();
    files.sort();
    let (mut payloads, mut checkpoints) = (Vec::new(), Vec::new());
    for (_, name) in files.into_iter().rev().take(25 * EACH) {
        let mut copies = dirs
            .iter()
            .map(|dir| fs::read(dir.join(&name)).unwrap_or_default());
        let bytes = copies.next().unwrap_or_default();
        // Payloads are text.
        let kind = if bytes.contains(&0) {
            &mut checkpoints
        } else {
            &mut payloads
        };
        if kind.len() < EACH && !bytes.is_empty() && copies.all(|copy| copy == bytes) {
            kind.push((name, bytes));
        }
    }
    Ok([payloads, checkpoints].concat())
}

fn damage(ctx: &NemesisContext, path: &Path, mut bytes: Vec<u8>) -> io::Result<()> {
    let (how, at) = ctx.chance(|chance| (chance.random_range(0..3), chance.random_range(0..bytes.len())));
    match how {
        0 => return fs::remove_file(path),
        1 => bytes.truncate(at),
        _ => bytes[at] ^= 1,
    }
    fs::write(path, bytes)
}
