//! Asks the managers about unsaved state directories that have outlasted their epochs.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::{
    agents::context::RunnerServices,
    blocking,
    files::{remote::transfer::hear, store::marker::Marker},
    model::{CallResponse, ContainerId, DirectoryStatus, RunnerCall},
    streams::uplink::Uplink,
};

const INTERVAL: Duration = Duration::from_secs(10);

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

/// Sets aside the unused directories that are superseded, and deletes those of deleted agents. It never returns.
pub(crate) async fn review(services: Arc<RunnerServices>, container: ContainerId) {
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
