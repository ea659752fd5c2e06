//! The control loop that deletes the bundles that no generation uses.

use std::time::Duration;

use tokio::time::sleep;

use super::StateHandle;
use crate::command::{BundleCommand, Command, ControllerKind};

const PERIOD: Duration = Duration::from_secs(60);

/// The pause between two batches.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run<R: StateHandle>(replica: R) {
    loop {
        let is_due = replica.state().expired_bundles(replica.wall()).next().is_some();
        let collect = Command::Bundle(BundleCommand::Collect);
        if is_due && let Err(error) = replica.propose(ControllerKind::Forget, collect).await {
            tracing::warn!(%error, "the deletion of unused bundles was not confirmed");
        }
        sleep(if is_due { PAUSE } else { PERIOD }).await;
    }
}
