//! Changes of the managers: add, promote, remove, hand over. One at a time, on the leader.
//!
//! A joiner is a learner until it has caught up; the leader then promotes it by itself, whoever
//! leads at that time. A manager that is removed first loses its right to join, then its place: if
//! the leader falls in between, removing it again finishes the work.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::{
    ChangeMembers, Instant as _,
    alias::InstantOf,
    async_runtime::watch::WatchReceiver,
    error::{ChangeMembershipError, ClientWriteError, RaftError},
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tracing::info;

use super::status::followers;
use crate::{
    command::ClusterCommand,
    core::{Core, ROUND, Route},
    error::MembershipError,
    handle::{DEADLINE, MembershipCall, MembershipRequest},
    model::{ManagerId, Member},
    peers::{Members, MembershipStatus, RequestError},
    replication::requests::Change,
    state::State,
    task::spawn_boxed,
    types::TypeConfig,
};

/// A change of the membership needs two commits; a slow disk is given time for them.
const CHANGE: Duration = Duration::from_secs(5);

/// Serves changes until the handle is gone.
pub(crate) async fn run(core: Arc<Core>, mut queue: mpsc::Receiver<MembershipCall>) {
    while let Some((request, answer)) = queue.recv().await {
        let core = core.clone();
        spawn_boxed(async move {
            let result = route(&core, request).await;
            let _ = answer.send(result);
        });
    }
}

async fn route(core: &Core, request: MembershipRequest) -> Result<(), MembershipError> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match core.route() {
            Route::Here => match core.change(request.clone()).await {
                Err(MembershipError::NotTaken(_)) if Instant::now() < deadline => {}
                result => return result,
            },
            Route::There(links) => {
                let question = Change(request.clone());
                match links.questions.ask(&question, CHANGE + DEADLINE).await {
                    Ok(Err(MembershipError::NotTaken(_))) if Instant::now() < deadline => {}
                    Ok(result) => return result,
                    Err(RequestError::Refused(_) | RequestError::NotSent(_)) if Instant::now() < deadline => {
                    }
                    // It was refused before anything was done, or never left.
                    Err(RequestError::Refused(why) | RequestError::NotSent(why)) => {
                        return Err(MembershipError::NotTaken(why));
                    }
                    Err(error @ RequestError::Lost(_)) => {
                        return Err(MembershipError::Unconfirmed(error.to_string()));
                    }
                }
            }
            Route::Nowhere if Instant::now() >= deadline => {
                return Err(MembershipError::NotTaken("no leader is known".into()));
            }
            Route::Nowhere => {}
        }
        core.leader_change(Duration::from_millis(50)).await;
    }
}

type RaftResult<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn into_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(
            _,
        ))) => MembershipError::InProgress,
        other => MembershipError::Unconfirmed(other.to_string()),
    }
}

