//! Raft's ticks rest while there is a leader.
//!
//! Raft ticks five times a heartbeat, which was two fifths of the work of an idle manager. All that a leader does at a tick is to
//! see whether a heartbeat is due, so it is told that here instead. All that a follower does is to see whether it should campaign,
//! and it never does before the leader has been silent for the least election timeout. So the ticks are needed only from then on.
//! A leader that was deposed does not count as heard.

use std::sync::Arc;

use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use tokio::time::timeout;

use super::{core::Core, start::RaftSettings};

/// Lets the ticks rest and go on until raft ends.
pub(super) async fn run(core: Arc<Core>, settings: RaftSettings) {
    let mut changes = core.raft.server_metrics();
    let patience = settings.election_min;
    loop {
        let (state, has_leader) = {
            let now = changes.borrow_watched();
            (now.state, now.vote.committed)
        };
        let rest = match state {
            ServerState::Leader => match core.raft.trigger().heartbeat().await {
                Ok(()) => Some(settings.heartbeat),
                Err(_) => return,
            },
            ServerState::Follower if has_leader => patience.checked_sub(core.silence()),
            _ => None,
        };
        let rest = rest.filter(|rest| !rest.is_zero());
        core.raft.runtime_config().tick(rest.is_none());
        if let Ok(Err(_)) = timeout(rest.unwrap_or(patience), changes.changed()).await {
            return;
        }
    }
}
