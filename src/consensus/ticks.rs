//! Raft's ticks rest while a follower hears its leader.
//!
//! Raft ticks five times a heartbeat, which was two fifths of the work of an idle follower. All that a follower does at a tick is
//! to see whether it should campaign, and it never does before the leader has been silent for the least election timeout. So the
//! ticks are needed only from then on. A leader that was deposed does not count as heard.

use std::{sync::Arc, time::Duration};

use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use tokio::time::timeout;

use super::core::Core;

/// Lets the ticks rest and go on until raft ends. `patience` is the least election timeout.
pub(super) async fn run(core: Arc<Core>, patience: Duration) {
    let mut changes = core.raft.server_metrics();
    loop {
        let follows = {
            let now = changes.borrow_watched();
            now.state == ServerState::Follower && now.vote.committed
        };
        let left = patience.checked_sub(core.silence());
        let rest = left.filter(|left| follows && !left.is_zero());
        core.raft.runtime_config().tick(rest.is_none());
        // One that is elected has to send heartbeats at once.
        if let Ok(Err(_)) = timeout(rest.unwrap_or(patience), changes.changed()).await {
            return;
        }
    }
}
