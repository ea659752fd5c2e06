//! Looks after the state directories that no placement uses: asks the managers about them, and trims the cache.

use std::{collections::HashMap, path::PathBuf, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    agents::context::RunnerServices,
    blocking,
    files::{remote::transfer::hear, store::marker::Marker},
    model::{CallResponse, ContainerId, DirectoryStatus, RunnerCall},
    streams::uplink::Uplink,
};

const INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which the cache is compared with the free disk space.
const TRIM_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time between two questions about a cached directory.
const LONGEST_INTERVAL: Duration = Duration::from_secs(120);

/// The status of a directory; `None` if no manager could tell.
pub(super) async fn status(
    uplink: &Uplink,
    container: ContainerId,
    marker: &Marker,
) -> Option<DirectoryStatus> {
    let origin = marker.origin.as_ref()?;
    // It may be from another cluster, which does not know its agent.
    if origin.container != container {
        return Some(DirectoryStatus::Superseded);
    }
    let call = RunnerCall::CheckDirectory {
        replica: origin.replica,
        epoch: marker.epoch,
        base: marker.base,
    };
    let (mut stream, _permit) = uplink.call(&call).await.ok()?;
    match hear(&mut stream).await {
        Ok(CallResponse::Directory(status)) => Some(status),
        _ => None,
    }
}

/// It never returns.
pub(crate) async fn review(services: Arc<RunnerServices>, container: ContainerId) {
    tokio::join!(
        review_unsaved(&services, container),
        review_cached(&services, container),
        keep_trimming(&services)
    );
}

async fn keep_trimming(services: &RunnerServices) {
    let store = services.state.clone();
    if let Err(error) = blocking(move || store.finish_evictions()).await {
        tracing::warn!(%error, "cannot delete a cached directory");
    }
    loop {
        sleep(TRIM_INTERVAL).await;
        let store = services.state.clone();
        blocking(move || store.trim(0)).await;
    }
}

/// Deletes the cached directories of deleted agents. The older one is, the less often it is asked about.
async fn review_cached(services: &RunnerServices, container: ContainerId) {
    let mut asked = HashMap::<PathBuf, Instant>::new();
    loop {
        sleep(INTERVAL / 2).await;
        let store = services.state.clone();
        let all = blocking(move || store.cached()).await;
        asked.retain(|_, at| at.elapsed() < LONGEST_INTERVAL);
        for one in all.into_iter().rev() {
            if asked.get(&one.entry).is_some_and(|at| at.elapsed() < one.age / 4) {
                continue;
            }
            asked.insert(one.entry.clone(), Instant::now());
            if status(&services.uplink, container, &one.marker).await == Some(DirectoryStatus::Deleted) {
                let store = services.state.clone();
                blocking(move || store.evict(&one)).await;
            } else {
                sleep(INTERVAL / 10).await;
            }
        }
    }
}

/// Sets aside the unsaved directories that are superseded, and deletes those of deleted agents.
async fn review_unsaved(services: &RunnerServices, container: ContainerId) {
    loop {
        sleep(INTERVAL).await;
        let store = services.state.clone();
        for (entry, marker) in blocking(move || store.unused()).await {
            let Some(status) = status(&services.uplink, container, &marker).await else {
                continue;
            };
            let store = services.state.clone();
            if let Err(error) = blocking(move || store.settle(&entry, &marker, status)).await {
                tracing::warn!(%error, "cannot move or delete an unused state directory");
            }
            // Each request costs the managers a read through the quorum.
            sleep(INTERVAL / 10).await;
        }
    }
}
