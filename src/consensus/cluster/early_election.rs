//! Starts an election as soon as the lease of a leader that has closed its connection expires.
//!
//! A follower normally waits for the leader's lease and then for a random time, because silence may be only a busy network.
//! When the leader's process exits, its kernel closes the connections, and the random wait is unnecessary. The lease is still
//! respected and the election begins with a pre-vote, so a leader that is alive is not deposed.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};

use crate::{core::Core, model::ManagerId};

/// The other followers may have heard from the leader a moment later than this one.
const MARGIN: Duration = Duration::from_millis(5);

/// Runs until Raft stops. `lease` is how long followers reject candidates after they have heard from the leader.
pub(crate) async fn run(core: Arc<Core>, lease: Duration) {
    // The followers take turns, so that they do not split the vote.
    let turn = lease / 6;
    loop {
        core.leader_disconnected.notified().await;
        let Some((leader, candidates)) = followers(&core) else {
            continue;
        };
        let Some((rank, _)) = (0..).zip(&candidates).find(|(_, id)| **id == core.me.id) else {
            continue;
        };
        let deadline = Instant::now() + 2 * lease;
        while Instant::now() < deadline && core.leader() == Some(leader) {
            let wait = (lease + MARGIN + turn * rank).saturating_sub(core.silence());
            if !wait.is_zero() {
                sleep(wait).await;
            } else if core.raft.trigger().elect(true).await.is_ok() {
                sleep(turn * candidates.len() as u32).await;
            } else {
                return;
            }
        }
    }
}

/// The leader, and the other voters in the order of their ids.
fn followers(core: &Core) -> Option<(ManagerId, Vec<ManagerId>)> {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let voters = metrics.membership_config.membership().voter_ids();
    Some((leader, voters.filter(|id| *id != leader).collect()))
}