/// How many of so many voters must agree.
pub(crate) const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl Core {
    /// Carries a change out; only on the leader.
    pub(crate) async fn change(&self, request: MembershipRequest) -> Result<(), MembershipError> {
        // One at a time: what one has checked must still hold when it acts.
        let Ok(Ok(_turn)) = tokio::time::timeout(DEADLINE, self.changing.acquire()).await else {
            return Err(MembershipError::InProgress);
        };
        match request {
            MembershipRequest::Add { id, member } => self.add(id, member).await,
            MembershipRequest::Remove { id } => self.remove(id).await,
            MembershipRequest::Transfer { to } => self.transfer(to).await,
            MembershipRequest::Finalize => self.finalize().await,
        }
    }

    /// Carries a change through in a task of its own: a change of the voters takes two steps, and the
    /// second must not be lost with whoever waits for it.
    pub(crate) async fn within<T: Send + 'static>(
        &self,
        change: impl Future<Output = RaftResult<T>> + Send + 'static,
    ) -> Result<(), MembershipError> {
        match tokio::time::timeout(CHANGE, spawn_boxed(change)).await {
            Ok(Ok(result)) => result.map(|_| ()).map_err(into_error),
            Ok(Err(error)) => Err(MembershipError::Unconfirmed(error.to_string())),
            Err(_) => Err(MembershipError::Unconfirmed(format!(
                "the change was not committed within {CHANGE:?}"
            ))),
        }
    }

    /// Finishes a change that an earlier leader left between its two steps: raft would let the next one
    /// begin. Called right before each change, because what came before it may have committed the first step.
    pub(super) async fn finish_earlier(&self) -> Result<(), MembershipError> {
        planted!(JointChangeNotFinished => return Ok(()););
        let steps = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().len()
        };
        if steps > 1 { self.finish().await } else { Ok(()) }
    }

    /// Takes the second step of a change of the voters.
    pub(super) async fn finish(&self) -> Result<(), MembershipError> {
        let (next, _) = self.members();
        if !next.contains(&self.me.id) && !planted!(LeaderRemovesItself) {
            return self.hand_over(&next).await;
        }
        self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new()), false)
            .await
    }

    /// A leader does not lead the change that ends its membership: raft has no place for a leader that is
    /// no member. Another one does, to which the caller turns next.
    async fn hand_over(&self, to: &BTreeSet<ManagerId>) -> Result<(), MembershipError> {
        self.await_any_of(to).await;
        let target = self.furthest(to)?;
        let handed = self.lead_by(target).await;
        Err(MembershipError::NotTaken(match handed {
            Ok(()) => format!("leadership moved to manager {target}, because this manager is being removed"),
            Err(error) => format!("leadership must be transferred first: {error}"),
        }))
    }

    pub(super) async fn change_members(
        &self,
        change: ChangeMembers<ManagerId, Member>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let raft = self.raft.clone();
        self.within(async move { raft.change_membership(change, retain).await })
            .await
    }

    /// Voters and all members, as the latest membership in the log has them; between the two steps of a
    /// change, the voters that there will be after it.
    pub(crate) fn members(&self) -> (BTreeSet<ManagerId>, BTreeSet<ManagerId>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        (
            membership.get_joint_config().last().cloned().unwrap_or_default(),
            membership.nodes().map(|(id, _)| *id).collect(),
        )
    }

    /// The state with everything that was committed before this call. Fails unless this manager leads.
    pub(super) async fn confirmed_state(&self) -> Result<Arc<State>, MembershipError> {
        let confirmed = async {
            let index = self
                .read_index(ROUND)
                .await
                .map_err(MembershipError::Unconfirmed)?;
            let mut applied = self.shared.applied.subscribe();
            let stopping = |_| MembershipError::Unconfirmed("this manager is stopping".into());
            applied.wait_for(|now| *now >= index).await.map_err(stopping)?;
            Ok(self.shared.state())
        };
        tokio::time::timeout(ROUND, confirmed).await.unwrap_or_else(|_| {
            Err(MembershipError::Unconfirmed(format!(
                "no quorum confirmed the leader within {ROUND:?}"
            )))
        })
    }

    async fn add(&self, id: ManagerId, member: Member) -> Result<(), MembershipError> {
        // A rejection is final and makes the joining manager exit, so it must not be based on the stale state of a
        // leader that has been deposed without knowing it.
        let state = if planted!(DeposedLeaderRejectsJoin) {
            self.shared.state()
        } else {
            self.confirmed_state().await?
        };
        if self.members().1.contains(&id) {
            return match self.standing(id) {
                MembershipStatus::Member { incarnation } if incarnation == member.incarnation => {
                    self.readdress(id, member).await
                }
                _ => Err(MembershipError::Invalid(format!(
                    "manager {id} is already a member, with a different data directory"
                ))),
            };
        }
        if !state.may_join(id, member.incarnation) {
            return Err(MembershipError::Invalid(format!(
                "manager {id} is not allowed to join: its id was not assigned to this data directory, or it was \
                 removed; start it with an empty data directory and a join token"
            )));
        }
        self.finish_earlier().await?;
        info!(manager = id, %member.info, "adding a manager as a learner");
        let raft = self.raft.clone();
        self.within(async move { raft.add_learner(id, member, false).await })
            .await
    }

    async fn remove(&self, id: ManagerId) -> Result<(), MembershipError> {
        let (voters, members) = self.members();
        if !members.contains(&id) {
            return Err(MembershipError::Unknown(id));
        }
        if voters.contains(&id) {
            let left = self.check_quorum_without(id, &voters).await?;
            self.check_fetched(&left).await?;
            if id == self.me.id {
                return self.hand_over(&left).await;
            }
        }
        self.write(ClusterCommand::RetireManager(id)).await?;
        self.finish_earlier().await?;
        let (voters, members) = self.members();
        if !members.contains(&id) {
            return Ok(());
        }
        info!(manager = id, "removing a manager");
        if !voters.contains(&id) {
            return self.forget(id).await;
        }
        // Something may have failed while that was committed.
        self.check_quorum_without(id, &voters).await?;
        self.change_members(ChangeMembers::RemoveVoters([id].into()), false)
            .await
    }

    /// Removes a learner.
    pub(super) async fn forget(&self, id: ManagerId) -> Result<(), MembershipError> {
        self.change_members(ChangeMembers::RemoveNodes([id].into()), false)
            .await
    }

    /// The remaining voters, which must have a working quorum among them.
    async fn check_quorum_without(
        &self,
        id: ManagerId,
        voters: &BTreeSet<ManagerId>,
    ) -> Result<BTreeSet<ManagerId>, MembershipError> {
        let left: BTreeSet<_> = voters.iter().copied().filter(|v| *v != id).collect();
        if left.is_empty() {
            return Err(MembershipError::QuorumAtRisk(format!(
                "manager {id} is the only voter and cannot be removed"
            )));
        }
        self.quorum_works(&left).await.map_err(|silent| {
            let dead: Vec<_> = silent.iter().map(ToString::to_string).collect();
            MembershipError::QuorumAtRisk(format!(
                "without manager {id}, a quorum needs {} of {} voters, but only {} would be healthy: bring back \
                 or remove manager {} first",
                quorum(left.len()),
                left.len(),
                left.len() - dead.len(),
                dead.join(", ")
            ))
        })?;
        Ok(left)
    }

    /// Whether a quorum of these voters works now, or else who is silent: each acknowledges something sent after this was asked.
    /// What was heard before does not count. A change of the voters that can't be committed can't be taken
    /// back either, and a voter that has died a moment ago may never return.
    pub(super) async fn quorum_works(&self, voters: &BTreeSet<ManagerId>) -> Result<(), Vec<ManagerId>> {
        let (asked, until) = (InstantOf::<TypeConfig>::now(), Instant::now() + ROUND);
        let mut metrics = self.raft.metrics();
        loop {
            let followers = followers(&self.raft);
            let answered = |v: &ManagerId| {
                followers
                    .get(v)
                    .and_then(|f| f.heard)
                    .is_some_and(|at| at >= asked)
            };
            let silent: Vec<_> = voters
                .iter()
                .copied()
                .filter(|v| *v != self.me.id && !answered(v))
                .collect();
            if voters.len() - silent.len() >= quorum(voters.len()) {
                return Ok(());
            }
            if !matches!(timeout_at(until, metrics.changed()).await, Ok(Ok(()))) {
                return Err(silent);
            }
        }
    }

    async fn transfer(&self, to: Option<ManagerId>) -> Result<(), MembershipError> {
        let (voters, _) = self.members();
        let candidates = voters.iter().copied().filter(|id| to.is_none_or(|to| to == *id));
        self.await_any_of(&candidates.collect()).await;
        let target = match to {
            Some(to) if to == self.me.id => return Ok(()),
            Some(to) if !voters.contains(&to) => return Err(MembershipError::Unknown(to)),
            Some(to) if !followers(&self.raft).get(&to).is_some_and(|f| f.healthy) => {
                return Err(MembershipError::Conflict(format!(
                    "manager {to} is not responding, so it cannot become the leader now"
                )));
            }
            Some(to) => to,
            None => self.furthest(&voters)?,
        };
        self.lead_by(target).await
    }

    /// Waits up to one round for a first response, because a new leader can't tell yet which of these managers are down.
    async fn await_any_of(&self, candidates: &BTreeSet<ManagerId>) {
        let (until, mut metrics) = (Instant::now() + ROUND, self.raft.metrics());
        loop {
            let followers = followers(&self.raft);
            let others = candidates.iter().filter(|id| **id != self.me.id);
            let mut others = others.map(|id| followers.get(id).filter(|f| f.heard.is_some()));
            let is_settled = others.clone().flatten().any(|f| f.healthy) || others.all(|f| f.is_some());
            if is_settled || !matches!(timeout_at(until, metrics.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Who of these voters has most of this leader's log.
    pub(super) fn furthest(&self, voters: &BTreeSet<ManagerId>) -> Result<ManagerId, MembershipError> {
        followers(&self.raft)
            .iter()
            // Raft counts the leader among those it hears from, and nobody has more of its log.
            .filter(|(id, f)| **id != self.me.id && f.healthy && voters.contains(id))
            .max_by_key(|(_, f)| f.matched)
            .map(|(id, _)| *id)
            .ok_or_else(|| MembershipError::Conflict("no other voter is healthy".into()))
    }

    pub(super) async fn lead_by(&self, target: ManagerId) -> Result<(), MembershipError> {
        info!(to = target, "transferring leadership");
        self.raft
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|error| MembershipError::Unconfirmed(error.to_string()))?;
        let deadline = Instant::now() + DEADLINE;
        while Instant::now() < deadline {
            if self.raft.metrics().borrow_watched().current_leader == Some(target) {
                return Ok(());
            }
            self.leader_change(Duration::from_millis(20)).await;
        }
        Err(MembershipError::Unconfirmed(format!(
            "manager {target} did not become the leader within {DEADLINE:?}"
        )))
    }
}
