//! `quorate example-agent --count`: an agent with a state. It counts, saves its count as its checkpoint, and tells what it did.
//!
//! Each line is `REPLICA EPOCH began|saved|ended COUNT`. It says `saved` only of what was acknowledged. So where the lines of all its
//! processes stand in one file, they show whether a count was lost, and whether two copies acted side by side.

use std::{io, path::Path, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::as_agent::{Evidence, active, call, variable};

/// Counts once in `every` until `shutdown`. Its checkpoints are filled up to `bytes`. Its lines go to `evidence`, too.
pub(super) async fn count(
    every: Duration,
    bytes: usize,
    evidence: Option<&Path>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let Some(epoch) = shutdown.run_until_cancelled(active()).await else {
        return Ok(());
    };
    let mut count: u64 = match std::fs::read_to_string(variable("QUORATE_CHECKPOINT")?) {
        Ok(text) => text
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .parse()
            .map_err(io::Error::other)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    let mut evidence = Evidence::open(evidence, epoch)?;
    let name = evidence.replica.clone();
    let mut tell = |what, count| evidence.tell([(what, count)]);
    tell("began", count)?;
    while !shutdown.is_cancelled() {
        count += 1;
        let mut checkpoint = format!("{count} {name}").into_bytes();
        checkpoint.resize(checkpoint.len().max(bytes), b' ');
        if let Ok((200, _)) = call("PUT /v1/checkpoint", &checkpoint).await {
            tell("saved", count)?;
        }
        shutdown.run_until_cancelled(sleep(every)).await;
    }
    tell("ended", count)
}
