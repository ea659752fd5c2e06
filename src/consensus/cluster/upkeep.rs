//! The leader's periodic work on the membership: it promotes learners, and completes changes that an earlier leader began.

use std::{sync::Arc, time::Duration};

use openraft::{ChangeMembers, async_runtime::watch::WatchReceiver};
use tracing::{info, warn};

use super::{membership::quorum, status::followers};
use crate::{
    core::{Core, Route},
    error::MembershipError,
    model::ManagerId,
    peers::{Members, MembershipStatus},
};

/// How far behind the log's end a learner may be when it is promoted, in entries.
const CAUGHT_UP: u64 = 1_000;

/// How often the leader looks after the membership.
const TEND_EVERY: Duration = Duration::from_millis(500);

/// While this manager leads: finishes changes of the membership that an earlier leader left half-way, and
/// makes voters of learners that have caught up.
pub(crate) async fn tend(core: Arc<Core>) {
    let mut every = tokio::time::interval(TEND_EVERY);
    loop {
        every.tick().await;
        if !matches!(core.route(), Route::Here) {
            continue;
        }
        let Ok(_turn) = core.changing.try_acquire() else {
            continue;
        };
        if let Err(error) = core.settle().await {
            warn!(%error, "cannot complete a pending membership change yet; retrying");
        }
    }
}

impl Core {
    async fn settle(&self) -> Result<(), MembershipError> {
        if self.unfinished() {
            return self.finish().await;
        }
        let (voters, members) = self.members();
        let mut learners = members.difference(&voters).copied();
        if learners.clone().next().is_none() {
            return Ok(());
        }
        // A learner was allowed to join before it became one; a removal takes that back first.
        let state = self.confirmed_state().await?;
        let retired = |id: &ManagerId| matches!(self.standing(*id), MembershipStatus::Member { incarnation } if !state.may_join(*id, incarnation));
        if let Some(id) = learners.clone().find(retired) {
            info!(manager = id, "completing the interrupted removal of a manager");
            return self.forget(id).await;
        }
        let last = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let followers = followers(&self.raft);
        // It has all but the last entries.
        let caught_up = learners.find(|id| {
            followers
                .get(id)
                .is_some_and(|f| f.healthy && f.matched.is_some_and(|at| at + CAUGHT_UP >= last))
        });
        match caught_up {
            Some(id) if self.has_fetched(&state, id).await => self.promote(id).await,
            _ => Ok(()),
        }
    }

    async fn promote(&self, id: ManagerId) -> Result<(), MembershipError> {
        let mut voters = self.members().0;
        voters.insert(id);
        if let Err(silent) = self.quorum_works(&voters).await {
            return Err(MembershipError::QuorumAtRisk(format!(
                "manager {id} has caught up but cannot become a voter yet: a quorum would need {} of {} voters, \
                 and managers {silent:?} are not responding",
                quorum(voters.len()),
                voters.len()
            )));
        }
        info!(manager = id, "promoting a learner that has caught up");
        self.change_members(ChangeMembers::AddVoterIds([id].into()), true)
            .await
    }

    /// Whether the committed membership is one of two steps.
    fn unfinished(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .committed_membership_config
            .membership()
            .get_joint_config()
            .len()
            > 1
    }
}
