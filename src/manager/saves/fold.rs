//! The leader's loop that folds saves.

use std::{
    collections::BTreeMap,
    io, mem,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::StoredSave;
use crate::{
    blobs::{Blobs, Uploader},
    command::{Principal, SaveCommand},
    consensus::Consensus,
    model::{ReplicaId, digest, error_chain, save::Segment},
    save_format::{Catalog, Fold},
    state::{DueFold, State},
    task::run_blocking,
};

const INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a replica's failed fold is retried.
const RETRY: Duration = Duration::from_secs(10);

/// Folds at a time. Each holds its tree in memory, so only one of them is of a save above `LARGE_BYTES`.
const AT_ONCE: usize = 4;
const LARGE_BYTES: u64 = 128 << 20;

/// New segments are staged at least this often, well before their blobs could be collected.
const STAGE_EVERY: Duration = Duration::from_secs(1);

/// Folds the saves that are due while this manager leads. Never returns.
pub async fn fold_forever(consensus: Consensus, blobs: Arc<Blobs>) {
    let (consensus, blobs, me) = (&consensus, &blobs, consensus.status().id);
    let (mut ticks, mut due, mut running) = (interval(INTERVAL), Vec::new(), FuturesUnordered::new());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // For each running fold whether it is large, and for each failed one its time.
    let (mut active, mut failed) = (
        BTreeMap::<ReplicaId, bool>::new(),
        BTreeMap::<ReplicaId, Instant>::new(),
    );
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                failed.retain(|_, at| at.elapsed() < RETRY);
                due.clear();
                if consensus.leader() == Some(me) {
                    due = consensus.state().due_folds(SystemTime::now().into(), blobs.quota());
                }
                due.retain(|one| !active.contains_key(&one.replica) && !failed.contains_key(&one.replica));
                due.sort_unstable_by(|one, other| other.cmp(one));
            }
            Some((replica, result)) = running.next() => {
                active.remove(&replica);
                if let Err(error) = result {
                    tracing::warn!(%replica, error = error_chain(&error), "cannot fold a save");
                    failed.insert(replica, Instant::now());
                }
            }
        }
        while active.len() < AT_ONCE
            && let Some(next) = due.pop()
        {
            let is_large = is_large(&consensus.state(), next.replica);
            if !(is_large && active.values().any(|is_large| *is_large)) {
                active.insert(next.replica, is_large);
                running.push(async move { (next.replica, fold(consensus, blobs, next).await) });
            }
        }
    }
}

fn is_large(state: &State, replica: ReplicaId) -> bool {
    state
        .checkpoints(replica)
        .iter()
        .any(|one| one.blob.bytes > LARGE_BYTES)
}

async fn fold(
    consensus: &Consensus,
    blobs: &Arc<Blobs>,
    DueFold { replica, through, .. }: DueFold,
) -> io::Result<()> {
    let Some(old) = consensus.state().segments_to_fold(replica, through) else {
        return Ok(());
    };
    let mut source = StoredSave::open(blobs, old.clone());
    let old = Vec::from_iter(old.into_iter().map(|one| one.place));
    let (catalog, tree) = Catalog::load(&mut source).await?;
    let (plan, catalog, old) =
        run_blocking(move || (Fold::plan(&catalog, &tree, &old), catalog, old)).await?;

    let mut segments: Vec<_> = plan.kept.iter().map(|at| old[*at].blob).collect();
    let (mut stored, mut staged_at, mut is_first) = (Vec::new(), Instant::now(), true);
    for header in plan.new {
        if !stored.is_empty() && staged_at.elapsed() >= STAGE_EVERY {
            let (segments, is_first) = (mem::take(&mut stored), mem::take(&mut is_first));
            if !propose(
                consensus,
                SaveCommand::StageFold {
                    replica,
                    segments,
                    is_first,
                },
            )
            .await?
            {
                return Ok(());
            }
            staged_at = Instant::now();
        }
        let bytes = catalog.fill(&mut source, Arc::new(header.template()?)).await?;
        // An unchanged part of the tree is already stored. Its size is a cheap first test.
        let may_exist = old.iter().any(|one| one.bytes as usize == bytes.len());
        let (blob, bytes) = run_blocking(move || (may_exist.then(|| digest::of(&bytes[..])), bytes)).await?;
        if let Some(blob) = blob
            .transpose()?
            .filter(|blob| old.contains(&Segment::whole(*blob)))
        {
            segments.push(blob);
            continue;
        }
        let new = blobs
            .store_bytes(Uploader::Save, bytes.into())
            .await
            .map_err(io::Error::other)?;
        segments.push(new.blob);
        stored.push(new);
    }
    propose(
        consensus,
        SaveCommand::Fold {
            replica,
            through,
            segments,
            stored,
        },
    )
    .await
    .map(drop)
}

/// Returns whether the command was accepted. If not, the save is gone, or the next pass plans its fold again.
async fn propose(consensus: &Consensus, command: SaveCommand) -> io::Result<bool> {
    let reply = consensus
        .propose(Principal::Manager, None, command.into())
        .await
        .map_err(io::Error::other)?;
    Ok(reply
        .result
        .inspect_err(|why| tracing::debug!(%why, "a fold was rejected"))
        .is_ok())
}
