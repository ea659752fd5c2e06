//! Notifies tasks when this manager's role changes, and stops the process when Raft's core ends.
//!
//! Wait for the role, not for openraft's server metrics. Those include the time of the last contact with the leader, so on a
//! follower they change with every write and every read.

use openraft::{ServerState, async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};
use tokio::sync::watch;

use super::status::{Fatal, Halt};
use crate::{
    model::ManagerId,
    types::{LogId, Raft, TypeConfig, Vote},
};

/// The parts of Raft's state that change only with an election or a membership change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Role {
    vote: Vote,
    state: ServerState,
    leader: Option<ManagerId>,
    /// The entries of the effective and of the committed membership.
    memberships: [Option<LogId>; 2],
}

impl Role {
    pub fn of(raft: &Raft) -> Self {
        Self::from_metrics(&raft.server_metrics().borrow_watched())
    }

    fn from_metrics(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        Self {
            vote: metrics.vote,
            state: metrics.state,
            leader: metrics.current_leader,
            memberships: [&metrics.membership_config, &metrics.committed_membership_config]
                .map(|membership| *membership.log_id()),
        }
    }
}

/// Publishes each change of the role until Raft's core ends, which it may do while everything around it keeps running.
pub(crate) async fn run(raft: Raft, role: watch::Sender<Role>, fatal: Fatal) {
    let mut metrics = raft.server_metrics();
    loop {
        let current = Role::from_metrics(&metrics.borrow_and_update());
        if *role.borrow() != current {
            role.send_replace(current);
        }
        if metrics.changed().await.is_err() {
            break;
        }
    }
    drop(role);
    let ended = raft.metrics().borrow_watched().running_state.clone();
    let why = |error| format!("the Raft core stopped: {error}");
    match ended {
        Err(openraft::error::Fatal::Stopped) => {}
        Err(error @ openraft::error::Fatal::StorageError(_)) => fatal(Halt::Storage(why(error))),
        Err(error) => fatal(Halt::Consensus(why(error))),
        Ok(()) => fatal(Halt::Consensus(
            "the Raft core stopped without reporting an error".into(),
        )),
    }
}
